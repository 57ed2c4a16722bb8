//! Connections through the proxy in `HTTPS_PROXY`, with HTTP CONNECT. TLS runs inside the tunnel, end to end with the store.
//! Invariant: plain HTTP never goes through a proxy, so credentials from a metadata service don't either.

use std::{
    error::Error,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::Uri;
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Matcher,
};
use tower_service::Service;

use crate::environment::{Options, variable};

type BoxError = Box<dyn Error + Send + Sync>;

/// Opens a TCP connection or a tunnel, depending on the destination.
#[derive(Debug, Clone)]
pub(crate) struct ProxyConnector {
    tcp: HttpConnector,
    matcher: Arc<Matcher>,
}

impl ProxyConnector {
    pub(crate) fn new(tcp: HttpConnector, options: &Options) -> Self {
        let exempt = variable(options, &["no_proxy", "NO_PROXY"]).unwrap_or_default();
        // The matcher applies `*` to names only, not to addresses.
        let proxy = variable(options, &["https_proxy", "HTTPS_PROXY"]).filter(|_| exempt.trim() != "*");
        let builder = || Matcher::builder().https(proxy.unwrap_or_default());
        // The matcher drops a URL that it can't parse.
        let parsed = builder().build_lossy().intercept(&Uri::from_static("https://store.invalid"));
        if proxy.is_some() && parsed.is_none_or(|parsed| parsed.uri().scheme_str() != Some("http")) {
            // Only warn, because the variable may be meant for other programs. Its value is not logged, because it may contain a password.
            tracing::warn!("HTTPS_PROXY is not http://[user:password@]host:port; connecting without a proxy");
            return Self { tcp, matcher: Arc::new(Matcher::builder().build_lossy()) };
        }
        Self { tcp, matcher: Arc::new(builder().no(exempt).build_lossy()) }
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = <HttpConnector as Service<Uri>>::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let Some(proxy) = self.matcher.intercept(&destination) else {
            return self.tcp.call(destination).err_into::<BoxError>().boxed();
        };
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp.clone());
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        // The matcher has removed the password from this URI, so it is safe to report.
        let failed = move |error| BoxError::from(format!("the proxy {} (HTTPS_PROXY): {error}", proxy.uri()));
        tunnel.call(destination).map_err(failed).boxed()
    }
}
