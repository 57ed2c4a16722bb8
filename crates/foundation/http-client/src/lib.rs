//! All outgoing HTTP, on `reqwest`.
//!
//! [`builder`] has the rules for TLS and proxies. [`Client`] adds a limit for responses, and retries when a server asks for that with
//! `Retry-After`. Other retries are the caller's decision, for which [`Error::is_transient`] classifies the failures.
//!
//! Invariants: a proxy's credentials go only to that proxy, and no error contains them or a request's URL. Requests to the local machine
//! never use a proxy.

mod client;
mod error;
pub mod oauth;
mod proxy;
mod retry_after;

pub use client::{Client, Options, builder};
pub use error::{Error, causes};
pub use http::{Method, Request, Response, StatusCode, header};
pub use proxy::ProxySettings;
pub use reqwest::Body;
