//! What a repair tells before it changes anything. Pure.

use std::{fmt, ops::Range};

use chrono::DateTime;
use klamm_model::Offset;

/// The findings and the plan of a repair, one line for each item.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// What is damaged or missing.
    pub found: Vec<String>,
    /// Losses that the data proves.
    pub lost: Vec<String>,
    /// Losses that the data can't rule out.
    pub at_risk: Vec<String>,
    /// What the repair does.
    pub changes: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sections = [
            ("Found", &self.found),
            ("Lost", &self.lost),
            ("May be lost", &self.at_risk),
            ("Changes", &self.changes),
        ];
        for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(f, "{title}:")?;
            lines.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        Ok(())
    }
}

/// The time in which a shard's missing entries were written, by its broker's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Window {
    /// The last entry before the first missing one.
    pub(crate) after_ms: Option<i64>,
    /// The first entry after the last missing one.
    pub(crate) until_ms: Option<i64>,
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Rounded outwards.
        let after = self.after_ms.and_then(|ms| DateTime::from_timestamp(ms / 1000, 0));
        let until = self.until_ms.and_then(|ms| DateTime::from_timestamp(ms / 1000 + 1, 0));
        match (after, until) {
            (Some(after), Some(until)) => write!(f, "between {after} and {until}"),
            (Some(after), None) => write!(f, "after {after}"),
            (None, Some(until)) => write!(f, "before {until}"),
            (None, None) => f.write_str("at any time"),
        }
    }
}

/// Offsets with the first and the last one, as clients show them.
pub(crate) fn offsets(range: &Range<Offset>) -> String {
    format!("offsets {} to {}", range.start, range.end - 1)
}

/// Items with commas between them.
pub(crate) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
