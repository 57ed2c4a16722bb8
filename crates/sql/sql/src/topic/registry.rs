//! Topics whose records name their schemas in a schema registry.
//!
//! Contract: each record is read by its writer's schema. A registry that fails ends the statement, and makes no value NULL.
//!
//! Code map: `discover` finds a topic's reader schemas, and `columns` makes columns of them. `read` turns records into what the topic's format
//! decodes, with the help of `convert`. `write` encodes rows.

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
