//! Avro, Protobuf and JSON Schema: parsing, compatibility, and records as JSON. No I/O: a schema refers only to the schemas that it is given.
//!
//! Contract: input past a limit of [`limits`] is refused before it costs time or stack. A record is decoded whole or not at all, and no value
//! is rounded or left out.

mod avro;
mod closure;
mod error;
mod frame;
mod json;
pub mod limits;
mod protobuf;
mod schema;
mod shape;

pub use error::{InvalidSchema, Mismatch};
pub use frame::{Framed, Guid, InvalidGuid, SchemaId, Side, frame};
pub use schema::{Import, Schema, SchemaType};
pub use shape::{Field, Shape, TimeUnit};
