//! Debezium's change events and the types of Kafka Connect, for SQL and for the Iceberg export. This crate does no I/O.
//!
//! Code map: `envelope` has the operations and their order, and `placeholder` the values that an event leaves out. `types` reads a schema of
//! any converter as a [`Type`], and `values` interprets the values of those types.

mod avro;
mod envelope;
pub mod placeholder;
mod types;
pub mod values;

pub use envelope::{Operation, RawObject, SourcePosition, is_envelope, split_schema_and_payload};
pub use types::{Field, Type, Unit};
