//! Confluent's wire format, in which a record identifies its schema.
//!
//! The identifier is the byte 0 and a four-byte id, or the byte 1 and a GUID. It is either in a record header or at the start of the
//! payload. For Protobuf, the message indexes follow the identifier.

use std::{borrow::Cow, fmt, str::FromStr};

use prost::encoding::decode_varint;

use crate::Mismatch;

/// Selects a record's key or its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Side {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Side {
    /// Returns `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the record header that may carry the schema id for the key or value.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// Returns the side that a subject is for, if it is named after a topic.
    pub fn of_subject(subject: &str) -> Option<Self> {
        let (_, suffix) = subject.rsplit_once('-')?;
        [Self::Key, Self::Value].into_iter().find(|side| side.name() == suffix)
    }

    /// Returns the subject for a topic's keys or values under Confluent's default subject name strategy.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A schema's globally unique id. It is formatted like a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Guid(pub [u8; 16]);

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            write!(f, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" })?;
        }
        Ok(())
    }
}

/// A text is not a valid GUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a GUID has 32 hexadecimal digits, in groups of 8-4-4-4-12")]
pub struct InvalidGuid;

impl FromStr for Guid {
    type Err = InvalidGuid;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.replace('-', "");
        let is_hex = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let dashes = || text.match_indices('-').map(|(index, _)| index);
        let is_grouped = dashes().next().is_none() || dashes().eq([8, 13, 18, 23]);
        let number = u128::from_str_radix(&digits, 16).ok().filter(|_| is_hex && is_grouped);
        number.map(|number| Self(number.to_be_bytes())).ok_or(InvalidGuid)
    }
}

/// The identifier with which a record refers to its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// A numeric id, which is unique within one context of one registry.
    Id(i32),
    /// A globally unique id.
    Guid(Guid),
}

impl SchemaId {
    /// Returns false for a number that no registry assigns, as at the start of other binary data. Registries count from 1 or 100,001.
    pub fn is_plausible(self) -> bool {
        matches!(self, Self::Guid(_) | Self::Id(1..0x100_0000))
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A record's key or value, split into its schema id and its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FramedPayload<'a> {
    /// The id of the writer's schema.
    pub id: SchemaId,
    /// The header bytes after the id (Protobuf's message indexes). `None` if the id is in the payload.
    indexes: Option<&'a [u8]>,
    payload: &'a [u8],
}

impl<'a> FramedPayload<'a> {
    /// Reads the schema id from `header`, which is the value of the record's last [`Side::header`], or from the payload if there is no
    /// header.
    ///
    /// # Errors
    /// If there is no valid id.
    pub fn parse(payload: &'a [u8], header: Option<&'a [u8]>) -> Result<Self, Mismatch> {
        let id_and_rest = match header.unwrap_or(payload) {
            [0, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest))
            }
            [1, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Guid(*id)), rest)),
            _ => None,
        };
        match (id_and_rest, header) {
            (Some((id, indexes)), Some(_)) => Ok(Self { id, indexes: Some(indexes), payload }),
            (Some((id, payload)), None) => Ok(Self { id, indexes: None, payload }),
            (None, Some(_)) => Err(Mismatch::new("its header for the schema has neither an id nor a GUID")),
            (None, None) => Err(Mismatch::new("it does not begin with a schema's id")),
        }
    }

    /// Returns true if the id is likely to be one even if no registry has it. Serializers put GUIDs into headers, and one in 256 other
    /// payloads begins like one.
    pub fn expects_schema(&self) -> bool {
        self.id.is_plausible() && (self.indexes.is_some() || matches!(self.id, SchemaId::Id(_)))
    }

    /// Returns true if the payload could as well be a 64-bit integer.
    pub fn may_be_long(&self) -> bool {
        self.indexes.is_none() && matches!(self.id, SchemaId::Id(_)) && self.payload.len() == 3
    }

    /// Returns the bytes that [`crate::Schema`] validates and decodes: the encoded record, preceded for Protobuf by the message indexes.
    pub fn body(&self) -> Cow<'a, [u8]> {
        match self.indexes.unwrap_or_default() {
            [] => Cow::Borrowed(self.payload),
            indexes => Cow::Owned([indexes, self.payload].concat()),
        }
    }

    /// Checks that the header, if there is one, contains exactly the id and, if `has_indexes` is set, the message indexes. Otherwise other
    /// consumers would decode a different record from [`Self::body`].
    ///
    /// # Errors
    /// If the header lacks the indexes, or has extra bytes.
    pub fn check_header(&self, has_indexes: bool) -> Result<(), Mismatch> {
        let Some(mut rest) = self.indexes else { return Ok(()) };
        if has_indexes {
            // The number of indexes is a zigzag varint.
            let count = decode_varint(&mut rest).map(|bits| bits / 2);
            if !count.is_ok_and(|count| (0..count).all(|_| decode_varint(&mut rest).is_ok())) {
                return Err(Mismatch::new("its header for the schema lacks the indexes of the message"));
            }
        }
        match rest {
            [] => Ok(()),
            _ => Err(Mismatch::new("its header for the schema has extra bytes at its end")),
        }
    }
}

/// Builds a payload in Confluent's wire format from a schema id and the output of [`crate::Schema::encode`].
pub fn frame(id: i32, body: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), body].concat()
}
