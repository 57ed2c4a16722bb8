//! The errors of the client. Their messages omit the server's URL, which the caller adds.

use std::{error::Error as StdError, io, iter, time::Duration};

use http::StatusCode;
use klamm_tls::BadPem;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One of the request's headers, or its target, is malformed.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// The path would name another resource once it is normalized.
    #[error("the names . and .. can't be part of a URL's path")]
    DotSegment,
    /// The TLS configuration with the system's roots could not be built.
    #[error(transparent)]
    TlsConfig(#[from] BadPem),
    /// No connection was opened, it broke, or a redirect was refused.
    #[error("{}", describe(.0))]
    Transport(reqwest::Error),
    /// The forwarding proxy refused the request.
    #[error("the proxy in HTTP_PROXY responded with 407 Proxy Authentication Required")]
    ProxyLogin,
    /// The call took longer than this limit.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The response's body exceeds the limit.
    #[error("its response has more than {bytes_max} bytes")]
    ResponseTooLarge {
        /// The size limit that was exceeded.
        bytes_max: usize,
    },
    /// The response to [`Client::get`](crate::Client::get) is no success.
    #[error("the server responded with {0}")]
    Status(StatusCode),
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        Self::Transport(error.without_url())
    }
}

impl Error {
    /// Whether an immediate retry on another connection may succeed. The server may have executed the failed request.
    pub fn is_transient(&self) -> bool {
        let Self::Transport(error) = self else { return false };
        !(error.is_builder() || error.is_redirect() || error.is_timeout() || tls_remedy(error).is_some())
    }

    /// Whether the server's certificate was rejected.
    pub fn is_untrusted_certificate(&self) -> bool {
        let is_rejection = |cause: &(dyn StdError + 'static)| {
            matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
        };
        matches!(self, Self::Transport(error) if causes(error).any(is_rejection))
    }

    /// Whether the request was never sent, because no connection could be opened.
    pub fn is_connect(&self) -> bool {
        matches!(self, Self::Transport(error) if error.is_connect())
    }
}

/// An error and its causes, including those that an [`io::Error`] wraps.
pub fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    iter::successors(Some(error), |&error| match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped as _),
        None => error.source(),
    })
}

fn tls_remedy(error: &reqwest::Error) -> Option<String> {
    causes(error).find_map(|cause| cause.downcast_ref().map(klamm_tls::describe_failure))
}

fn describe(error: &reqwest::Error) -> String {
    let cause = tls_remedy(error).unwrap_or_else(|| causes(error).last().unwrap_or(error).to_string());
    match error.proxy_url() {
        Some(proxy) => format!("the proxy {}: {cause}", proxy.authority()),
        None => cause,
    }
}
