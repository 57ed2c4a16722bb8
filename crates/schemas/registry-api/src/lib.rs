//! Confluent's REST API of the schema registry, as a function of a request over a [`Host`].
//!
//! Any broker responds. It catches up, checks a request against its image, and submits a command that says what it relied on; if that has
//! changed, it checks again. Only a schema that is found by its id or GUID needs no catching up, because those never name another one.
//! What the API does not implement, it refuses.

mod body;
mod cache;
mod call;
mod candidate;
mod compatibility;
mod contexts;
mod delete;
mod error;
mod host;
mod message;
mod query;
mod references;
mod register;
mod routes;
mod schemas;
mod settings;
mod subjects;
mod view;

pub use cache::{LoadError, SchemaCache, has_schema};
pub use host::{Action, Host, HostError};
pub use message::{BODY_BYTES_MAX, CONTENT_TYPE, Request, Response};
pub use references::may_read_references;
pub use routes::{ROOTS, respond};
