//! HTTP requests to identity providers.
//!
//! Each call creates its own client, so it opens a new connection and reloads the system's root certificates. The caller enforces the
//! deadline, which can span several calls.

use std::io;

use bytes::Bytes;
use klamm_env::Env;
use klamm_http_client::{Client, Options};
use url::Url;

/// Downloads a public document. Redirects are followed, but not from `https` to `http`.
pub(crate) async fn get(env: &Env, url: &Url) -> io::Result<Bytes> {
    let client = Client::new(env, Options { follows_redirects: true, ..Options::default() });
    client.get(url, "application/json, application/jwk-set+json, */*;q=0.1").await.map_err(io::Error::other)
}

/// Creates a client for a request with a secret.
pub(crate) fn without_redirects(env: &Env) -> Client {
    Client::new(env, Options::default())
}
