//! Collects records into batches, with one open batch for each partition. It has no I/O.
//!
//! Invariant: the batches of a partition leave in the order in which their records arrived.

use std::{collections::BTreeMap, time::Duration};

use klamm_records::{BatchBuilder, Compression, HEAD_BYTES, HeaderRef};

use crate::{Origin, Record, TopicPartition};

/// Records that are sent together: not yet compressed, without a producer.
#[derive(Debug)]
pub struct Batch {
    /// The records.
    pub builder: BatchBuilder,
    /// Where each of them is from.
    pub origins: Vec<Origin>,
}

impl Batch {
    /// Without records.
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

/// A batch to send, and where it goes.
pub type Ready = (TopicPartition, Batch);

/// Open batches.
#[derive(Debug)]
pub struct Accumulator {
    compression: Compression,
    batch_bytes_max: usize,
    /// With the time of the first record of each.
    open: BTreeMap<TopicPartition, (Duration, Batch)>,
}

impl Accumulator {
    /// Batches are closed before they exceed `batch_bytes_max`, uncompressed; a larger record has one of its own.
    pub fn new(compression: Compression, batch_bytes_max: usize) -> Self {
        Self { compression, batch_bytes_max, open: BTreeMap::new() }
    }

    /// Adds a record; gives the batch that had no room for it. `now` is on the monotonic clock.
    pub fn push(
        &mut self,
        of: &TopicPartition,
        record: &Record,
        origin: Origin,
        now: Duration,
    ) -> Option<Ready> {
        let full = if self.is_full(of, record) { self.open.remove_entry(of) } else { None };
        let compression = self.compression;
        self.open.entry(of.clone()).or_insert_with(|| (now, Batch::new(compression))).1.push(record, origin);
        full.map(ready)
    }

    /// Whether a partition has an open batch.
    pub fn has(&self, of: &TopicPartition) -> bool {
        self.open.contains_key(of)
    }

    /// Whether a record more would close the batch.
    pub fn is_full(&self, of: &TopicPartition, record: &Record) -> bool {
        let bytes_max = self.batch_bytes_max;
        self.open.get(of).is_some_and(|(_, batch)| batch.builder.bytes() + record.bytes_max() > bytes_max)
    }

    /// Closes one.
    pub fn close_one(&mut self) -> Option<Ready> {
        self.open.pop_first().map(ready)
    }

    /// When the oldest batch was begun.
    pub fn oldest(&self) -> Option<Duration> {
        self.open.values().map(|(began, _)| *began).min()
    }

    /// Closes one that was begun at this time or before.
    pub fn close_since(&mut self, time: Duration) -> Option<Ready> {
        let (of, _) = self.open.iter().find(|(_, (began, _))| *began <= time)?;
        let of = of.clone();
        self.open.remove_entry(&of).map(ready)
    }

    /// Bytes in open batches, without their heads.
    pub fn bytes(&self) -> usize {
        self.open.values().map(|(_, batch)| batch.builder.bytes() - HEAD_BYTES).sum()
    }
}

fn ready((of, (_, batch)): (TopicPartition, (Duration, Batch))) -> Ready {
    (of, batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_close_when_they_are_full() {
        let mut all = Accumulator::new(Compression::default(), 1000);
        let (a, b) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
        let record =
            |bytes| Record { value: Some(vec![b'x'; bytes].into()), timestamp_ms: 1, ..Record::default() };
        let now = Duration::from_secs;
        let mut push = |of, record, line| all.push(of, &record, Origin { input: 0, line }, now(line));
        assert!(push(&a, record(400), 1).is_none() && push(&b, record(400), 2).is_none());
        assert!(push(&a, record(400), 3).is_none());
        assert!(all.is_full(&a, &record(400)) && !all.is_full(&b, &record(400)));
        let lines = |(of, batch): &Ready| {
            assert_eq!(batch.builder.record_count() as usize, batch.origins.len());
            (of.partition, batch.origins.iter().map(|origin| origin.line).collect::<Vec<_>>())
        };
        assert_eq!(all.oldest(), Some(now(1)));
        assert!(all.close_since(now(0)).is_none());
        let mut push = |of, record, line| all.push(of, &record, Origin { input: 0, line }, now(line));
        assert_eq!(push(&a, record(5000), 4).as_ref().map(lines), Some((0, vec![1, 3])));
        let alone = push(&a, record(1), 5);
        assert_eq!(alone.as_ref().map(lines), Some((0, vec![4])), "a large record has a batch of its own");
        assert!(all.bytes() > 400);
        assert_eq!(all.close_since(now(4)).as_ref().map(lines), Some((1, vec![2])));
        let rest: Vec<_> = std::iter::from_fn(|| all.close_one()).collect();
        assert_eq!(rest.iter().map(lines).collect::<Vec<_>>(), [(0, vec![5])]);
        assert_eq!(all.bytes(), 0);
    }
}
