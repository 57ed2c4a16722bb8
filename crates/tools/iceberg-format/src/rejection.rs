//! The reasons why a record goes to the error table. Their messages fill its column `error`.

use klamm_schema::{Mismatch, SchemaId, Side};

use crate::mapping::Incompatible;

/// The reason why a record does not fit its table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The record of an upsert has no key.
    #[error("an upsert needs a key")]
    MissingKey,
    /// Some readers can't show the record's timestamp.
    #[error("the timestamp {0} ms is outside the years 1 to 9999")]
    Timestamp(i64),
    /// The value has no usable schema, or does not match it.
    #[error("the value can't be decoded: {0}")]
    Undecodable(Mismatch),
    /// A column would change a decoded value.
    #[error("the {side} does not fit the table: {mismatch}", side = .side.name())]
    Unfit {
        /// The part of the record that has the value.
        side: Side,
        /// The field, and its problem.
        mismatch: Mismatch,
    },
    /// The topic's settings reject the records of incompatible schemas.
    #[error("schema {0} is incompatible with the table: {1}")]
    Incompatible(SchemaId, Box<Incompatible>),
    /// A change event is neither a deletion, nor has a row.
    #[error("the change event '{operation:.20}' has no row in `after`")]
    MissingRow {
        /// The event's field `op`.
        operation: String,
    },
    /// These headers, each with its index and name, have names that a string column can't hold.
    #[error("header names are not UTF-8; by index, in hexadecimal: {}", indexed_hex(.0))]
    HeaderNames(Vec<(usize, Vec<u8>)>),
}

fn indexed_hex(names: &[(usize, Vec<u8>)]) -> String {
    let describe = |(index, name): &(usize, Vec<u8>)| {
        let nibbles = name.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digits: String = nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect();
        format!("{index}={digits}")
    };
    names.iter().map(describe).collect::<Vec<_>>().join(" ")
}
