//! Avro, Protobuf and JSON Schema: parsing, compatibility checks, and conversion of records to and from JSON. The crate does no I/O: a
//! schema can refer only to the schemas that the caller passes in.
//!
//! Contract: input that exceeds one of the [`limits`] is rejected before it costs time or stack. A record is decoded completely or not at
//! all, and no value is rounded or omitted. Only [`Schema::decode_tolerant`] skips fields, and it reports that.

mod avro;
mod closure;
mod datum;
mod error;
mod frame;
mod json;
pub mod limits;
pub mod plain;
mod protobuf;
mod schema;
mod shape;
mod template;
mod window;

pub use datum::Datum;
pub use error::{InvalidSchema, Mismatch};
pub use frame::{FramedPayload, Guid, InvalidGuid, SchemaId, Side, frame};
pub use schema::{Import, Schema, SchemaType};
pub use shape::{Field, FieldIdentity, Shape, TimeUnit};
pub use template::Template;
pub use window::Window;
