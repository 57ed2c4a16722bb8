//! Decides which partition's records a round converts next.
//!
//! An event with Debezium's placeholder needs the earlier row of its key, which is in another partition if the key has moved. So such an
//! event waits until all other partitions have reached its timestamp, and no open transaction is earlier. No other record waits.

use std::{collections::BTreeMap, ops::Range, vec};

use klamm_client::Record;
use klamm_iceberg_format::Rejection;

/// The part of a partition's response that is not converted yet.
pub(super) struct Pending {
    pub(super) records: vec::IntoIter<Record>,
    /// The offset after the response.
    pub(super) next: i64,
    /// The memory of the whole response.
    pub(super) bytes: usize,
    /// The offsets that compaction has removed.
    pub(super) gaps: Vec<Range<i64>>,
    /// The records that go to the error table without a conversion, by offset.
    pub(super) rejections: BTreeMap<i64, Rejection>,
}

/// A partition that the round has not finished.
struct Unfinished {
    /// The first end that a fetch has reported.
    end: Option<i64>,
    /// The timestamp of the next record if that waits, and else of the last one that was seen.
    reached_ms: i64,
    is_waiting: bool,
    /// A waiting partition has none if they would exceed the memory limit.
    pending: Option<Pending>,
}

pub(super) struct ReadOrder {
    partitions: BTreeMap<i32, Unfinished>,
    /// The memory that waiting records may still take.
    free_bytes: usize,
    /// The timestamp of the earliest open transaction.
    pub(super) open_ms: i64,
    /// True if a partition waits for that, and so has given up until the next round.
    pub(super) has_postponed: bool,
}

impl ReadOrder {
    pub(super) fn new(partitions: usize, bytes_max: usize) -> Self {
        let unread = || Unfinished { end: None, reached_ms: i64::MIN, is_waiting: false, pending: None };
        Self {
            partitions: (0..partitions as i32).map(|index| (index, unread())).collect(),
            free_bytes: bytes_max,
            open_ms: i64::MAX,
            has_postponed: false,
        }
    }

    pub(super) fn unfinished(&self) -> impl Iterator<Item = i32> {
        self.partitions.keys().copied()
    }

    pub(super) fn has_no_response(&self, partition: i32) -> bool {
        self.partitions.get(&partition).is_some_and(|state| state.end.is_none())
    }

    /// Notes the end and the first timestamp that a response has for a partition.
    pub(super) fn add_response(&mut self, partition: i32, end: i64, first_ms: Option<i64>) {
        if let Some(state) = self.partitions.get_mut(&partition) {
            state.end.get_or_insert(end);
            state.reached_ms = first_ms.unwrap_or(state.reached_ms);
        }
    }

    /// Returns the latest timestamp that an event with a placeholder may have in this partition.
    pub(super) fn limit_ms(&self, partition: i32) -> i64 {
        let others = self.partitions.iter().filter(|(other, _)| **other != partition);
        others.map(|(_, state)| state.reached_ms).fold(self.open_ms, i64::min)
    }

    /// Notes that a partition's records up to the offset `next` are converted. Returns true if it is finished.
    pub(super) fn advance(&mut self, partition: i32, next: i64, last_ms: Option<i64>) -> bool {
        let Some(state) = self.partitions.get_mut(&partition) else { return true };
        state.reached_ms = last_ms.unwrap_or(state.reached_ms);
        state.end.is_some_and(|end| next >= end) && self.partitions.remove(&partition).is_some()
    }

    /// Makes a partition wait at the first of its pending records.
    pub(super) fn hold(&mut self, partition: i32, pending: Pending) {
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        (state.is_waiting, state.reached_ms) = (true, pending.records.as_slice()[0].timestamp_ms);
        if let Some(free_bytes) = self.free_bytes.checked_sub(pending.bytes) {
            (self.free_bytes, state.pending) = (free_bytes, Some(pending));
        }
    }

    /// Returns a partition whose wait has ended, with its records unless they must be fetched again.
    pub(super) fn release(&mut self) -> Option<(i32, Option<Pending>)> {
        let postponed =
            self.partitions.extract_if(.., |_, state| state.is_waiting && state.reached_ms > self.open_ms);
        for (_, state) in postponed {
            self.free_bytes += state.pending.map_or(0, |pending| pending.bytes);
            self.has_postponed = true;
        }
        let earliest =
            self.partitions.iter_mut().min_by_key(|(_, state)| (state.reached_ms, !state.is_waiting));
        let (partition, state) = earliest.filter(|(_, state)| state.is_waiting)?;
        state.is_waiting = false;
        self.free_bytes += state.pending.as_ref().map_or(0, |pending| pending.bytes);
        Some((*partition, state.pending.take()))
    }

    /// Drops a partition's waiting records, because the round skips them.
    pub(super) fn forget(&mut self, partition: i32) {
        let pending = self.partitions.get_mut(&partition).and_then(|state| state.pending.take());
        self.free_bytes += pending.map_or(0, |pending| pending.bytes);
    }
}
