//! Finds the last records of a partition. Offsets do not count records: transaction markers, aborted records and what compaction removed have
//! offsets, too. So the partition is read backwards, in growing windows.

use std::{collections::BTreeMap, ops::Range};

use futures_util::future::try_join_all;

use crate::{At, Client, Error, ErrorCode, Isolation, Result, TopicPartition};

/// The first window has so many offsets more than records are wanted, so that a few markers need no second fetch.
const WINDOW_SLACK: i64 = 4;
/// Bounds the offsets that are kept in memory for a partition.
const WINDOW_MAX: i64 = 1 << 18;
/// Partitions that are searched at a time.
const CONCURRENCY: usize = 8;

impl Client {
    /// For each partition, the offset from which a reader with this isolation gets the last `count` records, or all if there are fewer.
    /// It reads these records, about `bytes_max` at a time (see [`Fetcher::limit`](crate::Fetcher::limit)).
    pub async fn offsets_of_last(
        &self,
        partitions: &[TopicPartition],
        count: u64,
        isolation: Isolation,
        bytes_max: usize,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let committed = isolation == Isolation::ReadCommitted;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let begins = self.offsets(partitions, At::Earliest, committed).await?;
        let ends = self.offsets(partitions, At::Latest, committed).await?;
        let mut found = BTreeMap::new();
        for chunk in partitions.chunks(CONCURRENCY) {
            let mut searches = Vec::new();
            for of in chunk {
                let search = Search { client: self, of, isolation, bytes_max };
                searches.push(search.last(begins[of]..ends[of], count));
            }
            let offsets = try_join_all(searches).await?;
            found.extend(chunk.iter().cloned().zip(offsets));
        }
        Ok(found)
    }
}

struct Search<'a> {
    client: &'a Client,
    of: &'a TopicPartition,
    isolation: Isolation,
    bytes_max: usize,
}

impl Search<'_> {
    async fn last(self, mut unread: Range<i64>, mut count: i64) -> Result<i64> {
        if count == 0 {
            return Ok(unread.end);
        }
        let mut window = count.saturating_add(WINDOW_SLACK).min(WINDOW_MAX);
        while unread.end - unread.start > count {
            let from = (unread.end - window).max(unread.start);
            let offsets = match self.visible(from..unread.end).await {
                Err(error @ Error::OutOfRange { .. }) => {
                    // Retention may have moved the partition's start meanwhile.
                    let begins =
                        self.client.offsets(std::slice::from_ref(self.of), At::Earliest, false).await?;
                    unread.start = Some(begins[self.of]).filter(|begin| *begin > from).ok_or(error)?;
                    continue;
                }
                offsets => offsets?,
            };
            if let Ok(index) = usize::try_from(offsets.len() as i64 - count) {
                return Ok(offsets[index]);
            }
            count -= offsets.len() as i64;
            (unread.end, window) = (from, (window * 4).min(WINDOW_MAX));
        }
        Ok(unread.start)
    }

    /// The offsets in the window at which the reader gets a record.
    #[klamm_env::boxed]
    async fn visible(&self, window: Range<i64>) -> Result<Vec<i64>> {
        let (mut next, mut offsets) = (window.start, Vec::new());
        let mut backoff = self.client.backoff();
        while next < window.end {
            let fetched = self.client.read_limited(self.of, next, self.isolation, self.bytes_max).await?;
            offsets.extend(
                fetched.records.iter().map(|record| record.offset).filter(|offset| *offset < window.end),
            );
            if fetched.at_end() {
                break;
            }
            if fetched.next == next {
                let (what, code) =
                    (format!("fetching {} at {next}", self.of), ErrorCode::OFFSET_NOT_AVAILABLE);
                // A broker that throttles responds without records.
                let error = Error::Refused { what: what.clone(), code, message: None };
                self.client.back_off(&mut backoff, &what, error).await?;
            } else {
                (next, backoff) = (fetched.next, self.client.backoff());
            }
        }
        Ok(offsets)
    }
}
