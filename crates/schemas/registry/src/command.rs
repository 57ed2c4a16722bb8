//! Commands and their outcomes, and their forms in calls between brokers. All names are qualified.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};

use crate::{
    codec::{Coded, coded_enum, coded_struct},
    content::{Content, Guid},
    settings::{Level, Mode},
};

/// How many soft-deleted versions with its id a new version replaces at most.
pub(crate) const REPLACED_MAX: usize = 16;

/// What the registry is asked to change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Take in a piece of [`crate::Registry::export`]. Doing so twice changes nothing.
    Restore(Bytes),
    /// Add a version, unless the subject has it.
    Register(Registration),
    /// Delete versions.
    Delete(Deletion),
    /// Change the settings that are given. `Some(None)` removes one.
    Configure {
        /// A subject or a context.
        scope: String,
        /// The compatibility level.
        level: Option<Option<Level>>,
        /// Whether schemas are normalized.
        normalize: Option<Option<bool>>,
        /// Whether the compatibility policy is lenient.
        lenient: Option<Option<bool>>,
    },
    /// Set or remove a mode.
    SetMode {
        /// A subject or a context.
        scope: String,
        /// The mode.
        mode: Option<Mode>,
        /// Whether [`Mode::Import`] may be set although the scope has versions.
        force: bool,
    },
}

coded_enum!(
    Command, "an unknown command of the schema registry",
    1 => Restore(piece),
    2 => Register(registration),
    3 => Delete(deletion),
    4 => Configure { scope, level, normalize, lenient },
    5 => SetMode { scope, mode, force },
);

/// A schema for a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The subject.
    pub subject: String,
    /// The schema.
    pub content: Arc<Content>,
    /// The id of a schema that is imported.
    pub id: Option<i32>,
    /// The GUID that this id has where it is imported from.
    pub guid: Option<Guid>,
    /// The version that it is to be.
    pub version: Wanted,
    /// The time, in milliseconds.
    pub now_ms: i64,
    /// What the broker relied on. An import relies on nothing.
    pub basis: Basis,
}

coded_struct!(Registration { subject, content, id, guid, version, now_ms, basis });

/// Which version a registration asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// Any that has the content, or else a new one.
    Any,
    /// The latest if it has the content, or else a new one.
    Latest,
    /// This one.
    Number(i32),
}

coded_enum!(Wanted, "an unknown choice of a version", 0 => Any, 1 => Latest, 2 => Number(number));

/// The preconditions of a registration. They concern its own subject only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Basis {
    /// The level at which compatibility was checked.
    pub level: Level,
    /// Whether the policy was lenient.
    pub lenient: bool,
    /// The contents of [`crate::Registry::to_check`].
    pub checked: Vec<Guid>,
    /// Whether the metadata are those of the latest version.
    pub inherits_metadata: bool,
    /// Whether the rules are those of the latest version.
    pub inherits_rule_set: bool,
}

coded_struct!(Basis { level, lenient, checked, inherits_metadata, inherits_rule_set });

/// Versions to delete. Those that are deleted already, or have become something else, are left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// Their subject.
    pub subject: String,
    /// The number and the id of each.
    pub versions: Vec<(i32, i32)>,
    /// Whether soft-deleted versions are removed. The subject's settings go with its last version.
    pub permanent: bool,
}

coded_struct!(Deletion { subject, versions, permanent });

/// What came of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It was carried out, or there was nothing to do.
    Done,
    /// A piece to restore is malformed, or contradicts the state. Brokers exchange the reason as text.
    NotRestored(String),
    /// The subject has the schema, now or already.
    Registered {
        /// The schema's id.
        id: i32,
        /// The version's number.
        version: i32,
    },
    /// The basis or a reference of a registration no longer holds. The broker checks it again.
    Stale,
    /// The state does not allow it.
    Refused(Refusal),
}

coded_enum!(
    Outcome, "an unknown outcome of the schema registry",
    1 => Done, 2 => NotRestored(why), 3 => Registered { id, version }, 4 => Stale, 5 => Refused(refusal),
);

/// Why the state does not allow a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The scope's mode forbids it.
    Mode(Mode),
    /// This id names, or once named, another content.
    IdTaken(i32),
    /// This version has another id.
    VersionTaken(i32),
    /// The version that was asked for is not the next, which is this one.
    NotNext(i32),
    /// The highest id or version number is in use.
    Exhausted,
    /// Another version refers to this one.
    Referenced(i32),
    /// The scope has versions, so an import needs force.
    NotEmpty,
    /// A name, a number or a size is out of range. Brokers exchange the reason as text.
    Invalid(String),
}

coded_enum!(
    Refusal, "an unknown refusal of the schema registry",
    1 => Mode(mode), 2 => IdTaken(id), 3 => VersionTaken(number), 4 => NotNext(number), 5 => Exhausted,
    6 => Referenced(number), 7 => NotEmpty, 8 => Invalid(why),
);

impl Command {
    /// The space that its change needs at most; None if it frees space.
    pub fn space_bytes(&self) -> Option<u64> {
        let bytes = match self {
            Self::Restore(piece) => piece.len(),
            Self::Register(new) => new.content.bytes() + 3 * new.subject.len() + 4 * REPLACED_MAX,
            // A soft deletion is the only way to a permanent one.
            Self::Delete(_) => return None,
            Self::Configure { scope, .. } | Self::SetMode { scope, .. } => scope.len(),
        };
        Some(bytes as u64 + 128)
    }

    /// Its form in calls between brokers.
    pub fn encode(&self, out: &mut PayloadWriter) {
        self.put(out);
    }

    /// Reads [`Self::encode`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::get(input)
    }
}

impl Outcome {
    /// Its form in calls between brokers.
    pub fn encode(&self, out: &mut PayloadWriter) {
        self.put(out);
    }

    /// Reads [`Self::encode`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::get(input)
    }
}
