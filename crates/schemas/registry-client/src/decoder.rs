//! The keys and values of a topic's records as JSON, each by its writer's schema. JSON stays text, so numbers keep their digits.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use klamm_client::{Record, TopicPartition, json};
use klamm_schema::Side;
use serde_json::Value;

use crate::{client::RegistryClient, error::Error, subject::context_prefix};

/// Decodes the records of a topic.
#[derive(Debug, Clone)]
pub struct Decoder {
    registry: RegistryClient,
    /// Each with its subject.
    sides: Vec<(Side, String)>,
}

/// A record whose keys or values were decoded.
#[derive(Debug, Clone)]
pub struct Decoded {
    /// The record. A side that was decoded is JSON text; one that is null, or could not be decoded, is as it was.
    pub record: Record,
    /// The sides that could not be decoded, and why.
    pub failures: Vec<(Side, String)>,
    decoded: Vec<Side>,
}

/// A record's key or value.
pub(crate) fn payload(record: &mut Record, side: Side) -> &mut Option<Bytes> {
    match side {
        Side::Key => &mut record.key,
        Side::Value => &mut record.value,
    }
}

impl Decoder {
    /// Decodes these sides. Their ids are those of `context`, such as `.east`, or else of the default context.
    pub fn new(registry: RegistryClient, topic: &str, context: Option<&str>, sides: &[Side]) -> Self {
        let context = context_prefix(context.unwrap_or_default());
        let sides = sides.iter().map(|side| (*side, format!("{context}{}", side.subject(topic)))).collect();
        Self { registry, sides }
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// If the registry fails, or refuses the login. What is wrong with the record or with its schema is in [`Decoded::failures`].
    pub async fn decode(&self, record: &Record) -> Result<Decoded, Error> {
        let mut result = Decoded { record: record.clone(), failures: Vec::new(), decoded: Vec::new() };
        for (side, subject) in &self.sides {
            let Some(bytes) = payload(&mut result.record, *side) else { continue };
            let header = record.headers.iter().rfind(|(name, _)| name == side.header());
            match self.registry.decode(subject, bytes, header.and_then(|(_, id)| id.as_deref()), None).await {
                Ok(json) => {
                    *bytes = json.into();
                    result.decoded.push(*side);
                }
                // Any producer can name a schema that this reader may not read.
                Err(error @ (Error::Record(_) | Error::Invalid(_) | Error::Refused { code: 40301, .. })) => {
                    result.failures.push((*side, error.to_string()))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(result)
    }
}

impl Decoded {
    /// The record in the form of [`json::write`], with JSON in place of the text of a decoded side. A side that could not be decoded is in
    /// `key_base64` or `value_base64`, and the reason in `key_error` or `value_error`.
    pub fn into_json(mut self, of: &TopicPartition) -> String {
        let mut take = |side| payload(&mut self.record, side).take().unwrap_or_default();
        let mut members = BTreeMap::new();
        for side in &self.decoded {
            members.insert(side.name().to_owned(), String::from_utf8_lossy(&take(*side)).into_owned());
        }
        for (side, why) in &self.failures {
            let bytes = Value::from(BASE64_STANDARD.encode(take(*side)));
            members.insert(format!("{}_base64", side.name()), bytes.to_string());
            members.insert(format!("{}_error", side.name()), Value::from(why.as_str()).to_string());
        }
        if let Value::Object(rest) = json::write(of, &self.record) {
            let has_failed = |name: &str| self.failures.iter().any(|(side, _)| side.name() == name);
            for (name, value) in rest.into_iter().filter(|(name, _)| !has_failed(name)) {
                members.entry(name).or_insert_with(|| value.to_string());
            }
        }
        let members: Vec<_> = members.iter().map(|(name, json)| format!("\"{name}\":{json}")).collect();
        format!("{{{}}}", members.join(","))
    }
}
