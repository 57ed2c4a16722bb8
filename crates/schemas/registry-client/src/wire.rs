//! The JSON of Confluent's API. Fields that a registry leaves out or sets to null have their defaults.

use klamm_schema::{InvalidSchema, SchemaType};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A version that a schema refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// What the schema calls it.
    pub name: String,
    /// Its subject; without a context, one in the schema's own.
    pub subject: String,
    /// Its version.
    pub version: i32,
}

/// A schema as a registry stores it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The text.
    pub schema: String,
    /// The format's name; none is Avro.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// What it refers to.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Its tags and properties.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The rules that clients apply to its records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Definition {
    /// The name of its format.
    pub fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or(SchemaType::Avro.name())
    }

    pub(crate) fn kind(&self) -> Result<SchemaType, InvalidSchema> {
        self.type_name().parse()
    }
}

/// A version of a subject, as a registry stores it.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct SubjectVersion {
    /// The subject, with its context.
    pub subject: String,
    /// The version's number.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// The schema's GUID, if the registry has such.
    #[serde(default)]
    pub guid: Option<String>,
    /// Whether it is soft-deleted.
    #[serde(default, deserialize_with = "or_default")]
    pub deleted: bool,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

/// Where a schema was registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Registered {
    /// Its id.
    pub id: i32,
    /// Its version, unless the registry does not tell.
    #[serde(default)]
    pub version: Option<i32>,
}

/// The result of a compatibility check.
#[derive(Deserialize)]
pub(crate) struct Verdict {
    pub(crate) is_compatible: bool,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) messages: Vec<String>,
}

/// An entry of `/schemas`, without its text.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Listed {
    subject: String,
    version: i32,
    pub(crate) id: i32,
    #[serde(default)]
    pub(crate) guid: Option<String>,
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}
