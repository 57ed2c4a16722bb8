//! Reads and writes topics whose records refer to schemas in a schema registry.
//!
//! Contract: each record is decoded with its writer's schema. A registry failure fails the statement, and never turns a value into NULL.
//!
//! Code map: `discover` finds a topic's reader schemas, and `columns` derives columns from them. `read` converts records to the form that
//! the topic's format decodes, with the help of `convert`. `write` encodes rows, and `framing` parses the schema id of a value.

mod columns;
mod convert;
mod discover;
mod framing;
mod read;
mod write;

pub(crate) use self::discover::has_schemas;
pub(super) use self::{
    discover::discover,
    framing::framed,
    read::{ResolvedBatch, Resolver},
    write::Encoder,
};
