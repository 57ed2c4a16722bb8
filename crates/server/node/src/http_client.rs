//! HTTP requests to identity providers.
//!
//! Each call creates its own client, so it opens a new connection and reloads the system's root certificates. The caller enforces the
//! deadline, which can span several calls.

use std::{io, time::Duration};

use bytes::Bytes;
use klamm_env::Env;
use klamm_http_client::{Client, Error, Options, ProxySettings, Request, Response};
use url::{Position, Url};

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The shortest deadline among the callers. A longer `Retry-After` fails the call at once.
const RETRY_WINDOW: Duration = Duration::from_secs(10);

/// Downloads a public document. Redirects are followed, but not from `https` to `http`.
pub(crate) async fn get(env: &Env, url: &Url) -> io::Result<Bytes> {
    let client = client(env);
    client.get(url, "application/json, application/jwk-set+json, */*;q=0.1").await.map_err(io_error)
}

/// Sends a request to `url`, which replaces the request's own URI. Redirects are not followed.
#[klamm_env::boxed]
pub(crate) async fn send(env: &Env, url: &Url, request: Request<Bytes>) -> io::Result<Response<Bytes>> {
    let (client, mut request) = (client(env), request);
    *request.uri_mut() = url[Position::BeforePath..Position::AfterQuery].parse().map_err(io::Error::other)?;
    client.send(url, request).await.map_err(io_error)
}

fn client(env: &Env) -> Client {
    let options = Options {
        proxies: ProxySettings::from_env(),
        retry_window: RETRY_WINDOW,
        response_bytes_max: RESPONSE_BYTES_MAX,
        ..Options::default()
    };
    Client::new(env, options)
}

fn io_error(error: Error) -> io::Error {
    match error {
        Error::ResponseTooLarge { .. } => io::Error::other("length limit exceeded"),
        error => io::Error::other(error),
    }
}
