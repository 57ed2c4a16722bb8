//! The reasons why a record goes to the error table. Their messages fill its column `error`.

use std::fmt;

use klamm_schema::{Mismatch, SchemaId, Side};

use crate::mapping::Incompatible;

/// The schema that a record was written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaName {
    /// A schema in the registry.
    Registered(SchemaId),
    /// A schema that Kafka Connect's `JsonConverter` has sent with the record.
    Embedded,
    /// A key has no schema.
    PlainKey,
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registered(id) => write!(f, "schema {id}"),
            Self::Embedded => f.write_str("the record's own schema"),
            Self::PlainKey => f.write_str("a key without a schema"),
        }
    }
}

/// The reason why a record does not fit its table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The record of an upsert has no key.
    #[error("an upsert needs a key")]
    MissingKey,
    /// Some readers can't show the record's timestamp.
    #[error("the timestamp {0} ms is outside the years 1 to 9999")]
    Timestamp(i64),
    /// The key or value has no usable schema, or does not match it.
    #[error("the {side} can't be decoded: {1}", side = .0.name())]
    Undecodable(Side, Mismatch),
    /// The record's own schema has another name than that of the table's first record.
    #[error("the record's schema is named '{found:.200}', and the table's '{expected:.200}'")]
    OtherType {
        /// The name in the record.
        found: String,
        /// The name that the table has.
        expected: String,
    },
    /// A table of change events without a schema gets another value.
    #[error("the value is no change event, as the table's other records are")]
    NoEvent,
    /// The rows don't say which source table they are from.
    #[error("the event truncates one of several source tables in this topic, so their rows stay")]
    SharedTruncation,
    /// The same holds for a table of 0.1.3, whose topic may have had several.
    #[error(
        "the event truncates a source table, but the rows of release 0.1.3 may be of others, so they stay; rebuild the table"
    )]
    OldTruncation,
    /// A column would change a decoded value.
    #[error("the {side} does not fit the table: {mismatch}", side = .side.name())]
    Unfit {
        /// The part of the record that has the value.
        side: Side,
        /// The field, and its problem.
        mismatch: Mismatch,
    },
    /// The topic's settings reject the records of incompatible schemas.
    #[error("{0} is incompatible with the table: {1}")]
    Incompatible(SchemaName, Box<Incompatible>),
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

impl Rejection {
    /// Returns true if a row of the error table with this `error` has its whole record. The others lack a timestamp or a header's name, or
    /// have a batch.
    pub fn keeps_record(error: &[u8]) -> bool {
        !["the timestamp ", "header names ", "`value` has "]
            .iter()
            .any(|start| error.starts_with(start.as_bytes()))
    }
}

fn indexed_hex(names: &[(usize, Vec<u8>)]) -> String {
    let describe = |(index, name): &(usize, Vec<u8>)| {
        let nibbles = name.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digits: String = nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect();
        format!("{index}={digits}")
    };
    names.iter().map(describe).collect::<Vec<_>>().join(" ")
}
