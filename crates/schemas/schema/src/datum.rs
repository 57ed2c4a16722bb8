//! A record as a flat sequence of typed values, for consumers that store columns and have no use for JSON.

use std::borrow::Cow;

/// One value of a record. The values follow the record's [`crate::Shape`] depth first.
#[derive(Debug, Clone, PartialEq)]
pub enum Datum<'a> {
    /// A missing value of any shape. No nested values follow.
    Null,
    /// An integer, a boolean as 0 or 1, or a date in days since 1970.
    Integer(i64),
    /// A float of either width.
    Float(f64),
    /// The unscaled value of a decimal, or an unsigned 64-bit integer.
    Decimal(i128),
    /// A timestamp.
    Timestamp {
        /// Microseconds since 1970, rounded down.
        micros: i64,
        /// The remaining nanoseconds, below 1,000.
        nanos: u16,
    },
    /// Binary data, or the UTF-8 of a text, a time of day or a JSON value.
    Bytes(Cow<'a, [u8]>),
    /// A record. The values of all its fields follow.
    Record,
    /// A list or a map with this many entries. The items follow, or each key and its value.
    Entries(usize),
}

impl From<String> for Datum<'_> {
    fn from(text: String) -> Self {
        Self::Bytes(text.into_bytes().into())
    }
}
