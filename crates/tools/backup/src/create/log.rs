//! Copies one partition into a chain of parts.
//!
//! Invariant: a chain never has a record without the tombstone or the marker that came after it. Compaction removes those in the
//! end, so batches that lack records continue a chain only if none can have gone since the chain began ([`Origin`]).

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join;
use klamm_backup_api::{Batches, LogEnd, PAYLOAD_BYTES_MAX, ReadBatches};
use klamm_records::{HEAD_BYTES, Limits, batches, validate};

use super::{Run, chain::chains};
use crate::{
    Error, Result,
    manifest::log_folder,
    part::{Part, blind, hash},
};

/// How often a partition is copied from its start again before the backup fails.
const RESTARTS_MAX: usize = 5;
/// Has a read end at the last stable offset.
const STABLE: i64 = -1;

/// What the archive has of a partition.
#[derive(Default)]
pub(super) struct LogCopy {
    parts: Vec<Part>,
    /// None if the chain began in an earlier run.
    origin: Option<Origin>,
    has_searched: bool,
}

/// The partition when this run began its chain.
#[derive(Debug, Clone, Copy)]
struct Origin {
    compacted: i64,
    leader_epoch: u32,
    /// By the monotonic clock.
    at: Duration,
}

impl Origin {
    /// Whether every tombstone and marker that the chain needs was still there for this read. They stay for
    /// `delete.retention.ms` from the beginning of the compaction that removed the records before them; half of it is left for
    /// that compaction.
    fn covers(&self, read: &Batches, now: Duration) -> bool {
        let is_unchanged = (self.compacted, self.leader_epoch) == (read.compacted, read.leader_epoch);
        is_unchanged
            || now - self.at < Duration::from_millis(read.delete_retention_ms.max(0).cast_unsigned() / 2)
    }
}

/// How a copy went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copied {
    /// It got every record that was ever written at these offsets.
    Whole,
    /// Records were deleted or compacted before it got them.
    Thinned,
    /// The chain could not go on, and was given up.
    Restart,
}

/// What some batches are.
#[derive(Debug, PartialEq, Eq)]
struct Scan {
    end: i64,
    last_batch: u64,
    /// Whether each offset has its record.
    is_dense: bool,
}

/// Checks the batches that were read from an offset on. None if there are none.
fn scan(body: &Bytes, from: i64) -> Result<Option<Scan>> {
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
    Ok(last.map(|last| Scan { end, last_batch: hash(&last.bytes()[..HEAD_BYTES]), is_dense }))
}

impl LogCopy {
    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Copies the records that are decided, before a cut.
    pub(super) async fn catch_up(&mut self, run: &Run<'_>, topic: &str, offsets: &LogEnd) -> Result<()> {
        self.trim(offsets);
        if !self.has_searched && self.parts.is_empty() && offsets.start < offsets.stable {
            (self.parts, self.origin) = (stored_chain(run, topic, offsets).await?, None);
            self.has_searched = true;
        }
        for _ in 0..RESTARTS_MAX {
            if self.extend(run, topic, offsets, STABLE).await? != Copied::Restart {
                return Ok(());
            }
        }
        Err(Error::Changed(format!(
            "{topic}[{}] is compacted faster than it is copied: raise its delete.retention.ms",
            offsets.partition.index
        )))
    }

    /// Copies the rest up to a cut. If the chain is not the log as it was at the cut, it says why.
    pub(super) async fn reach(
        &mut self,
        run: &Run<'_>,
        topic: &str,
        offsets: &LogEnd,
    ) -> Result<Option<String>> {
        self.trim(offsets);
        let copied = self.extend(run, topic, offsets, offsets.end).await?;
        let covered = match (self.parts.first(), self.parts.last()) {
            (Some(first), Some(last)) => first.from.max(offsets.start)..last.end,
            _ => offsets.start..offsets.start,
        };
        let is_whole = copied == Copied::Whole && covered == (offsets.start..offsets.end);
        Ok((!is_whole).then(|| {
            format!(
                "new records of {topic}[{}] are deleted or compacted before they are copied",
                offsets.partition.index
            )
        }))
    }

    /// Forgets the parts that do not belong to the log as it is now.
    fn trim(&mut self, offsets: &LogEnd) {
        let kept =
            self.parts.iter().take_while(|part| !part.is_provisional && part.end <= offsets.end).count();
        self.parts.truncate(kept);
        self.parts.retain(|part| part.end > offsets.start);
    }

