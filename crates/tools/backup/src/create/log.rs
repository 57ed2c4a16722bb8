//! Copies one partition into a chain of parts.
//!
//! Invariant: a chain never holds a record without the tombstone or the transaction marker that followed it. Compaction eventually removes
//! tombstones and markers. Compacted batches therefore continue a chain only if none of those can have been removed since the chain started
//! (`CompactionStateAtStart`).

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join;
use klamm_api::backup::{Batches, LogBounds, PAYLOAD_BYTES_MAX, ReadBatches};
use klamm_records::{HEAD_BYTES, Limits, batches, validate};

use super::{BackupRun, chain::gapless_part_chains};
use crate::{
    Error, Result,
    manifest::log_folder,
    part::{Part, blind, hash},
};

/// The number of times that a partition's copy may restart from the log start before the backup fails.
const COPY_RESTARTS_MAX: usize = 5;
/// The value of `until` that makes a read stop at the last stable offset.
const UNTIL_LAST_STABLE_OFFSET: i64 = -1;

/// The state of one partition's copy: the chain of its parts in the archive.
#[derive(Default)]
pub(super) struct PartitionCopyState {
    parts: Vec<Part>,
    /// None if the chain was started by an earlier run.
    origin: Option<CompactionStateAtStart>,
    has_searched_archive: bool,
}

/// The partition's compaction state at the time when this run started the chain.
#[derive(Debug, Clone, Copy)]
struct CompactionStateAtStart {
    compacted: i64,
    leader_epoch: u32,
    /// The time of the chain's first read, on the monotonic clock.
    started_at: Duration,
}

impl CompactionStateAtStart {
    /// Returns whether every tombstone and marker that the chain needs still existed at the time of `read`. They are retained for
    /// `delete.retention.ms` from the start of the compaction that removed the records before them. Half of that time is reserved for the
    /// duration of that compaction.
    fn tombstones_retained(&self, read: &Batches, now: Duration) -> bool {
        let is_unchanged = (self.compacted, self.leader_epoch) == (read.compacted, read.leader_epoch);
        is_unchanged
            || now - self.started_at
                < Duration::from_millis(read.delete_retention_ms.max(0).cast_unsigned() / 2)
    }
}

/// The outcome of extending a partition's chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyOutcome {
    /// Every record that was ever written at these offsets was copied.
    Complete,
    /// Retention or compaction removed some records before they were copied.
    RecordsMissing,
    /// The chain could not be continued safely and was discarded, so the copy must restart from the log start.
    Restart,
}

/// A summary of the batches that one read returned.
#[derive(Debug, PartialEq, Eq)]
struct BatchSummary {
    end: i64,
    last_batch: u64,
    /// True if every offset in the range has a record, so compaction has removed nothing.
    is_dense: bool,
}

/// Validates and summarizes the batches that were read starting at offset `from`. Returns None if there are no batches.
fn summarize_batches(body: &Bytes, from: i64) -> Result<Option<BatchSummary>> {
    let (mut end, mut is_dense, mut last) = (from, true, None);
    for batch in batches(body) {
        let batch = batch.and_then(|batch| validate(batch, &Limits::broker()));
        let batch = batch.map_err(|error| Error::Malformed(error.to_string()))?;
        let header = *batch.header();
        if header.next_offset() <= end {
            return Err(Error::Malformed(format!(
                "the batch at offset {} is out of order",
                header.base_offset
            )));
        }
        is_dense &= header.base_offset <= end && header.record_count - 1 == header.last_offset_delta;
        (end, last) = (header.next_offset(), Some(batch));
    }
    Ok(last.map(|last| BatchSummary { end, last_batch: hash(&last.bytes()[..HEAD_BYTES]), is_dense }))
}

impl PartitionCopyState {
    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Copies the records up to the last stable offset. This runs before the cut.
    pub(super) async fn catch_up(
        &mut self,
        run: &BackupRun<'_>,
        topic: &str,
        offsets: &LogBounds,
    ) -> Result<()> {
        self.drop_stale_parts(offsets);
        if !self.has_searched_archive && self.parts.is_empty() && offsets.start < offsets.stable {
            (self.parts, self.origin) = (find_reusable_chain(run, topic, offsets).await?, None);
            self.has_searched_archive = true;
        }
        for _ in 0..COPY_RESTARTS_MAX {
            if self.extend(run, topic, offsets, UNTIL_LAST_STABLE_OFFSET).await? != CopyOutcome::Restart {
                return Ok(());
            }
        }
        Err(Error::Changed(format!(
            "{topic}[{}] is compacted faster than it is copied: raise its delete.retention.ms",
            offsets.partition.index
        )))
    }

    /// Copies the remaining records up to the cut. If the chain then differs from the log as it was at the cut, returns the reason.
    pub(super) async fn copy_to_cut(
        &mut self,
        run: &BackupRun<'_>,
        topic: &str,
        offsets: &LogBounds,
    ) -> Result<Option<String>> {
        self.drop_stale_parts(offsets);
        let outcome = self.extend(run, topic, offsets, offsets.end).await?;
        let covered = match (self.parts.first(), self.parts.last()) {
            (Some(first), Some(last)) => first.from.max(offsets.start)..last.end,
            _ => offsets.start..offsets.start,
        };
        let is_complete = outcome == CopyOutcome::Complete && covered == (offsets.start..offsets.end);
        Ok((!is_complete).then(|| {
            format!(
                "new records of {topic}[{}] are deleted or compacted before they are copied",
                offsets.partition.index
            )
        }))
    }

    /// Drops the parts that are provisional, or no longer within the log's offsets.
    fn drop_stale_parts(&mut self, offsets: &LogBounds) {
        let kept =
            self.parts.iter().take_while(|part| !part.is_provisional && part.end <= offsets.end).count();
        self.parts.truncate(kept);
        self.parts.retain(|part| part.end > offsets.start);
    }

