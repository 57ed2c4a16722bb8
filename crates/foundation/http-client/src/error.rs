//! The errors of the client. Their messages omit the server's URL, which the caller adds.

use std::{io, time::Duration};

use http::StatusCode;
use klamm_tls::BadPem;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request's target or one of its headers is malformed.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// The TCP connection to the server could not be opened.
    #[error(transparent)]
    Connect(io::Error),
    /// The TLS configuration with the system's roots could not be built.
    #[error(transparent)]
    TlsConfig(BadPem),
    /// The TLS handshake failed, for example because the server's certificate is not trusted.
    #[error(transparent)]
    TlsHandshake(io::Error),
    /// The connection to the proxy could not be opened, or broke before the tunnel was established.
    #[error("the connection to the proxy {proxy} failed: {cause}")]
    ProxyConnect {
        /// The proxy's `host:port`.
        proxy: String,
        /// The network or protocol error.
        cause: io::Error,
    },
    /// The proxy refused to open a tunnel, or requires other credentials.
    #[error("the proxy {proxy} responded with {status}")]
    ProxyRefused {
        /// The proxy's `host:port`.
        proxy: String,
        /// The status of the proxy's response.
        status: StatusCode,
    },
    /// The connection broke before the response was complete, or the response is not HTTP.
    #[error(transparent)]
    Interrupted(#[from] hyper::Error),
    /// The call, or the attempt to connect, took longer than this limit.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The response's body exceeds the limit.
    #[error("its response has more than {bytes_max} bytes")]
    ResponseTooLarge {
        /// The size limit that was exceeded.
        bytes_max: usize,
    },
    /// The response to [`Client::get`](crate::Client::get) is neither a success nor a usable redirect.
    #[error("the server responded with {0}")]
    Status(StatusCode),
    /// A redirect leads away from `https`, or to a scheme other than HTTP.
    #[error("the redirect to {0} is not to https")]
    InsecureRedirect(url::Url),
    /// The chain of redirects is too long.
    #[error("too many redirects; configure the final URL")]
    TooManyRedirects,
}

impl Error {
    /// Whether an immediate retry on another connection may succeed. The server may have executed the failed request.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connect(_) | Self::ProxyConnect { .. } | Self::Interrupted(_) => true,
            Self::ProxyRefused { status, .. } => status.is_server_error(),
            _ => false,
        }
    }
}
