//! Parses the frame of a record's value, which is the prefix or header with its schema id, and identifies the record's type. It performs no
//! I/O.

use klamm_client::Record;
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::entry::ReaderSchema;

/// Splits a record's value into its schema id and its body. Returns `None` for a tombstone.
pub(in crate::topic) fn framed(record: &Record) -> Option<Result<FramedPayload<'_>, Mismatch>> {
    let header = record.headers.iter().rfind(|(name, _)| name == Side::Value.header());
    Some(FramedPayload::parse(record.value.as_deref()?, header.and_then(|(_, value)| value.as_deref())))
}

/// Returns true if the value starts with the magic byte of a schema id prefix, which JSON never does.
pub(super) fn has_schema_id_prefix(record: &Record) -> bool {
    matches!(record.value.as_deref(), Some([0 | 1, ..]))
}

/// Returns true if [`framed`] parses the record successfully. It has a fast path for records with neither a prefix nor a schema header.
pub(super) fn is_framed(record: &Record) -> bool {
    let may_be =
        has_schema_id_prefix(record) || record.headers.iter().any(|(name, _)| name == Side::Value.header());
    may_be && matches!(framed(record), Some(Ok(_)))
}

/// A record type: a schema, and for Protobuf one of its messages.
#[derive(Clone, Copy)]
pub(super) struct RecordType<'a> {
    pub(super) schema: &'a Schema,
    /// The name of the record type, as returned by [`Schema::record_name`].
    pub(super) name: Option<&'a str>,
}

impl RecordType<'_> {
    pub(super) fn message(&self) -> Option<&str> {
        self.name.filter(|_| self.schema.kind() == SchemaType::Protobuf)
    }

    /// Returns true if `writer` is a version of this record type. The names must match, unless compatible Avro schemas have renamed the
    /// record.
    pub(super) fn can_read(&self, writer: RecordType<'_>) -> bool {
        let kind = self.schema.kind();
        kind == writer.schema.kind()
            && (self.name == writer.name
                || kind == SchemaType::Avro && self.schema.incompatibilities(writer.schema).is_empty())
    }
}

impl ReaderSchema {
    pub(super) fn schema_id(&self) -> Option<SchemaId> {
        self.id.parse().map(SchemaId::Id).ok().or_else(|| self.id.parse().map(SchemaId::Guid).ok())
    }
}
