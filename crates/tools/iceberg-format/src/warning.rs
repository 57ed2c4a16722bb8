//! The ways in which a table can differ from its source although its export goes on. The status shows their messages.

/// A difference between a table and its source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    /// A Protobuf record has a field with this number, which its schema lacks.
    #[error("records have the Protobuf field {0}, which their schema lacks; it is left out")]
    UnknownField(u32),
    /// The named field has an infinite date or timestamp.
    #[error(
        "the field {0:.200} has infinite values, which are stored as the start of the year 1 or the end of 9999"
    )]
    Infinity(String),
    /// An event has a placeholder, and the table has no earlier row of its key.
    #[error(
        "rows have null for a large value that no earlier event of their key has; set REPLICA IDENTITY FULL, and take a snapshot"
    )]
    MissingValue,
    /// An event has a placeholder, and its key's earlier row had no schema.
    #[error(
        "rows have null for a large value that their key had before the topic got its schema; rebuild the table"
    )]
    UndecodedValue,
    /// An event has a placeholder, and an earlier event of its key was in the error table.
    #[error(
        "rows may have an outdated large value, because the latest one was in the error table; rebuild the table"
    )]
    OutdatedValue,
    /// An event has a placeholder, and compaction has removed records since its key's earlier row.
    #[error(
        "rows may have an outdated large value, because the topic was compacted before its export; take a snapshot"
    )]
    CompactedValue,
    /// The source database has added the named column with a default.
    #[error(
        "the source has a default for its new column {0:.200}, which is null in earlier rows; take a snapshot"
    )]
    NewDefault(String),
    /// The source database has dropped or renamed this column.
    #[error(
        "the source has dropped or renamed the column {0:.200}; earlier rows keep their values there, until you take a snapshot"
    )]
    DroppedColumn(String),
    /// Keys of the old and the new form are never equal.
    #[error(
        "the keys have changed their form, so later records neither replace nor delete earlier rows; rebuild the table"
    )]
    KeyForm,
    /// A row and a truncation have the same position.
    #[error("rows were kept that have the same time as a truncation in another partition")]
    TruncationTie,
}

impl Warning {
    /// Returns true if a schema causes it once, and false if each of some records does.
    pub fn is_of_schema(&self) -> bool {
        matches!(self, Self::NewDefault(_) | Self::DroppedColumn(_) | Self::KeyForm)
    }
}
