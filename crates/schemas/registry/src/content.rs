//! Stored schemas (`Content`), their references, and the versions of subjects.

use std::sync::Arc;

use klamm_machine::{Corrupt, codec};

use crate::codec::RegistryFormat;

/// The limit on [`Content::bytes`]. It ensures that any schema fits into one piece of a backup.
pub const CONTENT_BYTES_MAX: usize = 3 << 19;

/// The identifier of a schema's content. Unlike an id, it is the same in all contexts.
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

codec! {
    in RegistryFormat;
    enum Format {
        0 => Avro,
        1 => Protobuf,
        2 => Json,
    } else Corrupt::Unknown("an unknown format of schemas");
}

/// A reference from a schema to a version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The name by which the referring schema's text uses the reference: a type name, an import path or a URL.
    pub name: String,
    /// The referenced subject, as the client wrote it. A name without a context is resolved in the referring schema's context.
    pub subject: String,
    /// The referenced version number.
    pub version: i32,
    /// The GUID of the referenced version's content.
    pub guid: Guid,
}

codec! { in RegistryFormat; struct Reference { name, subject, version, guid } }

/// A schema's text together with everything else that determines its identity: format, references, metadata and rule set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// A hash of the schema's canonical form, which also covers the schemas that it references. Two contents with the same fingerprint are
    /// the same schema. The fingerprint is stored, and never recomputed.
    pub fingerprint: [u8; 32],
    /// The schema language of `text`.
    pub format: Format,
    /// The text of the schema.
    pub text: String,
    /// The versions that the schema references directly.
    pub references: Vec<Reference>,
    /// The schema's metadata, a JSON object that only clients interpret.
    pub metadata: Option<String>,
    /// A JSON object with rules that clients run.
    pub rule_set: Option<String>,
}

codec! { in RegistryFormat; struct Content { fingerprint, format, text, references, metadata, rule_set } }

impl Content {
    /// Returns the content's own GUID, which is the first half of its fingerprint.
    pub fn guid(&self) -> Guid {
        std::array::from_fn(|index| self.fingerprint[index])
    }

    /// Returns an upper bound on the content's encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        let references =
            self.references.iter().map(|reference| reference.name.len() + reference.subject.len() + 32);
        let opaque = self.metadata.iter().chain(&self.rule_set).map(String::len);
        64 + self.text.len() + references.chain(opaque).sum::<usize>()
    }
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The version number, starting at 1.
    pub number: i32,
    /// The id of the version's schema in the subject's context.
    pub id: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
    /// The time of the registration, by the wall clock of the broker that received the request.
    pub created_ms: i64,
    /// The version's schema.
    pub content: Arc<Content>,
}
