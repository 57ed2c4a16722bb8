//! The three formats, by the public interface.

mod avro;
mod frame;
mod json;
mod limits;
mod protobuf;