    /// Adds parts up to `until`. It reads the next one while it writes the last.
    async fn extend(&mut self, run: &Run<'_>, topic: &str, offsets: &LogEnd, until: i64) -> Result<Copied> {
        let (folder, clock) = (log_folder(&run.cluster_id, &offsets.partition), &run.cluster.env().clock);
        let target = if until == STABLE { offsets.stable } else { until };
        let (mut copied, mut unwritten) = (Copied::Whole, None);
        loop {
            let (next, began) = (self.parts.last().map_or(offsets.start, |last| last.end), clock.monotonic());
            let writing = write(run, &folder, unwritten.take());
            if next >= target {
                return writing.await.map(|()| copied);
            }
            let reading = read(run, topic, offsets, next, until, PAYLOAD_BYTES_MAX);
            let ((), (read, body)) = try_join(writing, reading).await?;
            let from = next.max(read.log_start);
            if read.is_deleted || from > next {
                self.parts.clear();
                copied = Copied::Thinned;
            }
            let Some(Scan { end, last_batch, is_dense }) = scan(&body, from)? else {
                return Ok(Copied::Thinned);
            };
            if self.parts.is_empty() {
                self.origin =
                    Some(Origin { compacted: read.compacted, leader_epoch: read.leader_epoch, at: began });
            } else if !is_dense && self.origin.is_none_or(|origin| !origin.covers(&read, clock.monotonic())) {
                self.parts.clear();
                return Ok(Copied::Restart);
            }
            if !is_dense {
                copied = Copied::Thinned;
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

async fn write(run: &Run<'_>, folder: &str, unwritten: Option<(Part, Vec<Bytes>)>) -> Result<()> {
    if let Some((part, contents)) = unwritten {
        run.archive.put_part(folder, &part, contents).await?;
        run.progress.add(part.bytes);
    }
    Ok(())
}

async fn read(
    run: &Run<'_>,
    topic: &str,
    offsets: &LogEnd,
    offset: i64,
    until: i64,
    bytes_max: usize,
) -> Result<(Batches, Bytes)> {
    let request =
        ReadBatches { partition: offsets.partition.clone(), offset, until, bytes_max: bytes_max as u64 };
    run.cluster.ask_leader((topic, offsets.partition.index), &request, Bytes::new()).await
}

/// The longest chain in the archive whose last batch the cluster still has. A cluster that lost its newest records, and wrote
/// others at their offsets, has another one there.
async fn stored_chain(run: &Run<'_>, topic: &str, offsets: &LogEnd) -> Result<Vec<Part>> {
    let stored = run.archive.parts(&log_folder(&run.cluster_id, &offsets.partition)).await?;
    for chain in chains(stored, offsets.start, offsets.stable) {
        let Some(&last) = chain.last() else { continue };
        let (_, body) = read(run, topic, offsets, last.end - 1, STABLE, 1).await?;
        if scan(&body, last.end - 1)?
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

    /// Batches as their first offset, their records and their offsets.
    fn is_dense(from: i64, shapes: &[(i64, usize, i32)]) -> bool {
        let mut body = Vec::<u8>::new();
        for &(base, records, offsets) in shapes {
            let mut batch =
                BatchBuilder::new(Compression::default()).base_offset(base).last_offset_delta(offsets - 1);
            (0..records).for_each(|_| batch.push(0, None, Some(b"v"), &[]));
            body.extend_from_slice(&batch.build().unwrap());
        }
        scan(&Bytes::from(body), from).unwrap().unwrap().is_dense
    }

    #[test]
    fn gaps_and_thinned_batches_are_not_dense() {
        assert!(is_dense(1, &[(0, 2, 2), (2, 1, 1)]));
        assert!(!is_dense(0, &[(1, 1, 1)]));
        assert!(!is_dense(0, &[(0, 2, 2), (3, 1, 1)]));
        assert!(!is_dense(0, &[(0, 1, 2)]));
    }

    #[test]
    fn a_chain_outlasts_compaction_only_while_tombstones_stay() {
        let origin = Origin { compacted: 10, leader_epoch: 1, at: Duration::ZERO };
        let read = |compacted| Batches {
            compacted,
            leader_epoch: 1,
            delete_retention_ms: 4000,
            ..Batches::default()
        };
        assert!(origin.covers(&read(10), Duration::from_secs(9)));
        assert!(origin.covers(&read(20), Duration::from_secs(1)));
        assert!(!origin.covers(&read(20), Duration::from_secs(2)));
    }
}