    /// Appends parts to the chain up to offset `until`. Reads the next part from the broker while it writes the previous one to the
    /// archive.
    async fn extend(
        &mut self,
        run: &BackupRun<'_>,
        topic: &str,
        offsets: &LogBounds,
        until: i64,
    ) -> Result<CopyOutcome> {
        let (folder, clock) = (log_folder(&run.cluster_id, &offsets.partition), &run.cluster.env().clock);
        let target = if until == UNTIL_LAST_STABLE_OFFSET { offsets.stable } else { until };
        let (mut outcome, mut unwritten) = (CopyOutcome::Complete, None);
        loop {
            let (next, started_at) =
                (self.parts.last().map_or(offsets.start, |last| last.end), clock.monotonic());
            let writing = write_pending_part(run, &folder, unwritten.take());
            if next >= target {
                return writing.await.map(|()| outcome);
            }
            let reading = read_batches(run, topic, offsets, next, until, PAYLOAD_BYTES_MAX);
            let ((), (read, body)) = try_join(writing, reading).await?;
            let from = next.max(read.log_start);
            if read.is_deleted || from > next {
                self.parts.clear();
                outcome = CopyOutcome::RecordsMissing;
            }
            let Some(BatchSummary { end, last_batch, is_dense }) = summarize_batches(&body, from)? else {
                return Ok(CopyOutcome::RecordsMissing);
            };
            if self.parts.is_empty() {
                self.origin = Some(CompactionStateAtStart {
                    compacted: read.compacted,
                    leader_epoch: read.leader_epoch,
                    started_at,
                });
            } else if !is_dense
                && self.origin.is_none_or(|origin| !origin.tombstones_retained(&read, clock.monotonic()))
            {
                self.parts.clear();
                return Ok(CopyOutcome::Restart);
            }
            if !is_dense {
                outcome = CopyOutcome::RecordsMissing;
            }
            let parent = self.parts.last().map_or(0, |last| last.checksum);
            let last_batch = blind(run.archive.key(), last_batch);
            let part =
                Part { from, end, parent, last_batch, is_provisional: end > read.stable, ..Part::default() };
            let (part, contents) = part.seal(body, read.aborted, run.archive.key());
            self.parts.push(part);
            unwritten = Some((part, contents));
        }
    }
}

async fn write_pending_part(
    run: &BackupRun<'_>,
    folder: &str,
    unwritten: Option<(Part, Vec<Bytes>)>,
) -> Result<()> {
    if let Some((part, contents)) = unwritten {
        run.archive.put_part(folder, &part, contents).await?;
        run.progress.add(part.bytes);
    }
    Ok(())
}

async fn read_batches(
    run: &BackupRun<'_>,
    topic: &str,
    offsets: &LogBounds,
    offset: i64,
    until: i64,
    bytes_max: usize,
) -> Result<(Batches, Bytes)> {
    let request =
        ReadBatches { partition: offsets.partition.clone(), offset, until, bytes_max: bytes_max as u64 };
    run.cluster.call_leader((topic, offsets.partition.index), &request, Bytes::new()).await
}

/// Returns the longest chain in the archive whose last batch matches the cluster's batch at that offset. The batch differs if the cluster
/// lost its newest records and reused their offsets.
async fn find_reusable_chain(run: &BackupRun<'_>, topic: &str, offsets: &LogBounds) -> Result<Vec<Part>> {
    let stored = run.archive.list_parts(&log_folder(&run.cluster_id, &offsets.partition)).await?;
    for chain in gapless_part_chains(stored, offsets.start, offsets.stable) {
        let Some(&last) = chain.last() else { continue };
        let (_, body) = read_batches(run, topic, offsets, last.end - 1, UNTIL_LAST_STABLE_OFFSET, 1).await?;
        if summarize_batches(&body, last.end - 1)?
            .is_some_and(|found| blind(run.archive.key(), found.last_batch) == last.last_batch)
        {
            return Ok(chain);
        }
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression};

    use super::*;

    /// Scans batches that are given as `(base offset, record count, offset count)`, and returns whether every offset has a record.
    fn is_dense(from: i64, shapes: &[(i64, usize, i32)]) -> bool {
        let mut body = Vec::<u8>::new();
        for &(base, records, offsets) in shapes {
            let mut batch =
                BatchBuilder::new(Compression::default()).base_offset(base).last_offset_delta(offsets - 1);
            (0..records).for_each(|_| batch.push(0, None, Some(b"v"), &[]));
            body.extend_from_slice(&batch.build().unwrap());
        }
        summarize_batches(&Bytes::from(body), from).unwrap().unwrap().is_dense
    }

    #[test]
    fn gaps_and_compacted_batches_are_not_dense() {
        assert!(is_dense(1, &[(0, 2, 2), (2, 1, 1)]));
        assert!(!is_dense(0, &[(1, 1, 1)]));
        assert!(!is_dense(0, &[(0, 2, 2), (3, 1, 1)]));
        assert!(!is_dense(0, &[(0, 1, 2)]));
    }

    #[test]
    fn a_chain_survives_compaction_only_while_tombstones_are_retained() {
        let origin = CompactionStateAtStart { compacted: 10, leader_epoch: 1, started_at: Duration::ZERO };
        let read = |compacted| Batches {
            compacted,
            leader_epoch: 1,
            delete_retention_ms: 4000,
            ..Batches::default()
        };
        assert!(origin.tombstones_retained(&read(10), Duration::from_secs(9)));
        assert!(origin.tombstones_retained(&read(20), Duration::from_secs(1)));
        assert!(!origin.tombstones_retained(&read(20), Duration::from_secs(2)));
    }
}
