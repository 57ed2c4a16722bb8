//! The persisted form of the state: edits. Changes, snapshots and backups all consist of them. A released edit keeps its layout and its
//! effect; anything new is a new tag.

use std::sync::Arc;

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, use_format_level};

use crate::{
    codec::{Coded, coded_enum},
    content::{Content, Guid, Version},
    settings::Settings,
};

/// One step of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Keeps a content. A version with it follows.
    Content(Arc<Content>),
    /// Binds an id for ever.
    Id { context: String, id: i32, guid: Guid },
    /// Sets a version, whose id and content are known.
    Version { subject: String, number: i32, id: i32, deleted: bool, created_ms: i64 },
    /// Replaces a scope's settings.
    Settings { scope: String, settings: Settings },
    /// Marks versions as deleted, or removes them.
    Delete { subject: String, numbers: Vec<i32>, permanent: bool },
    /// Gives a bound id the GUID that it has in another registry, for ever.
    ImportedGuid { context: String, id: i32, guid: Guid },
}

coded_enum!(
    Edit, "an unknown kind of change of the schema registry",
    1 => Content(content),
    2 => Id { context, id, guid },
    3 => Version { subject, number, id, deleted, created_ms },
    4 => Settings { scope, settings },
    5 => Delete { subject, numbers, permanent },
    6 => ImportedGuid { context, id, guid },
);

impl Edit {
    /// The edit that sets `version`.
    pub(crate) fn of_version(subject: &str, version: &Version) -> Self {
        let &Version { number, id, deleted, created_ms, .. } = version;
        Self::Version { subject: subject.to_owned(), number, id, deleted, created_ms }
    }
}

/// A persisted change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change(pub(crate) Vec<Edit>);

impl Change {
    /// Its persisted form.
    pub fn encode(&self, out: &mut PayloadWriter) {
        use_format_level(FormatLevel::SCHEMA_REGISTRY);
        self.0.put(out);
    }

    /// Reads [`Self::encode`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Coded::get(input).map(Self)
    }
}
