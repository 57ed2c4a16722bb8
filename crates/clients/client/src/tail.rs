//! Finds the last records of a partition. Offsets do not count records, because transaction markers, aborted records and compacted records
//! occupy offsets too. So the partition is read backwards, in growing windows.

use std::{collections::BTreeMap, ops::Range};

use futures_util::future::try_join_all;

use crate::{At, Client, Error, ErrorCode, Isolation, Result, TopicPartition};

/// The number of extra offsets in the first window, so that a few transaction markers do not require a second fetch.
const WINDOW_EXTRA_OFFSETS: i64 = 4;
/// The maximum size of a window, which bounds the number of offsets held in memory for a partition.
const WINDOW_OFFSETS_MAX: i64 = 1 << 18;
/// The number of partitions that are searched concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 8;

impl Client {
    /// Returns, for each partition, the offset from which a consumer with this isolation level gets the last `count` records, or all
    /// records if there are fewer. It fetches these records, about `bytes_max` at a time (see [`Fetcher::limit`](crate::Fetcher::limit)).
    pub async fn offsets_of_last(
        &self,
        partitions: &[TopicPartition],
        count: u64,
        isolation: Isolation,
        bytes_max: usize,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let committed = isolation == Isolation::ReadCommitted;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let starts = self.offsets(partitions, At::Earliest, committed).await?;
        let ends = self.offsets(partitions, At::Latest, committed).await?;
        let mut found = BTreeMap::new();
        for chunk in partitions.chunks(CONCURRENT_PARTITIONS_MAX) {
            let mut searches = Vec::new();
            for tp in chunk {
                let search = TailSearch { client: self, tp, isolation, bytes_max };
                searches.push(search.find_start_offset(starts[tp]..ends[tp], count));
            }
            let offsets = try_join_all(searches).await?;
            found.extend(chunk.iter().cloned().zip(offsets));
        }
        Ok(found)
    }
}

struct TailSearch<'a> {
    client: &'a Client,
    tp: &'a TopicPartition,
    isolation: Isolation,
    bytes_max: usize,
}

impl TailSearch<'_> {
    async fn find_start_offset(self, mut unread: Range<i64>, mut count: i64) -> Result<i64> {
        if count == 0 {
            return Ok(unread.end);
        }
        let mut window = count.saturating_add(WINDOW_EXTRA_OFFSETS).min(WINDOW_OFFSETS_MAX);
        while unread.end - unread.start > count {
            let from = (unread.end - window).max(unread.start);
            let offsets = match self.visible_offsets(from..unread.end).await {
                Err(error @ Error::OutOfRange { .. }) => {
                    // Retention may have moved the partition's start meanwhile.
                    let starts =
                        self.client.offsets(std::slice::from_ref(self.tp), At::Earliest, false).await?;
                    unread.start = Some(starts[self.tp]).filter(|start| *start > from).ok_or(error)?;
                    continue;
                }
                offsets => offsets?,
            };
            if let Ok(index) = usize::try_from(offsets.len() as i64 - count) {
                return Ok(offsets[index]);
            }
            count -= offsets.len() as i64;
            (unread.end, window) = (from, (window * 4).min(WINDOW_OFFSETS_MAX));
        }
        Ok(unread.start)
    }

    /// Returns the offsets in `window` that have a record which is visible at this isolation level.
    #[klamm_env::boxed]
    async fn visible_offsets(&self, window: Range<i64>) -> Result<Vec<i64>> {
        let (mut next, mut offsets) = (window.start, Vec::new());
        let mut backoff = self.client.backoff();
        while next < window.end {
            let fetched = self.client.read_limited(self.tp, next, self.isolation, self.bytes_max).await?;
            offsets.extend(
                fetched.records.iter().map(|record| record.offset).filter(|offset| *offset < window.end),
            );
            if fetched.at_end() {
                break;
            }
            if fetched.next == next {
                let (what, code) =
                    (format!("fetching {} at {next}", self.tp), ErrorCode::OFFSET_NOT_AVAILABLE);
                // No progress: a broker that throttles the client responds without records.
                let error = Error::Refused { what: what.clone(), code, message: None };
                self.client.sleep_before_retry(&mut backoff, &what, error).await?;
            } else {
                (next, backoff) = (fetched.next, self.client.backoff());
            }
        }
        Ok(offsets)
    }
}
