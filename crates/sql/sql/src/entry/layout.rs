//! The persisted format of a topic's columns.

use std::sync::Arc;

use klamm_sql_core::{infer::Inference, text_files::LineDialect};
use serde::{Deserialize, Serialize};

/// How the values of a topic are encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Format {
    /// Each value is an object. Declared columns also take values that name their schema in a registry.
    Json,
    /// Each value is one line.
    Csv,
    /// Each value is a record of this schema.
    Avro(String),
    /// The same behind the five bytes that a schema registry's serializers write.
    AvroConfluent(String),
    /// Each value names its schema in a registry, and is resolved to one of these. There are none if the columns are declared.
    Registry(Vec<ReaderSchema>),
    /// The columns are `key` and `value`.
    Text,
    /// The same as bytes.
    Bytes,
}

/// A schema in a registry that has given a topic columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReaderSchema {
    /// Its id or its GUID.
    pub(crate) id: String,
    /// The name of its records; for Protobuf, that of a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
}

/// A format and its columns. The catalog keeps it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) format: Format,
    /// Names, and Arrow's names of types. Avro, text and bytes have none.
    pub(crate) columns: Vec<(String, String)>,
    /// What the columns were inferred from. None if they are declared.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "shared")]
    pub(crate) inference: Option<Arc<Inference>>,
    /// The id that the schema has in records of the format `avro-confluent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schema_id: Option<u32>,
    /// How the lines of the format CSV are written.
    #[serde(default, skip_serializing_if = "LineDialect::is_default")]
    pub(crate) dialect: LineDialect,
    /// How many columns there were before each `ADD COLUMN`. Lines of CSV may have so many fields, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_widths: Vec<usize>,
}

impl Layout {
    /// Whether the columns have come from a schema registry.
    pub(crate) fn has_reader_schemas(&self) -> bool {
        matches!(&self.format, Format::Registry(readers) if !readers.is_empty())
    }
}

/// Serde has `Arc` only behind a feature.
mod shared {
    use serde::{Deserializer, Serializer};

    use super::{Arc, Deserialize, Inference, Serialize as _};

    pub(super) fn serialize<S: Serializer>(
        inference: &Option<Arc<Inference>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        inference.as_deref().serialize(to)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Arc<Inference>>, D::Error> {
        Ok(Option::<Inference>::deserialize(from)?.map(Arc::new))
    }
}
