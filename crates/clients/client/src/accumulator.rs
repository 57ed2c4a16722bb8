//! Collects records into batches, with one open batch for each partition. It has no I/O.
//!
//! Invariant: the batches of a partition are closed in the order in which their records arrived.

use std::{collections::BTreeMap, time::Duration};

use klamm_records::{BatchBuilder, Compression, HEAD_BYTES, HeaderRef};

use crate::{Origin, Record, TopicPartition};

/// Records that are sent together. The batch is not compressed yet, and has no producer id or sequence number.
#[derive(Debug)]
pub struct Batch {
    /// The builder that holds the encoded records.
    pub builder: BatchBuilder,
    /// The origin of each record, in the order of the records.
    pub origins: Vec<Origin>,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new(compression: Compression) -> Self {
        Self { builder: BatchBuilder::new(compression), origins: Vec::new() }
    }

    /// Adds a record.
    pub fn push(&mut self, record: &Record, origin: Origin) {
        let headers: Vec<HeaderRef<'_>> =
            record.headers.iter().map(|(key, value)| (key.as_bytes(), value.as_deref())).collect();
        self.builder.push(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
        self.origins.push(origin);
    }
}

/// A closed batch that is ready to send, with its partition.
pub type Ready = (TopicPartition, Batch);

/// The producer's open batches, at most one for each partition.
#[derive(Debug)]
pub struct Accumulator {
    compression: Compression,
    batch_bytes_max: usize,
    /// The open batch of each partition, with the monotonic time at which its first record was added.
    open: BTreeMap<TopicPartition, (Duration, Batch)>,
    /// The total size of the open batches, without their headers.
    bytes: usize,
}

impl Accumulator {
    /// Creates an accumulator that closes batches before they exceed `batch_bytes_max`, uncompressed. A larger record gets its own batch.
    pub fn new(compression: Compression, batch_bytes_max: usize) -> Self {
        Self { compression, batch_bytes_max, open: BTreeMap::new(), bytes: 0 }
    }

    /// Adds a record. If it does not fit in the partition's open batch, closes and returns that batch. `now` is on the monotonic clock.
    pub fn push(
        &mut self,
        tp: &TopicPartition,
        record: &Record,
        origin: Origin,
        now: Duration,
    ) -> Option<Ready> {
        let full = if self.is_full(tp, record) { self.close(tp) } else { None };
        let (_, batch) = match self.open.get_mut(tp) {
            Some(open) => open,
            None => self.open.entry(tp.clone()).or_insert((now, Batch::new(self.compression))),
        };
        self.bytes -= batch.builder.bytes() - HEAD_BYTES;
        batch.push(record, origin);
        self.bytes += batch.builder.bytes() - HEAD_BYTES;
        full
    }

    /// Whether a partition has an open batch.
    pub fn has(&self, tp: &TopicPartition) -> bool {
        self.open.contains_key(tp)
    }

    /// Whether adding `record` would close the partition's open batch.
    pub fn is_full(&self, tp: &TopicPartition, record: &Record) -> bool {
        let bytes_max = self.batch_bytes_max;
        self.open.get(tp).is_some_and(|(_, batch)| batch.builder.bytes() + record.bytes_max() > bytes_max)
    }

    /// Closes and returns one of the open batches, or None if there are none.
    pub fn close_one(&mut self) -> Option<Ready> {
        let first = self.open.keys().next()?.clone();
        self.close(&first)
    }

    /// Returns the time at which the oldest open batch was started.
    pub fn oldest(&self) -> Option<Duration> {
        self.open.values().map(|(started, _)| *started).min()
    }

    /// Closes and returns one batch that was started at or before `time`.
    pub fn close_since(&mut self, time: Duration) -> Option<Ready> {
        let (tp, _) = self.open.iter().find(|(_, (started, _))| *started <= time)?;
        let tp = tp.clone();
        self.close(&tp)
    }

    /// Returns the total size of the open batches, excluding their batch headers.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn close(&mut self, tp: &TopicPartition) -> Option<Ready> {
        let (tp, (_, batch)) = self.open.remove_entry(tp)?;
        self.bytes -= batch.builder.bytes() - HEAD_BYTES;
        Some((tp, batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_close_when_they_are_full() {
        let mut accumulator = Accumulator::new(Compression::default(), 1000);
        let (a, b) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
        let record =
            |bytes| Record { value: Some(vec![b'x'; bytes].into()), timestamp_ms: 1, ..Record::default() };
        let now = Duration::from_secs;
        let mut push = |tp, record, line| accumulator.push(tp, &record, Origin { input: 0, line }, now(line));
        assert!(push(&a, record(400), 1).is_none() && push(&b, record(400), 2).is_none());
        assert!(push(&a, record(400), 3).is_none());
        assert!(accumulator.is_full(&a, &record(400)) && !accumulator.is_full(&b, &record(400)));
        let lines = |(tp, batch): &Ready| {
            assert_eq!(batch.builder.record_count() as usize, batch.origins.len());
            (tp.partition, batch.origins.iter().map(|origin| origin.line).collect::<Vec<_>>())
        };
        assert_eq!(accumulator.oldest(), Some(now(1)));
        assert!(accumulator.close_since(now(0)).is_none());
        let mut push = |tp, record, line| accumulator.push(tp, &record, Origin { input: 0, line }, now(line));
        assert_eq!(push(&a, record(5000), 4).as_ref().map(lines), Some((0, vec![1, 3])));
        let alone = push(&a, record(1), 5);
        assert_eq!(alone.as_ref().map(lines), Some((0, vec![4])), "a large record has a batch of its own");
        assert!(accumulator.bytes() > 400);
        assert_eq!(accumulator.close_since(now(4)).as_ref().map(lines), Some((1, vec![2])));
        let rest: Vec<_> = std::iter::from_fn(|| accumulator.close_one()).collect();
        assert_eq!(rest.iter().map(lines).collect::<Vec<_>>(), [(0, vec![5])]);
        assert_eq!(accumulator.bytes(), 0);
    }
}
