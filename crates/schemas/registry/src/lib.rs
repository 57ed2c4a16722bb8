//! The schema registry's state, a part of the cluster machine. It parses no schema: a broker checks a schema against its own image, and
//! [`Registry::decide`] accepts the command only if what the broker relied on still holds.
//!
//! Invariants:
//! - An id of a context names one content for ever, also after its last version is gone. So does an imported GUID.
//! - A content is kept once, for as long as a version has it.
//! - A version that another one refers to exists, with the content that the reference names. So references form no cycle.
//! - Deciding a command again, right after its change, changes nothing and has the same outcome.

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
pub use command::{Basis, Command, Deletion, Outcome, Refusal, Registration, Wanted};
pub use content::{CONTENT_BYTES_MAX, Content, Format, Guid, Reference, Version};
pub use guids::GuidConflict;
pub use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
pub use settings::{Level, Mode, Settings};
pub use state::{Counts, Registry, Use};
