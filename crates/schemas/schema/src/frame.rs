//! Confluent's wire format: how a record names its schema.
//!
//! The name is a byte 0 and an id of four bytes, or a byte 1 and a GUID. It is in a header of the record, or else in front of the payload.
//! For Protobuf, the indexes of the message follow the name.

use std::{borrow::Cow, fmt, str::FromStr};

use prost::encoding::decode_varint;

use crate::Mismatch;

/// A record's key or its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Side {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Side {
    /// `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The header that may name this side's schema.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// The subject of this side of a topic, by Confluent's default strategy.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A schema's globally unique id. Its text is that of a UUID.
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

/// A text is not a GUID.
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

/// How a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// By the id in a context of one registry.
    Id(i32),
    /// By the GUID.
    Guid(Guid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or value, taken apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Framed<'a> {
    /// Its schema.
    pub id: SchemaId,
    /// What follows the id in the header, if the id is there.
    indexes: Option<&'a [u8]>,
    payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the schema's id from `header`, the value of the record's last [`Side::header`], or else from the payload.
    ///
    /// # Errors
    /// If there is no id.
    pub fn parse(payload: &'a [u8], header: Option<&'a [u8]>) -> Result<Self, Mismatch> {
        let named = match header.unwrap_or(payload) {
            [0, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest))
            }
            [1, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Guid(*id)), rest)),
            _ => None,
        };
        match (named, header) {
            (Some((id, indexes)), Some(_)) => Ok(Self { id, indexes: Some(indexes), payload }),
            (Some((id, payload)), None) => Ok(Self { id, indexes: None, payload }),
            (None, Some(_)) => Err(Mismatch::new("its header for the schema has neither an id nor a GUID")),
            (None, None) => Err(Mismatch::new("it does not begin with a schema's id")),
        }
    }

    /// What [`crate::Schema`] reads: the encoded record, for Protobuf behind the indexes of its message.
    pub fn body(&self) -> Cow<'a, [u8]> {
        match self.indexes.unwrap_or_default() {
            [] => Cow::Borrowed(self.payload),
            indexes => Cow::Owned([indexes, self.payload].concat()),
        }
    }

    /// Checks that a header has the id, the message's indexes if the schema `has_indexes`, and no more. Otherwise other readers see
    /// another record than [`Self::body`].
    ///
    /// # Errors
    /// If it has more or less.
    pub fn check_header(&self, has_indexes: bool) -> Result<(), Mismatch> {
        let Some(mut rest) = self.indexes else { return Ok(()) };
        if has_indexes {
            // The count is a zigzag number.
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

/// A payload: the id, and what [`crate::Schema::encode`] gave.
pub fn frame(id: i32, body: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), body].concat()
}
