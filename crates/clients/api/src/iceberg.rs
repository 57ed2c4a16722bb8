//! The messages of the brokers' private API for Iceberg tables, and its client. Messages are JSON. For compatibility between releases,
//! fields are only ever added, each with a default.

mod client;
mod messages;
mod snippets;

pub use client::{Error, IcebergClient};
pub use messages::*;
pub use snippets::{ReaderSnippet, TableDetails};
