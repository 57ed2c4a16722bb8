//! The HTTP/1.1 client for identity providers, schema registries and the broker's SQL endpoint.
//!
//! [`Client`] connects through [`klamm_env::Net`], directly or through one of the [`ProxySettings`]. It retries only when a server asks for
//! that with `Retry-After`. Other retries are the caller's decision, for which [`Error::is_transient`] classifies the failures.
//!
//! Invariants: only [`Client::get`] follows redirects, and it sends no credentials. A proxy's credentials go only to that proxy, and
//! appear in no error. Requests to the local machine never use a proxy.

mod body;
mod client;
mod connection;
mod error;
mod pool;
mod proxy;
mod retry_after;

pub use body::Body;
pub use client::{Client, Options};
pub use error::Error;
pub use http::{Method, Request, Response, StatusCode, header};
pub use proxy::ProxySettings;
