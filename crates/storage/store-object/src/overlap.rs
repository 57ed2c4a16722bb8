//! Makes puts overlap in the server, by withholding their bodies after their headers are sent.
//!
//! A server that evaluates a put's condition only before it reads the body then accepts all creates of one name. In a plain race, that
//! depends on its scheduling. An [`Overlap`] reaches the HTTP client as a request extension; stores without HTTP ignore it.

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;
use http::{HeaderMap, header};
use http_body_util::{BodyStream, StreamBody};
use klamm_http_client::Body;
use object_store::client::HttpRequestBody;
use tokio::sync::watch;

/// The state that a group of overlapping puts shares.
#[derive(Clone, Default)]
pub(crate) struct Overlap {
    /// The number of puts whose connection has taken the headers.
    started: watch::Sender<u8>,
    is_released: watch::Sender<bool>,
    server: Arc<OnceLock<String>>,
}

impl Overlap {
    /// Withholds a body until [`Self::release`], or until all clones are dropped. The request needs a `Content-Length` header.
    pub(crate) fn withhold(&self, body: HttpRequestBody) -> Body {
        let (started, mut is_released) = (self.started.clone(), self.is_released.subscribe());
        let frames = async move {
            started.send_modify(|count| *count += 1);
            let _ = is_released.wait_for(|is_released| *is_released).await;
            BodyStream::new(body)
        };
        Body::wrap(StreamBody::new(frames.flatten_stream()))
    }

    /// Waits until `count` puts are sending their headers.
    pub(crate) async fn wait_until_started(&self, count: u8) {
        let _ = self.started.subscribe().wait_for(|started| *started >= count).await;
    }

    /// Sends all bodies.
    pub(crate) fn release(&self) {
        self.is_released.send_replace(true);
    }

    pub(crate) fn record_response(&self, headers: &HeaderMap) {
        if let Some(server) = headers.get(header::SERVER).and_then(|server| server.to_str().ok()) {
            self.server.get_or_init(|| server.to_owned());
        }
    }

    /// The first `Server` header of the puts' responses.
    pub(crate) fn server(&self) -> Option<&str> {
        self.server.get().map(String::as_str)
    }
}
