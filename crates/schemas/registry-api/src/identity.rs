//! The hashes by which a lookup compares a submitted schema with a stored one when their fingerprints differ. They are never stored.

use klamm_registry::Content;
use klamm_schema::Schema;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// The metadata property in which Confluent's registry repeats a version's number.
const VERSION_PROPERTY: &str = "confluent:version";

type Hash = [u8; 32];

/// The hash of [`Schema::lookup_key`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SchemaHash(Hash);

impl SchemaHash {
    /// Returns `None` if the schema has no lookup key. Only its fingerprint finds such a schema.
    pub(crate) fn of(schema: &Schema, normalize: bool) -> Option<Self> {
        schema.lookup_key(normalize).ok().map(|key| Self(Sha256::digest(key).into()))
    }
}

/// A schema's metadata and rule set, which Confluent calls its data contract.
#[derive(Clone, Copy)]
pub(crate) struct Contract {
    /// The hash of the rule set, and of the metadata without [`VERSION_PROPERTY`].
    hash: Hash,
    /// The value of [`VERSION_PROPERTY`].
    version: Option<i32>,
}

impl Contract {
    pub(crate) fn of(content: &Content) -> Self {
        let parse = |json: &Option<String>| -> Map<String, Value> {
            json.as_deref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
        };
        let mut metadata = parse(&content.metadata);
        let version = take_version(&mut metadata);
        let mut both = Value::from_iter([metadata, parse(&content.rule_set)].map(without_empty_members));
        both.sort_all_objects();
        Self { hash: Sha256::digest(both.to_string()).into(), version }
    }

    /// Returns whether this submitted contract matches `stored`, which belongs to the version `number`.
    pub(crate) fn matches(&self, stored: &Self, number: i32) -> bool {
        self.hash == stored.hash && self.version.is_none_or(|own| own == stored.version.unwrap_or(number))
    }
}

/// What a lookup compares of a stored schema.
#[derive(Clone, Copy)]
pub(crate) struct Identity {
    pub(crate) schema: Option<SchemaHash>,
    pub(crate) contract: Contract,
}

fn take_version(metadata: &mut Map<String, Value>) -> Option<i32> {
    let properties = metadata.get_mut("properties")?.as_object_mut()?;
    let version = properties.get(VERSION_PROPERTY)?.as_str()?.parse().ok()?;
    properties.remove(VERSION_PROPERTY);
    Some(version)
}

/// Removes the members that Java's client omits.
fn without_empty_members(mut object: Map<String, Value>) -> Value {
    object.retain(|_, value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
        _ => true,
    });
    Value::Object(object)
}
