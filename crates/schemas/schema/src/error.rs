//! Why a schema or a record is refused.

use std::fmt;

/// A text is no schema, or exceeds a limit. The message names the place and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(pub String);

/// A record does not fit its schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Mismatch {
    /// The field, such as `items[2].price`; empty for the record as a whole.
    pub field: String,
    /// What is wrong with it.
    pub reason: String,
}

impl Mismatch {
    /// A mismatch of the value at hand.
    pub fn new(why: impl Into<String>) -> Self {
        Self { field: String::new(), reason: why.into() }
    }

    /// The same, seen from the record or map that has the value under `name`.
    #[must_use]
    pub fn in_field(self, name: &str) -> Self {
        let dot = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        Self { field: format!("{name:.200}{dot}{}", self.field), ..self }
    }

    /// The same, seen from the list that has the value at `index`.
    #[must_use]
    pub fn in_item(self, index: usize) -> Self {
        self.in_field(&format!("[{index}]"))
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => f.write_str(&self.reason),
            field => write!(f, "field {}: {}", field.escape_debug(), self.reason),
        }
    }
}
