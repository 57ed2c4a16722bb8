//! JSON that is kept as raw text, which preserves the digits of numbers, the order of members and duplicate names.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// The members of a JSON object in their original order, with their values as raw text.
pub(super) struct RawJsonObject<'a>(pub(super) Vec<(String, &'a RawValue)>);

impl RawJsonObject<'_> {
    /// Returns the JSON text of the first member with this name.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.get())
    }
}

impl<'de> Deserialize<'de> for RawJsonObject<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(RawJsonObjectVisitor)
    }
}

struct RawJsonObjectVisitor;

impl<'de> Visitor<'de> for RawJsonObjectVisitor {
    type Value = RawJsonObject<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = map.next_entry()? {
            members.push(member);
        }
        Ok(RawJsonObject(members))
    }
}

/// Removes the whitespace between the tokens of valid JSON, because the partition of a key must not depend on its indentation.
pub(super) fn strip_whitespace(json: &str) -> Vec<u8> {
    let (mut in_string, mut escaped) = (false, false);
    let keep = |byte: &u8| {
        in_string ^= *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        in_string || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(keep).collect()
}
