//! Confluent's REST API for the schema registry, implemented as a function from a request to a response over a [`Host`].
//!
//! Any broker can serve a request. It catches up with the controller, validates the request against its image, and submits a command that
//! carries the preconditions of that validation. If they no longer hold, it validates the request again. Only a successful lookup by id or
//! GUID skips the catch-up, because an id or a GUID always identifies the same schema. Requests for unimplemented features are rejected.

mod body;
mod cache;
mod call;
mod candidate;
mod compatibility;
mod contexts;
mod delete;
mod equivalents;
mod error;
mod host;
mod identity;
mod message;
mod query;
mod references;
mod register;
mod routes;
mod schemas;
mod settings;
mod subjects;
mod view;

pub use cache::{LoadError, SchemaCache, subject_has_schema};
pub use host::{Action, Host, HostError};
pub use message::{BODY_BYTES_MAX, CONTENT_TYPE, Request, Response};
pub use references::may_read_references;
pub use routes::{ROOTS, respond};
