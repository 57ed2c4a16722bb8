//! Decodes the keys and values of a topic's records to JSON, each with its writer's schema. The JSON stays text, so numbers lose no
//! precision.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use klamm_client::{Record, TopicPartition, json};
use klamm_schema::{FramedPayload, Mismatch, SchemaId, Side};
use serde_json::Value;

use crate::{client::RegistryClient, error::Error, subject::context_prefix};

/// Decodes the records of a topic.
#[derive(Debug, Clone)]
pub struct Decoder {
    registry: RegistryClient,
    /// The sides to decode (key, value or both), each with its subject.
    sides: Vec<(Side, String)>,
}

/// A record after its key, its value or both were decoded.
#[derive(Debug, Clone)]
pub struct Decoded {
    /// The record. A decoded key or value is JSON text; one that is null or could not be decoded is unchanged.
    pub record: Record,
    /// The sides (key or value) that could not be decoded, each with the reason.
    pub failures: Vec<(Side, String)>,
    /// Whether one of them names a schema that the registry lacks, and may still get.
    pub lacks_schema: bool,
    decoded: Vec<Side>,
}

/// Returns the record's key or value, as selected by `side`.
pub(crate) fn payload(record: &mut Record, side: Side) -> &mut Option<Bytes> {
    match side {
        Side::Key => &mut record.key,
        Side::Value => &mut record.value,
    }
}

impl Decoder {
    /// Creates a decoder for the given `sides` of the records in `topic`. Schema ids are looked up in `context`, such as `.east`, or else
    /// in the default context.
    pub fn new(registry: RegistryClient, topic: &str, context: Option<&str>, sides: &[Side]) -> Self {
        let context = context_prefix(context.unwrap_or_default());
        let sides = sides.iter().map(|side| (*side, format!("{context}{}", side.subject(topic)))).collect();
        Self { registry, sides }
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// If the registry is unavailable or rejects the credentials. Problems with the record or its schema are reported in
    /// [`Decoded::failures`] instead.
    pub async fn decode(&self, record: &Record) -> Result<Decoded, Error> {
        let mut result = Decoded {
            record: record.clone(),
            failures: Vec::new(),
            lacks_schema: false,
            decoded: Vec::new(),
        };
        for (side, subject) in &self.sides {
            let Some(bytes) = payload(&mut result.record, *side) else { continue };
            let header = record.headers.iter().rfind(|(name, _)| name == side.header());
            let header = header.and_then(|(_, id)| id.as_deref());
            match self.decode_side(*side, subject, (bytes, header), &mut result.lacks_schema).await {
                Ok(json) => {
                    *bytes = json.into();
                    result.decoded.push(*side);
                }
                // A denial (40301) fails only this record, because any producer can use a schema that this consumer may not read.
                Err(error @ (Error::Record(_) | Error::Invalid(_) | Error::Refused { code: 40301, .. })) => {
                    result.failures.push((*side, error.to_string()))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(result)
    }

    async fn decode_side(
        &self,
        side: Side,
        subject: &str,
        (payload, header): (&[u8], Option<&[u8]>),
        lacks_schema: &mut bool,
    ) -> Result<String, Error> {
        let framed = FramedPayload::parse(payload, header)?;
        match self.registry.schema(subject, framed.id).await {
            Ok(schema) => Ok(schema.decode_side(side, &framed.body())?),
            // Registries count from 1, so these zeros are no id.
            Err(Error::Record(_)) if header.is_none() && framed.id == SchemaId::Id(0) => Err(Mismatch::new(
                "it does not begin with a schema's id, but with zero bytes, as a plain number does",
            )
            .into()),
            Err(error) => {
                *lacks_schema |= matches!(error, Error::Record(_));
                Err(error)
            }
        }
    }
}

impl Decoded {
    /// Returns the record in the format of [`json::write`], with each decoded side embedded as JSON instead of as a string. A side that
    /// could not be decoded is in `key_base64` or `value_base64`, and the reason is in `key_error` or `value_error`.
    pub fn into_json(mut self, partition: &TopicPartition) -> String {
        let mut take = |side| payload(&mut self.record, side).take().unwrap_or_default();
        let mut members = BTreeMap::new();
        for side in &self.decoded {
            members.insert(side.name().to_owned(), String::from_utf8_lossy(&take(*side)).into_owned());
        }
        for (side, reason) in &self.failures {
            let bytes = Value::from(BASE64_STANDARD.encode(take(*side)));
            members.insert(format!("{}_base64", side.name()), bytes.to_string());
            members.insert(format!("{}_error", side.name()), Value::from(reason.as_str()).to_string());
        }
        if let Value::Object(rest) = json::write(partition, &self.record) {
            let has_failed = |name: &str| self.failures.iter().any(|(side, _)| side.name() == name);
            for (name, value) in rest.into_iter().filter(|(name, _)| !has_failed(name)) {
                members.entry(name).or_insert_with(|| value.to_string());
            }
        }
        let members: Vec<_> = members.iter().map(|(name, json)| format!("\"{name}\":{json}")).collect();
        format!("{{{}}}", members.join(","))
    }
}
