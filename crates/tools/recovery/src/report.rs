//! The report that a repair shows to the user before it changes anything.

use std::{fmt, ops::Range};

use chrono::DateTime;
use klamm_model::Offset;

/// The findings and the plan of a repair, one line for each item.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The files and data that are damaged or missing.
    pub found: Vec<String>,
    /// Losses that the remaining data proves.
    pub lost: Vec<String>,
    /// Possible losses, which the remaining data can't rule out.
    pub at_risk: Vec<String>,
    /// The changes that the repair makes.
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

/// The period in which a shard's missing entries were written, by its broker's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LossPeriod {
    /// The time of the last entry before the first missing one.
    pub(crate) after_ms: Option<i64>,
    /// The time of the first entry after the last missing one.
    pub(crate) until_ms: Option<i64>,
}

impl fmt::Display for LossPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Round outward to whole seconds.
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

/// Formats a range as its first and last offset, both inclusive, as clients show offsets.
pub(crate) fn format_offset_range(range: &Range<Offset>) -> String {
    format!("offsets {} to {}", range.start, range.end - 1)
}

/// Joins the items with commas.
pub(crate) fn join_with_commas<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
