//! The registry's commands, their outcomes, and the encoding of both in calls between brokers. All subject names are qualified with their
//! context.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, codec};

use crate::{
    codec::RegistryFormat,
    content::{Content, Guid},
    settings::{Level, Mode},
};

/// The maximum number of soft-deleted versions with the same schema id that one new version replaces.
pub(crate) const REPLACED_VERSIONS_MAX: usize = 16;

/// A request to change the registry's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Restores one piece of a backup from [`crate::Registry::export`]. Restoring the same piece again changes nothing.
    Restore(Bytes),
    /// Adds a schema to a subject as a new version, unless the subject already has the schema.
    Register(Registration),
    /// Deletes versions of a subject.
    Delete(Deletion),
    /// Changes the configuration of a scope. For each setting, `None` keeps the current value and `Some(None)` removes it.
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
    /// Sets or removes the mode of a scope.
    SetMode {
        /// A subject or a context.
        scope: String,
        /// The new mode, or `None` to remove the scope's own mode.
        mode: Option<Mode>,
        /// Whether [`Mode::Import`] may be set even though the scope already has versions.
        force: bool,
    },
    /// Sets or removes a scope's `validateNewSchemas`.
    SetStrictness {
        /// A subject or a context.
        scope: String,
        /// Whether the defaults of new Avro schemas must fit their types, or `None` to inherit that.
        is_strict: Option<bool>,
    },
}

codec! {
    in RegistryFormat;
    enum Command {
        1 => Restore(piece),
        2 => Register(registration),
        3 => Delete(deletion),
        4 => Configure { scope, level, normalize, lenient },
        5 => SetMode { scope, mode, force },
        6 => SetStrictness { scope, is_strict },
    } else Corrupt::Unknown("an unknown command of the schema registry");
}

/// A request to register a schema under a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The qualified name of the subject.
    pub subject: String,
    /// The schema to register.
    pub content: Arc<Content>,
    /// The id that the schema must get. It is set only for an import.
    pub id: Option<i32>,
    /// The GUID that `id` has in the registry from which the schema is imported.
    pub guid: Option<Guid>,
    /// The version number that the client requested.
    pub version: RequestedVersion,
    /// The wall-clock time of the request in milliseconds, which becomes the version's creation time.
    pub now_ms: i64,
    /// The state against which the broker validated the schema. It is ignored for an import.
    pub preconditions: Preconditions,
}

codec! { in RegistryFormat; struct Registration { subject, content, id, guid, version, now_ms, preconditions } }

/// The version number that a registration requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestedVersion {
    /// Any existing version that has the schema, or else a new version.
    Any,
    /// The latest version if it has the schema, or else a new version.
    Latest,
    /// Exactly this version number.
    Number(i32),
}

codec! {
    in RegistryFormat;
    enum RequestedVersion {
        0 => Any,
        1 => Latest,
        2 => Number(number),
    } else Corrupt::Unknown("an unknown choice of a version");
}

/// The state against which a broker validated a registration. If it has changed by the time the command is decided, the outcome is `Stale`.
/// The preconditions concern only the registration's own subject.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// The compatibility level at which the schema was checked.
    pub level: Level,
    /// Whether the compatibility policy was lenient during the check.
    pub lenient: bool,
    /// The GUIDs of the schemas that the new one was compared with, in the order of [`crate::Registry::versions_to_check`].
    pub checked: Vec<Guid>,
    /// Whether the schema's metadata was inherited from the subject's latest version.
    pub inherits_metadata: bool,
    /// Whether the schema's rule set was inherited from the subject's latest version.
    pub inherits_rule_set: bool,
}

codec! { in RegistryFormat; struct Preconditions { level, lenient, checked, inherits_metadata, inherits_rule_set } }

/// A request to delete versions of a subject. A version is skipped if it is already deleted, or if its number now belongs to another id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// The qualified name of the subject.
    pub subject: String,
    /// The version number and the schema id of each version to delete.
    pub versions: Vec<(i32, i32)>,
    /// True to remove soft-deleted versions permanently, false to soft-delete. Removing a subject's last version also removes its settings.
    pub permanent: bool,
}

codec! { in RegistryFormat; struct Deletion { subject, versions, permanent } }

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied, or there was nothing to change.
    Done,
    /// A backup piece is malformed or contradicts the state. The reason is text, because brokers exchange it in that form.
    NotRestored(String),
    /// The schema was registered, or the subject already had it.
    Registered {
        /// The schema's id.
        id: i32,
        /// The version number.
        version: i32,
    },
    /// The preconditions or a reference of a registration no longer hold. The broker must validate the registration again.
    Stale,
    /// The current state does not allow the command.
    Refused(Refusal),
}

codec! {
    in RegistryFormat;
    enum Outcome {
        1 => Done,
        2 => NotRestored(reason),
        3 => Registered { id, version },
        4 => Stale,
        5 => Refused(refusal),
    } else Corrupt::Unknown("an unknown outcome of the schema registry");
}

/// The reason why the current state does not allow a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The scope is in this mode, which forbids the command.
    Mode(Mode),
    /// The requested id is, or once was, bound to a different schema.
    IdTaken(i32),
    /// The requested version number already exists with a different schema id.
    VersionTaken(i32),
    /// The requested version number is not the subject's next one. The value is the next version number.
    NotNext(i32),
    /// No id or version number is left, because the highest possible one is in use.
    Exhausted,
    /// The version with this number cannot be deleted, because another version references it.
    Referenced(i32),
    /// The scope has versions, so switching it to import mode requires `force`.
    NotEmpty,
    /// A name, a number or a size is invalid. The reason is text, because brokers exchange it in that form.
    Invalid(String),
}

codec! {
    in RegistryFormat;
    enum Refusal {
        1 => Mode(mode),
        2 => IdTaken(id),
        3 => VersionTaken(number),
        4 => NotNext(number),
        5 => Exhausted,
        6 => Referenced(number),
        7 => NotEmpty,
        8 => Invalid(reason),
    } else Corrupt::Unknown("an unknown refusal of the schema registry");
}

impl Command {
    /// Returns an upper bound on the encoded size of the command's change, or `None` for a deletion, which frees space.
    pub fn space_bytes(&self) -> Option<u64> {
        let bytes = match self {
            Self::Restore(piece) => piece.len(),
            Self::Register(registration) => {
                registration.content.bytes() + 3 * registration.subject.len() + 4 * REPLACED_VERSIONS_MAX
            }
            // A soft deletion counts as freeing space too, because it must precede a permanent deletion.
            Self::Delete(_) => return None,
            Self::Configure { scope, .. }
            | Self::SetMode { scope, .. }
            | Self::SetStrictness { scope, .. } => scope.len(),
        };
        Some(bytes as u64 + 128)
    }
}
