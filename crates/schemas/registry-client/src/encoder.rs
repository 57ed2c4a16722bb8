//! Encodes the keys and values of records from JSON, in Confluent's wire format. The schemas are chosen once; encoding does no I/O.

use std::collections::HashMap;

use klamm_client::{Record, json};
use klamm_schema::{Mismatch, SchemaType, Side, frame};
use serde_json::value::RawValue;

use crate::{
    client::{RegistryClient, Version},
    decoder::payload,
    error::Error,
};

/// Selects the schema with which a key or a value is encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaChoice {
    /// The subject that has the schema.
    pub subject: String,
    /// The version number, or `None` for the latest version.
    pub version: Option<i32>,
    /// The name of the Protobuf message, or `None` for the first message in the file.
    pub message: Option<String>,
}

/// The reason why a record can't be encoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The text does not describe a record.
    #[error("{0}")]
    RecordSyntax(json::InvalidRecord),
    /// The text is not a JSON object.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The key or the value is not UTF-8, so it is not JSON.
    #[error("the {} is not UTF-8", .0.name())]
    NotUtf8(Side),
    /// The key or the value is given in Base64 and not as JSON.
    #[error("{name}_base64 can't be encoded; give {name} as JSON", name = .0.name())]
    Base64(Side),
    /// The key or the value does not match its schema.
    #[error("{}: {mismatch}", .side.name())]
    Mismatch {
        /// The side (key or value) that does not match.
        side: Side,
        /// The field, and what is wrong with it.
        mismatch: Mismatch,
    },
}

#[derive(Debug, Clone)]
struct Encoder {
    side: Side,
    version: Version,
    message: Option<String>,
}

/// The encoders for the keys and values of records. By default, neither the key nor the value is encoded.
#[derive(Debug, Clone, Default)]
pub struct Encoders(Vec<Encoder>);

impl Encoders {
    /// Fetches the chosen schema, and adds an encoder for `side` that uses it.
    ///
    /// # Errors
    /// If the registry is unavailable or rejects the request, or if the subject, the version or the message does not exist.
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
            let invalid = |reason| {
                Error::Invalid(format!("version {} of subject {subject}: {reason}", version.version))
            };
            if version.schema.kind() != SchemaType::Protobuf {
                return Err(invalid("only Protobuf schemas have messages to choose from".to_owned()));
            }
            version.schema.shape(message.as_deref()).map_err(|error| invalid(error.0))?;
        }
        self.0.push(Encoder { side, version, message });
        Ok(())
    }

    /// Returns whether `side` has an encoder.
    pub fn has(&self, side: Side) -> bool {
        self.0.iter().any(|encoder| encoder.side == side)
    }

    /// Returns true if neither the key nor the value has an encoder.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes each side of the record that has an encoder, from JSON text. A null key or value stays null.
    ///
    /// # Errors
    /// If a side is not valid JSON for its schema. The error names the side and the field.
    pub fn encode(&self, mut record: Record) -> Result<Record, EncodeError> {
        for Encoder { side, version, message } in &self.0 {
            let Some(bytes) = payload(&mut record, *side) else { continue };
            let text = std::str::from_utf8(bytes).map_err(|_| EncodeError::NotUtf8(*side))?;
            let body = version.schema.encode(text, message.as_deref());
            let body = body.map_err(|mismatch| EncodeError::Mismatch { side: *side, mismatch })?;
            *bytes = frame(version.id, &body).into();
            // Remove any schema header: it names the record's previous schema, and consumers prefer it to the id in the payload.
            record.headers.retain(|(name, _)| name != side.header());
        }
        Ok(record)
    }

    /// Parses a record like [`json::parse`], and then encodes it. For an encoded side, a string in the input is encoded as a JSON string,
    /// and is not parsed as JSON text.
    ///
    /// # Errors
    /// If the text does not describe a record, or a side does not match its schema.
    pub fn parse(&self, text: &[u8]) -> Result<(Record, Option<i32>), EncodeError> {
        let (mut record, partition) = json::parse(text).map_err(EncodeError::RecordSyntax)?;
        if self.is_empty() {
            return Ok((record, partition));
        }
        let members: HashMap<String, &RawValue> = serde_json::from_slice(text)?;
        for Encoder { side, .. } in &self.0 {
            if let Some(bytes) = payload(&mut record, *side) {
                let json = members.get(side.name()).ok_or(EncodeError::Base64(*side))?;
                *bytes = json.get().to_owned().into();
            }
        }
        Ok((self.encode(record)?, partition))
    }
}
