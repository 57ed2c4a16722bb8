//! A compacted log in memory. It keeps the latest value of each key, and a bounded history of superseded values and tombstones.
//!
//! Invariants: the last record is never removed, so readers always reach the end. A tombstone outlives the values that it deletes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
};

use klamm_model::{Epoch, Offset};
use klamm_records::{BatchBuilder, Compression};

/// The approximate memory that the maps and the allocator use for each record, in addition to its key and value.
const RECORD_OVERHEAD_BYTES: usize = 160;
/// An upper bound on the bytes that a record takes in a batch, in addition to its key and value.
const FRAMING_BYTES_MAX: usize = 32;

/// A record of the derived log. A record without a value is a tombstone.
pub(super) struct Record {
    pub(super) timestamp_ms: i64,
    pub(super) key: Arc<[u8]>,
    pub(super) value: Option<Box<[u8]>>,
}

impl Record {
    fn data_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }

    fn memory_bytes(&self) -> usize {
        self.data_bytes() + RECORD_OVERHEAD_BYTES
    }
}

/// An in-memory log that is compacted on each append.
#[derive(Default)]
pub(super) struct CompactedLog {
    records: BTreeMap<Offset, Record>,
    end: Offset,
    /// The offset of each key's latest value. Deleted keys have no entry.
    live: HashMap<Arc<[u8]>, Offset>,
    superseded: BTreeSet<Offset>,
    tombstones: VecDeque<Offset>,
    live_bytes: usize,
    live_bytes_peak: usize,
    superseded_bytes: usize,
    tombstone_bytes: usize,
    history_bytes_max: usize,
}

impl CompactedLog {
    /// Creates an empty log that starts at offset `first`. Superseded values and tombstones may each take `history_bytes_max`.
    pub(super) fn new(first: Offset, history_bytes_max: usize) -> Self {
        Self { end: first, history_bytes_max, ..Self::default() }
    }

    /// Returns the log end offset, which the next record will get.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn append(&mut self, record: Record) {
        if let Some(old) = self.live.remove(&record.key) {
            let bytes = self.records[&old].memory_bytes();
            self.live_bytes -= bytes;
            self.superseded_bytes += bytes;
            self.superseded.insert(old);
        }
        if record.value.is_some() {
            self.live.insert(Arc::clone(&record.key), self.end);
            self.live_bytes += record.memory_bytes();
            self.live_bytes_peak = self.live_bytes_peak.max(self.live_bytes);
        } else {
            self.tombstones.push_back(self.end);
            self.tombstone_bytes += record.memory_bytes();
        }
        self.records.insert(self.end, record);
        self.end += 1;
        self.compact();
    }

    fn compact(&mut self) {
        let mut horizon = Offset::MIN;
        // Tombstones may also use the memory of the values that they deleted, so readers see all tombstones of a mass deletion.
        while self.live_bytes + self.tombstone_bytes > self.live_bytes_peak + self.history_bytes_max
            && let Some(&oldest) = self.tombstones.front()
            && oldest < self.end - 1
        {
            self.tombstones.pop_front();
            self.tombstone_bytes -= self.records.remove(&oldest).map_or(0, |record| record.memory_bytes());
            horizon = oldest;
        }
        while let Some(&oldest) = self.superseded.first()
            && (oldest < horizon || self.superseded_bytes > self.history_bytes_max)
        {
            self.superseded.pop_first();
            self.superseded_bytes -= self.records.remove(&oldest).map_or(0, |record| record.memory_bytes());
        }
    }

    /// Returns the total size of the keys and values at or after offset `from`, capped at `enough`.
    pub(super) fn available_bytes(&self, from: Offset, enough: u64) -> u64 {
        let mut bytes = 0;
        for (_, record) in self.records.range(from..) {
            bytes += record.data_bytes() as u64;
            if bytes >= enough {
                return enough;
            }
        }
        bytes
    }

    /// Returns one batch with the records at or after offset `from`. With `at_least_one`, its first record may exceed `bytes_max`.
    pub(super) fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
        epoch: Epoch,
    ) -> Option<BatchBuilder> {
        let (&base, _) = self.records.range(from..).next()?;
        let mut batch =
            BatchBuilder::new(Compression::default()).base_offset(base).leader_epoch(epoch.leader_epoch());
        for (&offset, record) in self.records.range(base..) {
            let Ok(delta) = i32::try_from(offset - base) else { break };
            let fits = batch.bytes() + record.data_bytes() + FRAMING_BYTES_MAX <= bytes_max;
            let is_required = at_least_one && offset == base;
            if !fits && !is_required {
                break;
            }
            batch.push_at(delta, record.timestamp_ms, Some(&record.key[..]), record.value.as_deref(), &[]);
        }
        (batch.record_count() > 0).then_some(batch)
    }

    /// Returns the offset and timestamp of the first record at or after `time_ms`. If `time_ms` is None, finds the first record with the
    /// largest timestamp.
    pub(super) fn find_by_time(&self, time_ms: Option<i64>) -> Option<(Offset, i64)> {
        let time_ms = time_ms.or_else(|| self.records.values().map(|record| record.timestamp_ms).max())?;
        let (&offset, record) = self.records.iter().find(|(_, record)| record.timestamp_ms >= time_ms)?;
        Some((offset, record.timestamp_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history limit that fits two values with one-byte keys.
    const HISTORY_BYTES: usize = 2 * (RECORD_OVERHEAD_BYTES + 2);

    /// Appends a record for each letter: `a` is a value for the key `a`, and `A` is its tombstone.
    fn append(log: &mut CompactedLog, keys: &str) {
        for key in keys.bytes() {
            let value = key.is_ascii_lowercase().then(|| vec![0u8].into_boxed_slice());
            log.append(Record { timestamp_ms: 0, key: vec![key.to_ascii_lowercase()].into(), value });
        }
    }

    fn retained(keys: &str) -> String {
        let mut log = CompactedLog::new(0, HISTORY_BYTES);
        append(&mut log, keys);
        let shown = |(offset, key): (Offset, char)| if log.records.contains_key(&offset) { key } else { '.' };
        (0..).zip(keys.chars()).map(shown).collect()
    }

    #[test]
    fn keeps_the_latest_values_and_a_bounded_history() {
        assert_eq!(retained("abbbbb"), "a..bbb");
        assert_eq!(retained("aAbbbbb"), ".A..bbb", "commits don't push tombstones out");
        assert_eq!(retained("abcdeABCDE"), "...deABCDE", "a mass deletion keeps its tombstones");
        assert_eq!(retained("aAXYZ"), "..XYZ", "a value goes with its tombstone");
    }

    #[test]
    fn read_respects_size_and_offset_delta_limits() {
        let mut log = CompactedLog::new(0, HISTORY_BYTES);
        append(&mut log, "ab");
        log.end = 1 << 32;
        append(&mut log, "c");
        let count = |from, bytes_max, at_least_one| {
            log.read(from, bytes_max, at_least_one, Epoch(1)).map_or(0, |batch| batch.record_count())
        };
        assert_eq!(count(0, 1000, false), 2, "offset deltas have 31 bits");
        assert_eq!(count(2, 1000, false), 1);
        assert_eq!((count(0, 1, true), count(0, 1, false)), (1, 0));
        assert_eq!(count(log.end(), 1000, true), 0);
    }
}
