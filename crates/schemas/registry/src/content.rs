//! What an id and a version stand for.

use std::sync::Arc;

use crate::codec::{coded_enum, coded_struct};

/// What [`Content::bytes`] may be, so that any content fits a piece of a backup.
pub const CONTENT_BYTES_MAX: usize = 3 << 19;

/// A content's name in all contexts.
pub type Guid = [u8; 16];

/// The language of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

coded_enum!(Format, "an unknown format of schemas", 0 => Avro, 1 => Protobuf, 2 => Json);

/// A schema's reference to a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// What the schema's text calls it.
    pub name: String,
    /// The subject as it was written. Without a context, it is in the referrer's.
    pub subject: String,
    /// The version's number.
    pub version: i32,
    /// The version's content.
    pub guid: Guid,
}

coded_struct!(Reference { name, subject, version, guid });

/// A schema with all that belongs to its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// A hash of its meaning, which covers the contents that it refers to. Contents with one fingerprint are one content. It is
    /// stored, and never computed again.
    pub fingerprint: [u8; 32],
    /// The language of the text.
    pub format: Format,
    /// The schema.
    pub text: String,
    /// What it refers to.
    pub references: Vec<Reference>,
    /// A JSON object that only clients interpret.
    pub metadata: Option<String>,
    /// A JSON object with rules that clients run.
    pub rule_set: Option<String>,
}

coded_struct!(Content { fingerprint, format, text, references, metadata, rule_set });

impl Content {
    /// Its own GUID: the first half of its fingerprint.
    pub fn guid(&self) -> Guid {
        std::array::from_fn(|index| self.fingerprint[index])
    }

    /// No fewer than the bytes of its persisted form.
    pub fn bytes(&self) -> usize {
        let references = self.references.iter().map(|to| to.name.len() + to.subject.len() + 32);
        let opaque = self.metadata.iter().chain(&self.rule_set).map(String::len);
        64 + self.text.len() + references.chain(opaque).sum::<usize>()
    }
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// Its number, from 1.
    pub number: i32,
    /// Its content's id in the subject's context.
    pub id: i32,
    /// Whether it is soft-deleted.
    pub deleted: bool,
    /// When it was registered, by the clock of the broker that took the request.
    pub created_ms: i64,
    /// Its schema.
    pub content: Arc<Content>,
}
