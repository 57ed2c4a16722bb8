//! A range of a topic's records, by offsets and by time.

use std::{collections::BTreeMap, ops::Range};

use klamm_client::{At, Client, Isolation, Record, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::CopyError;

/// The position in each partition at which a range begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Start {
    /// The earliest available record.
    #[default]
    Beginning,
    /// The end of the log.
    End,
    /// An offset, which each partition must have.
    Offset(i64),
    /// This many records before the end.
    Last(u64),
    /// The first record at or after this timestamp. Later records may have earlier timestamps.
    Time(i64),
}

/// A point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Moment {
    /// Milliseconds since 1970.
    At(i64),
    /// Milliseconds before the start of the reading.
    Ago(i64),
}

/// The timestamps that records must have. The default admits all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeWindow {
    /// The first timestamp.
    pub since_ms: Option<i64>,
    /// The timestamp after the last.
    pub until_ms: Option<i64>,
}

impl TimeWindow {
    /// Returns whether a record's timestamp is in the window.
    pub fn contains(self, record: &Record) -> bool {
        self.since_ms.is_none_or(|since| since <= record.timestamp_ms)
            && self.until_ms.is_none_or(|until| record.timestamp_ms < until)
    }
}

/// Selects records of a topic. All of its bounds apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RecordRange {
    /// The only partition.
    pub partition: Option<i32>,
    /// The first position.
    pub start: Start,
    /// The offset after the last, in each partition.
    pub until_offset: Option<i64>,
    /// The first timestamp.
    pub since: Option<Moment>,
    /// The timestamp after the last. Timestamps need not ascend, so it does not shorten the reading.
    pub until: Option<Moment>,
}

impl RecordRange {
    /// Returns the timestamps of the range, if the reading starts at `now_ms`.
    ///
    /// # Errors
    /// If the range ends before it begins.
    pub fn window(&self, now_ms: i64) -> Result<TimeWindow, CopyError> {
        let resolve = |moment| match moment {
            Moment::At(ms) => ms,
            Moment::Ago(ms) => now_ms.saturating_sub(ms),
        };
        let (since_ms, until_ms) = (self.since.map(resolve), self.until.map(resolve));
        let has_swapped_offsets =
            matches!((self.start, self.until_offset), (Start::Offset(start), Some(end)) if end < start);
        if has_swapped_offsets || since_ms.zip(until_ms).is_some_and(|(since, until)| until < since) {
            return Err(CopyError::EmptyRange);
        }
        Ok(TimeWindow { since_ms, until_ms })
    }

    /// Returns the offsets of each partition that can have records of the range now.
    ///
    /// # Errors
    /// If the topic, the partition or the first offset does not exist.
    pub async fn offsets(
        &self,
        client: &Client,
        topic: &str,
        window: TimeWindow,
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>, CopyError> {
        let committed = isolation == Isolation::ReadCommitted;
        let partitions = client.partitions(topic, self.partition).await?;
        let mut ranges = client.log_ranges(&partitions, committed).await?;
        let mut starts = match self.start {
            Start::Beginning => BTreeMap::new(),
            Start::End => ranges.iter().map(|(of, log)| (of.clone(), log.end)).collect(),
            Start::Time(ms) => client.offsets(&partitions, At::Time(ms), committed).await?,
            Start::Last(count) => client.offsets_of_last(&partitions, count, isolation, usize::MAX).await?,
            Start::Offset(offset) => {
                let mut logs = client.log_ranges(&partitions, false).await?.into_iter();
                if let Some((of, Range { start, end })) =
                    logs.find(|(_, log)| !(log.start..=log.end).contains(&offset))
                {
                    return Err(CopyError::OutsideLog { of, offset, start, end });
                }
                partitions.iter().map(|of| (of.clone(), offset)).collect()
            }
        };
        if let Some(since_ms) = window.since_ms.filter(|ms| *ms > 0) {
            for (of, first) in client.offsets(&partitions, At::Time(since_ms), committed).await? {
                starts.entry(of).and_modify(|start| *start = first.max(*start)).or_insert(first);
            }
        }
        for (of, range) in &mut ranges {
            range.start = starts.get(of).copied().unwrap_or(range.start);
            range.end = range.end.min(self.until_offset.unwrap_or(i64::MAX)).max(range.start);
        }
        Ok(ranges)
    }
}
