//! The schema registry's state, which is a part of the cluster state machine. This crate parses no schemas. A broker validates a schema
//! against its own image, and [`Registry::decide`] accepts the command only if the preconditions of that validation still hold.
//!
//! Invariants:
//! - Within a context, an id identifies the same schema forever, even after its last version is removed. So does an imported GUID.
//! - A schema's content is stored once, for as long as any version uses it.
//! - A referenced version exists, and has the content that the reference names. References therefore cannot form a cycle.
//! - Deciding a command again, right after its change was replayed, changes nothing and has the same outcome.

mod backup;
mod change;
mod codec;
mod command;
mod content;
mod decide;
mod guids;
pub mod names;
mod settings;
mod snapshot;
mod state;

pub use change::Change;
pub use codec::RegistryFormat;
pub use command::{Command, Deletion, Outcome, Preconditions, Refusal, Registration, RequestedVersion};
pub use content::{CONTENT_BYTES_MAX, Content, Format, Guid, Reference, Version};
pub use guids::GuidConflict;
pub use klamm_machine::Corrupt;
pub use settings::{Level, Mode, Settings};
pub use state::{Counts, Registry, SchemaUse};
