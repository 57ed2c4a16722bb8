//! Encodes the keys and values of records from JSON, in Confluent's wire format. The schemas are chosen once; encoding does no I/O.

use std::collections::HashMap;

use klamm_client::{Record, json};
use klamm_schema::{SchemaType, Side, frame};
use serde_json::value::RawValue;

use crate::{
    client::{RegistryClient, Version},
    decoder::payload,
    error::Error,
};

/// Which schema a key or value is encoded with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaChoice {
    /// The subject.
    pub subject: String,
    /// The version; none is the latest.
    pub version: Option<i32>,
    /// The Protobuf message; none is the first.
    pub message: Option<String>,
}

#[derive(Debug, Clone)]
struct Encoder {
    side: Side,
    version: Version,
    message: Option<String>,
}

/// How records are encoded. By default, neither side is.
#[derive(Debug, Clone, Default)]
pub struct Encoders(Vec<Encoder>);

impl Encoders {
    /// Encodes this side too.
    ///
    /// # Errors
    /// If the registry fails or refuses, or lacks the subject, the version or the message.
    pub async fn add(
        &mut self,
        registry: &RegistryClient,
        side: Side,
        choice: SchemaChoice,
    ) -> Result<(), Error> {
        let SchemaChoice { subject, version, message } = choice;
        let found = registry.version(&subject, version).await?;
        let version = found.ok_or_else(|| Error::no_version(&subject, version))?;
        if message.is_some() {
            let invalid =
                |why| Error::Invalid(format!("version {} of subject {subject}: {why}", version.version));
            if version.schema.kind() != SchemaType::Protobuf {
                return Err(invalid("only Protobuf schemas have messages to choose from".to_owned()));
            }
            version.schema.shape(message.as_deref()).map_err(|error| invalid(error.0))?;
        }
        self.0.push(Encoder { side, version, message });
        Ok(())
    }

    /// Whether this side is encoded.
    pub fn has(&self, side: Side) -> bool {
        self.0.iter().any(|encoder| encoder.side == side)
    }

    /// Whether neither side is encoded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the sides of a record, which are JSON text. One that is null stays so.
    ///
    /// # Errors
    /// The side and the field that do not fit.
    pub fn encode(&self, mut record: Record) -> Result<Record, String> {
        for Encoder { side, version, message } in &self.0 {
            let Some(bytes) = payload(&mut record, *side) else { continue };
            let text = std::str::from_utf8(bytes).map_err(|_| format!("the {} is not UTF-8", side.name()))?;
            let body = version.schema.encode(text, message.as_deref());
            *bytes = frame(version.id, &body.map_err(|why| format!("{}: {why}", side.name()))?).into();
            // Readers prefer the header, which names the schema that the record had before.
            record.headers.retain(|(name, _)| name != side.header());
        }
        Ok(record)
    }

    /// As [`json::parse`], and encodes the record. Where a side is encoded, a string is the JSON string, and not JSON text.
    ///
    /// # Errors
    /// If it is no record, or does not fit.
    pub fn parse(&self, text: &[u8]) -> Result<(Record, Option<i32>), String> {
        let (mut record, partition) = json::parse(text)?;
        if self.is_empty() {
            return Ok((record, partition));
        }
        let members: HashMap<String, &RawValue> =
            serde_json::from_slice(text).map_err(|error| error.to_string())?;
        for Encoder { side, .. } in &self.0 {
            let name = side.name();
            if let Some(bytes) = payload(&mut record, *side) {
                let json = members
                    .get(name)
                    .ok_or_else(|| format!("{name}_base64 can't be encoded; give {name} as JSON"))?;
                *bytes = json.get().to_owned().into();
            }
        }
        Ok((self.encode(record)?, partition))
    }
}
