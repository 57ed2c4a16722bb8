//! Which schema and which type a record's value names. Pure.

use klamm_client::Record;
use klamm_schema::{Framed, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::entry::ReaderSchema;

/// The value, taken apart. None for a tombstone.
pub(in crate::topic) fn framed(record: &Record) -> Option<Result<Framed<'_>, Mismatch>> {
    let header = record.headers.iter().rfind(|(name, _)| name == Side::Value.header());
    Some(Framed::parse(record.value.as_deref()?, header.and_then(|(_, value)| value.as_deref())))
}

/// Whether the value begins as a frame does. No JSON does.
pub(super) fn has_prefix(record: &Record) -> bool {
    matches!(record.value.as_deref(), Some([0 | 1, ..]))
}

/// As [`framed`] has it, and quick for a record without a frame.
pub(super) fn is_framed(record: &Record) -> bool {
    let may_be = has_prefix(record) || record.headers.iter().any(|(name, _)| name == Side::Value.header());
    may_be && matches!(framed(record), Some(Ok(_)))
}

/// One type of records: a schema, and for Protobuf one of its messages.
#[derive(Clone, Copy)]
pub(super) struct RecordType<'a> {
    pub(super) schema: &'a Schema,
    /// As [`Schema::record_name`].
    pub(super) name: Option<&'a str>,
}

impl RecordType<'_> {
    pub(super) fn message(&self) -> Option<&str> {
        self.name.filter(|_| self.schema.kind() == SchemaType::Protobuf)
    }

    /// Whether the writer's is a version of this type. Avro may rename a record.
    pub(super) fn reads(&self, writer: RecordType<'_>) -> bool {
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
