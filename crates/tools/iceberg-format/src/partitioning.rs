//! Partitions a table by the records' timestamps.

use chrono::{DateTime, Datelike as _};

/// The values of `klamm.iceberg.partitioning`. All but the first are Iceberg's transforms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the units")]
pub enum Partitioning {
    None,
    Hour,
    Day,
    Month,
    Year,
}

impl Partitioning {
    /// Parses the configuration's value.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::None, Self::Hour, Self::Day, Self::Month, Self::Year]
            .into_iter()
            .find(|unit| unit.name() == value)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
            Self::Year => "year",
        }
    }

    /// Returns the partition of a timestamp in the years 1 to 9999: the number of units since 1970, in UTC.
    pub fn apply(self, timestamp_ms: i64) -> Option<i32> {
        let date = || DateTime::from_timestamp_millis(timestamp_ms);
        match self {
            Self::None => None,
            Self::Hour => Some(timestamp_ms.div_euclid(3_600_000) as i32),
            Self::Day => Some(timestamp_ms.div_euclid(86_400_000) as i32),
            Self::Month => date().map(|date| (date.year() - 1970) * 12 + date.month0() as i32),
            Self::Year => date().map(|date| date.year() - 1970),
        }
    }
}
