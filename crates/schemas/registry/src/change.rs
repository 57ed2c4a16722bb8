//! Edits, the persisted form of the registry's state. Changes, snapshots and backups all consist of edits. The layout and the effect of a
//! released edit never change; new behavior needs a new tag.

use std::sync::Arc;

use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, codec};

use crate::{
    codec::RegistryFormat,
    content::{Content, Guid, Version},
    settings::Settings,
};

/// One modification of the registry's state. A `Change` is a sequence of edits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Stores a schema's content. It is followed by a `Version` edit that uses the content.
    Content(Arc<Content>),
    /// Permanently binds a schema id in `context` to the content with this GUID.
    Id { context: String, id: i32, guid: Guid },
    /// Adds or replaces a version of a subject. Its id must already be bound, and its content stored.
    Version { subject: String, number: i32, id: i32, deleted: bool, created_ms: i64 },
    /// Replaces the settings of a subject or a context.
    Settings { scope: String, settings: Settings },
    /// Soft-deletes versions of a subject, or removes them if `permanent` is true.
    Delete { subject: String, numbers: Vec<i32>, permanent: bool },
    /// Permanently assigns to an existing id the GUID that it had in the registry from which it was imported.
    ImportedGuid { context: String, id: i32, guid: Guid },
    /// Sets or removes a scope's `validateNewSchemas`.
    Strictness { scope: String, is_strict: Option<bool> },
}

codec! {
    in RegistryFormat;
    enum Edit {
        1 => Content(content),
        2 => Id { context, id, guid },
        3 => Version { subject, number, id, deleted, created_ms },
        4 => Settings { scope, settings },
        5 => Delete { subject, numbers, permanent },
        6 => ImportedGuid { context, id, guid },
        7 => Strictness { scope, is_strict },
    } else Corrupt::Unknown("an unknown kind of change of the schema registry");
}

impl Edit {
    /// Returns the edit that adds `version` to `subject`.
    pub(crate) fn from_version(subject: &str, version: &Version) -> Self {
        let &Version { number, id, deleted, created_ms, .. } = version;
        Self::Version { subject: subject.to_owned(), number, id, deleted, created_ms }
    }
}

/// The edits that result from one command. They are persisted and replayed together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change(pub(crate) Vec<Edit>);

impl Codec<RegistryFormat> for Change {
    fn put(&self, out: &mut PayloadWriter) {
        RegistryFormat::put(out, &self.0);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        RegistryFormat::get(input).map(Self)
    }
}
