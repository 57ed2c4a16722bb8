//! Reads fixed ranges of offsets, one record at a time and in bounded memory.

use std::{collections::BTreeMap, time::Duration, vec};

use klamm_client::{At, Client, Error, Fetched, Fetcher, Isolation, Record, TopicPartition};

use crate::{CopyError, Job};

const RESPONSE_BYTES_MAX: i32 = 8 << 20;
const DECODED_BYTES_MAX: usize = 32 << 20;
/// This exceeds the longest throttle time of a quota.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(120);

/// The next thing that a reader has found.
pub(crate) enum ReadEvent {
    Record(i32, Record),
    /// The partition has no further record before this offset.
    Reached(i32, i64),
    /// The partition's records before this offset were deleted before they were read.
    Deleted(i32, i64),
}

pub(crate) struct Reader {
    client: Client,
    topic: String,
    fetcher: Fetcher,
    /// The partitions that are still fetched, each with its next offset and its end.
    unfetched: BTreeMap<i32, (i64, i64)>,
    fetched: Vec<(i32, vec::IntoIter<Record>, i64)>,
    deleted: Option<(i32, i64)>,
    progressed_at: Duration,
}

impl Reader {
    pub(crate) fn new(job: &Job, unread: &BTreeMap<i32, (i64, i64)>) -> Self {
        let mut unfetched = unread.clone();
        unfetched.retain(|_, (next, end)| next < end);
        let positions = unfetched
            .iter()
            .map(|(partition, (next, _))| (TopicPartition::new(&job.topic, *partition), *next));
        let fetcher = Fetcher::new(job.source.apart(), Isolation::ReadCommitted, positions.collect());
        let mut fetcher = fetcher.only(job.filter.clone()).in_responses_of(RESPONSE_BYTES_MAX);
        fetcher.limit_memory(DECODED_BYTES_MAX);
        let (client, topic) = (job.source.clone(), job.topic.clone());
        let progressed_at = client.env().clock.monotonic();
        Self { client, topic, fetcher, unfetched, fetched: Vec::new(), deleted: None, progressed_at }
    }

    /// Returns whether all ranges have been fetched.
    pub(crate) fn is_done(&self) -> bool {
        self.unfetched.is_empty()
    }

    /// Returns the next event, or None if [`Self::fetch`] is needed.
    pub(crate) fn next_event(&mut self) -> Option<ReadEvent> {
        if let Some((partition, start)) = self.deleted.take() {
            return Some(ReadEvent::Deleted(partition, start));
        }
        let (partition, records, _) = self.fetched.last_mut()?;
        match records.next() {
            Some(record) => Some(ReadEvent::Record(*partition, record)),
            None => self.fetched.pop().map(|(partition, _, next)| ReadEvent::Reached(partition, next)),
        }
    }

    /// Waits for a response, and requests the next one.
    pub(crate) async fn fetch(&mut self) -> Result<(), CopyError> {
        match self.fetcher.poll().await {
            Ok(all) => {
                for Fetched { of, mut records, next, .. } in all {
                    if let Some(next) = self.advance(&of, next) {
                        records.truncate(records.partition_point(|record| record.offset < next));
                        self.fetched.push((of.partition, records.into_iter(), next));
                    }
                }
            }
            Err(Error::OutOfRange { of, offset }) => {
                let start = self.client.offsets([&of], At::Earliest, false).await?[&of];
                if start <= offset {
                    return Err(CopyError::Recreated(of.topic));
                }
                self.fetcher.seek(&of, start);
                self.deleted = self.advance(&of, start).map(|next| (of.partition, next));
            }
            Err(error) => return Err(error.into()),
        }
        let is_stalled = self.client.env().clock.monotonic() > self.progressed_at + STALLED_AFTER;
        match self.unfetched.keys().next() {
            Some(partition) if is_stalled => {
                Err(CopyError::Stalled(TopicPartition::new(&self.topic, *partition)))
            }
            _ => Ok(self.fetcher.prefetch().await?),
        }
    }

    /// Moves a partition's position, at most to its end. Returns the new position, unless it is the old one.
    fn advance(&mut self, of: &TopicPartition, to: i64) -> Option<i64> {
        let (next, end) = self.unfetched.get_mut(&of.partition).filter(|(next, _)| *next < to)?;
        let to = to.min(*end);
        (*next, self.progressed_at) = (to, self.client.env().clock.monotonic());
        if to == *end {
            self.unfetched.remove(&of.partition);
            self.fetcher.pause([of]);
        }
        Some(to)
    }
}
