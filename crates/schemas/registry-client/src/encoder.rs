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

/// The reason why a record can't be encoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The text does not describe a record. The message comes from [`json::parse`], whose released signature returns only text.
    #[error("{0}")]
    RecordSyntax(String),
    /// The text is not a JSON object.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The key or the value is not UTF-8, so it is not JSON.
    #[error("the {} is not UTF-8", .0.name())]
    NotUtf8(Side),
    /// The key or the value is given in Base64 and not as JSON.
    #[error("{name}_base64 can't be encoded; give {name} as JSON", name = .0.name())]
    Base64(Side),
    /// The key or the value does not fit its schema.
    #[error("{}: {mismatch}", .side.name())]
    Mismatch {
        /// The side that does not fit.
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
    pub fn encode(&self, mut record: Record) -> Result<Record, EncodeError> {
        for Encoder { side, version, message } in &self.0 {
            let Some(bytes) = payload(&mut record, *side) else { continue };
            let text = std::str::from_utf8(bytes).map_err(|_| EncodeError::NotUtf8(*side))?;
            let body = version.schema.encode(text, message.as_deref());
            let body = body.map_err(|mismatch| EncodeError::Mismatch { side: *side, mismatch })?;
            *bytes = frame(version.id, &body).into();
            // Readers prefer the header, which names the schema that the record had before.
            record.headers.retain(|(name, _)| name != side.header());
        }
        Ok(record)
    }

    /// As [`json::parse`], and encodes the record. Where a side is encoded, a string is the JSON string, and not JSON text.
    ///
    /// # Errors
    /// If it is no record, or does not fit.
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
