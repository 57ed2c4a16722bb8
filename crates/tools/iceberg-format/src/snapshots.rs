//! A table's snapshots. A writer needs only the current one, so it keeps the others compressed.
#![allow(missing_docs, reason = "Iceberg's specification documents the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::FormatError;

/// The key in a snapshot's summary with the epoch of its writer. Only Klamm's snapshots have it.
pub const WRITER_KEY: &str = "klamm.writer";
/// The key in a snapshot's summary with the version of the first metadata file that has the snapshot.
pub const VERSION_KEY: &str = "klamm.version";

const SNAPSHOTS_MAX: usize = 2000;
const SUMMARIES_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    pub summary: BTreeMap<String, String>,
    pub schema_id: usize,
}

/// What is known of a snapshot without decompressing it.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct LogEntry {
    snapshot_id: i64,
    timestamp_ms: i64,
    #[serde(skip)]
    version: u64,
    #[serde(skip)]
    summary_bytes: usize,
}

/// Snapshots that form one line, whose last is current.
#[derive(Debug, Clone, Default)]
pub struct Snapshots {
    pub(crate) log: Vec<LogEntry>,
    /// A line of JSON for each snapshot, compressed.
    packed: Box<[u8]>,
    current: Option<Snapshot>,
}

impl Snapshots {
    pub fn count(&self) -> usize {
        self.log.len()
    }

    pub fn current(&self) -> Option<&Snapshot> {
        self.current.as_ref()
    }

    pub fn oldest(&self) -> Result<Option<Snapshot>, FormatError> {
        Ok(self.lines().lines().next().map(serde_json::from_str).transpose()?)
    }

    /// Returns the version of the first metadata file whose current snapshot is still readable, or 0 if that is unknown.
    pub fn oldest_version(&self) -> u64 {
        self.log.first().map_or(0, |entry| entry.version)
    }

    pub fn extend(&mut self, snapshots: impl IntoIterator<Item = Snapshot>) {
        let mut lines = self.lines().into_bytes();
        for snapshot in snapshots {
            serde_json::to_writer(&mut lines, &snapshot).expect("a snapshot is JSON");
            lines.push(b'\n');
            self.log.push(LogEntry {
                snapshot_id: snapshot.snapshot_id,
                timestamp_ms: snapshot.timestamp_ms,
                version: snapshot
                    .summary
                    .get(VERSION_KEY)
                    .and_then(|version| version.parse().ok())
                    .unwrap_or(0),
                summary_bytes: snapshot.summary.values().map(String::len).sum(),
            });
            self.current = Some(snapshot);
        }
        self.pack(&lines);
    }

    /// Returns how many of the oldest snapshots were replaced by `cutoff_ms`, or exceed the limits. That never includes the current one.
    pub fn expired(&self, cutoff_ms: i64) -> usize {
        let mut bytes = 0;
        let is_kept = |pair: &&[LogEntry]| {
            bytes += pair[0].summary_bytes;
            pair[1].timestamp_ms > cutoff_ms && bytes <= SUMMARIES_BYTES_MAX
        };
        let kept = self.log.windows(2).rev().take(SNAPSHOTS_MAX - 1).take_while(is_kept).count();
        self.log.len().saturating_sub(kept + 1)
    }

    pub fn remove_oldest(&mut self, count: usize) {
        if count > 0 {
            self.log.drain(..count);
            self.pack(self.lines().splitn(count + 1, '\n').last().unwrap_or_default().as_bytes());
        }
    }

    pub(crate) fn lines(&self) -> String {
        if self.packed.is_empty() {
            return String::new();
        }
        String::from_utf8(zstd::decode_all(&*self.packed).expect("it was compressed here"))
            .expect("it is JSON")
    }

    fn pack(&mut self, lines: &[u8]) {
        self.packed = zstd::bulk::compress(lines, 1).expect("memory takes the output").into();
    }
}
