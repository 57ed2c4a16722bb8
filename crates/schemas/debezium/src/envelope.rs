//! The envelope of a change event: its operation, and its position in the source database.

use std::{cmp::Ordering, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The fields of a JSON object, with their values still unparsed.
pub type RawObject<'a> = BTreeMap<String, &'a RawValue>;

/// The field `op` of a change event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new row, or a row of a snapshot.
    Insert,
    /// A changed row.
    Update,
    /// A deleted row.
    Delete,
    /// The deletion of all rows. The event has no key, so it is in an arbitrary partition.
    Truncate,
}

impl Operation {
    /// Returns None for an event that changes no row, such as a logical decoding message.
    pub fn parse(op: &[u8]) -> Option<Self> {
        match op {
            b"c" | b"r" => Some(Self::Insert),
            b"u" => Some(Self::Update),
            b"d" => Some(Self::Delete),
            b"t" => Some(Self::Truncate),
            _ => None,
        }
    }
}

/// Returns true if a record with these fields is a change event. MongoDB's older events have `patch` in place of `before`.
pub fn is_envelope(has_field: impl Fn(&str) -> bool) -> bool {
    ["op", "after", "source"].into_iter().all(&has_field) && ["before", "patch"].into_iter().any(has_field)
}

/// Splits `JsonConverter`'s output into its schema and its payload. Returns None for other JSON.
pub fn split_schema_and_payload<'a>(object: &RawObject<'a>) -> Option<(&'a str, &'a str)> {
    let part = |name| object.get(name).filter(|_| object.len() == 2).map(|json| json.get());
    part("schema").zip(part("payload"))
}

/// The position of a change in the source database, which orders events across partitions. It is part of persisted formats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The log sequence number in PostgreSQL's write-ahead log.
    pub lsn: Option<i64>,
    /// The time at which the connector processed the change, or else the record's timestamp.
    pub handled_ns: i64,
    /// The database's timestamp, followed by the position and row in MySQL's binlog.
    source: [i64; 3],
}

impl SourcePosition {
    /// Returns a position of which only these parts are known.
    pub fn new(lsn: Option<i64>, handled_ns: i64) -> Self {
        Self { lsn, handled_ns, source: [0; 3] }
    }

    /// Reads the position from the numbers in an envelope and in its field `source`.
    pub fn read(
        envelope: impl Fn(&str) -> Option<i64>,
        source: impl Fn(&str) -> Option<i64>,
        record_ns: i64,
    ) -> Self {
        let units = [("ts_ns", 1), ("ts_us", 1000), ("ts_ms", 1_000_000)];
        let handled_ns = units.iter().find_map(|(name, unit)| envelope(name)?.checked_mul(*unit));
        Self {
            lsn: source("lsn"),
            handled_ns: handled_ns.unwrap_or(record_ns),
            source: ["ts_ms", "pos", "row"].map(|name| source(name).unwrap_or(0)),
        }
    }

    /// Reads the position from an envelope in JSON.
    pub fn from_json(envelope: &RawObject<'_>, record_ns: i64) -> Self {
        let number = |object: &RawObject<'_>, name: &str| object.get(name)?.get().parse::<i64>().ok();
        let source = envelope.get("source").and_then(|source| serde_json::from_str(source.get()).ok());
        let source: RawObject<'_> = source.unwrap_or_default();
        Self::read(|name| number(envelope, name), |name| number(&source, name), record_ns)
    }

    /// Orders two changes of one row.
    pub fn compare(&self, other: &Self) -> Ordering {
        self.compare_lsn(other).then((self.handled_ns, self.source).cmp(&(other.handled_ns, other.source)))
    }

    /// Orders this change and a truncation. A change is earlier only if neither the log nor the connector's clock says that it is later. So
    /// a restored database or a wrong clock can't hide new rows.
    pub fn compare_to_truncation(&self, truncation: &Self) -> Ordering {
        match (self.compare_lsn(truncation), self.handled_ns.cmp(&truncation.handled_ns)) {
            (Ordering::Greater, _) | (_, Ordering::Greater) => Ordering::Greater,
            // A stored row may have kept only the first two parts.
            (Ordering::Equal, Ordering::Equal) if self.source != [0; 3] => {
                self.source.cmp(&truncation.source)
            }
            (by_lsn, by_time) => by_lsn.then(by_time),
        }
    }

    fn compare_lsn(&self, other: &Self) -> Ordering {
        self.lsn.zip(other.lsn).map_or(Ordering::Equal, |(own, other)| own.cmp(&other))
    }
}

#[test]
fn change_precedes_a_truncation_only_if_log_and_clock_agree() {
    let truncation = SourcePosition::new(Some(10), 100);
    for (lsn, handled_ns, expected) in [
        (Some(9), 99, Ordering::Less),
        (Some(9), 100, Ordering::Less),
        (None, 99, Ordering::Less),
        (None, 100, Ordering::Equal),
        (Some(1), 101, Ordering::Greater),
        (Some(11), 1, Ordering::Greater),
    ] {
        assert_eq!(SourcePosition::new(lsn, handled_ns).compare_to_truncation(&truncation), expected);
    }
}
