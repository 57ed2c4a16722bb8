//! The parts of a record that a condition can name.

/// A part of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Field {
    Key,
    Value,
    Header(String),
}
