//! The JSON bodies of Confluent's API. Optional fields that a registry omits or sets to null take their default values.

use klamm_schema::{InvalidSchema, SchemaType};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A reference from a schema to a subject version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The name under which the referring schema uses the reference, such as a Protobuf import path.
    pub name: String,
    /// The referenced subject. Without a context prefix, it is in the referring schema's context.
    pub subject: String,
    /// The referenced version number.
    pub version: i32,
}

/// A schema as a registry stores it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The schema's text.
    pub schema: String,
    /// The name of the schema format. `None` means Avro.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The other schemas that this schema refers to.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The schema's tags and properties.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The rules that clients apply to records of this schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Definition {
    /// Returns the name of the schema format, such as `AVRO`.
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
    /// The subject name, including its context prefix.
    pub subject: String,
    /// The version's number.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// The schema's GUID, if the registry supports GUIDs.
    #[serde(default)]
    pub guid: Option<String>,
    /// Whether this version is soft-deleted.
    #[serde(default, deserialize_with = "or_default")]
    pub deleted: bool,
    /// The schema's text, format and references.
    #[serde(flatten)]
    pub definition: Definition,
}

/// The registry's response to a schema registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Registered {
    /// The schema's id.
    pub id: i32,
    /// The schema's version in the subject, if the registry reports it.
    #[serde(default)]
    pub version: Option<i32>,
}

/// The registry's response to a compatibility check.
#[derive(Deserialize)]
pub(crate) struct CompatibilityResponse {
    pub(crate) is_compatible: bool,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) messages: Vec<String>,
}

/// One entry of the `/schemas` listing, without the schema's text.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct ListedSchema {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(default)]
    pub(crate) guid: Option<String>,
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}
