//! Computes a partition's new log start offset: the end of the longest prefix of batches that retention may delete.
//!
//! Retention works on batches, not on files, because many partitions share a file. An extent is evaluated as a whole from its footer. The
//! index is read only at the edge, where a part of an extent may be deleted. The first live batch is cached until the log start offset or
//! the first segment changes.
//!
//! The rules are Kafka's (`UnifiedLog.deleteOldSegments`), applied to batches instead of segments. By size, a batch is deleted while the
//! batches after it still have at least `retention.bytes`. By age, a batch is deleted when its largest timestamp is older than
//! `retention.ms` allows. The first younger batch ends the prefix, even if its timestamp is in the future.
//!
//! The age of a batch without timestamps counts from its append. Segments of an older format do not have that time. There, such a batch is
//! deleted together with an expired batch that follows it, or with its segment.

use klamm_model::Offset;
use klamm_store::{BatchAt, Extent, Keep, KeepOf, SegmentId, StorageError};

use super::{
    PartitionView, Partitions, ReadError,
    state::{FirstBatch, ends_at_layer_boundary},
};

/// Consecutive batches that retention evaluates as a unit: a single batch, or a whole extent.
#[derive(Debug, Clone, Copy)]
struct BatchRun {
    last_offset: Offset,
    age_from_ms: Option<i64>,
    bytes: u64,
}

/// The prefix of a log that retention may delete, built up one run of batches at a time.
#[derive(Debug)]
struct DeletablePrefix {
    keep: Keep,
    /// The bytes of the log after the runs that were added so far. It is tracked only if there is a size limit.
    remaining_bytes: u64,
    /// The new log start offset: the end of the batches that are certain to be deleted.
    start: Offset,
}

/// Retention's decision for a run of batches.
#[derive(Debug, PartialEq, Eq)]
enum RetentionDecision {
    Delete,
    /// The run has no timestamp, and is deleted only if a later run is.
    DeleteWithSuccessor,
    Retain,
}

impl DeletablePrefix {
    fn evaluate(&self, run: &BatchRun) -> RetentionDecision {
        if self.keep.bytes.is_some_and(|bytes| self.remaining_bytes.saturating_sub(run.bytes) >= bytes) {
            return RetentionDecision::Delete;
        }
        match (self.keep.since_ms, run.age_from_ms) {
            (Some(_), None) => RetentionDecision::DeleteWithSuccessor,
            (Some(since), Some(time)) if time < since => RetentionDecision::Delete,
            _ => RetentionDecision::Retain,
        }
    }

    /// Adds the next run to the prefix. Returns false, and adds nothing, if the run must be retained.
    fn try_extend(&mut self, run: &BatchRun) -> bool {
        let decision = self.evaluate(run);
        if decision == RetentionDecision::Retain {
            return false;
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(run.bytes);
        if decision == RetentionDecision::Delete {
            self.start = run.last_offset + 1;
        }
        true
    }
}

impl From<&BatchAt> for BatchRun {
    fn from(batch: &BatchAt) -> Self {
        let BatchAt { last_offset, time, bytes, .. } = *batch;
        Self { last_offset, age_from_ms: time.age_from_ms(), bytes: u64::from(bytes) }
    }
}

impl From<&Extent> for BatchRun {
    fn from(extent: &Extent) -> Self {
        let Extent { last_offset, age_from_ms, bytes, .. } = *extent;
        Self { last_offset, age_from_ms, bytes }
    }
}

impl Partitions {
    /// Returns the live extents in a segment that retention by `keep` would not delete completely. It reads no index.
    pub(crate) fn retained_extents(&self, segment: SegmentId, keep: &KeepOf<'_>) -> Vec<Extent> {
        let views: Vec<_> = self.views.read().values().cloned().collect();
        let mut retained = Vec::new();
        for view in views {
            let Some(keep) = keep(view.id) else { continue };
            let state = view.state.lock();
            for (_, extent) in
                state.extents.iter_from_slot(segment.first).take_while(|(id, _)| *id == segment)
            {
                let remaining_bytes = state.extents.bytes() - state.extents.bytes_before(extent.base_offset);
                let prefix = DeletablePrefix { keep, remaining_bytes, start: extent.base_offset };
                if prefix.evaluate(&BatchRun::from(&extent)) != RetentionDecision::Delete {
                    retained.push(extent);
                }
            }
        }
        // A fork and its source list the same extent. The largest part of it counts.
        retained.sort_unstable_by_key(|extent| (extent.partition, std::cmp::Reverse(extent.bytes)));
        retained.dedup_by_key(|extent| extent.partition);
        retained
    }

    /// Returns the log start offset that retention by `keep` leads to, which is never below the current one. While the first batch is
    /// retained, it reads the store only once after each change of the log start offset.
    pub async fn retention_start_offset(
        &self,
        view: &PartitionView,
        keep: &Keep,
    ) -> Result<Offset, ReadError> {
        let Some(first) = self.first_batch(view).await? else {
            return self.log_start_after_compacted_gap(view).await;
        };
        let (mut prefix, extents, layers, open) = {
            let state = view.state.lock();
            if (state.log_start, state.first_segment()) != (first.log_start, first.segment) {
                return Ok(state.log_start); // The log has changed. The next check retries.
            }
            let open = state.open.range(state.unsealed_index_at(state.log_start)..);
            let remaining_bytes = match keep.bytes {
                Some(_) => {
                    let sealed = state.extents.bytes();
                    let open = open.clone().map(|batch| u64::from(batch.bytes)).sum::<u64>();
                    (sealed + open).saturating_sub(first.below_bytes)
                }
                None => 0,
            };
            let prefix = DeletablePrefix { keep: *keep, remaining_bytes, start: state.log_start };
            if prefix.evaluate(&BatchRun::from(&first.first)) == RetentionDecision::Retain {
                return Ok(state.log_start);
            }
            (prefix, state.extents.clone(), state.layers.clone(), open.copied().collect::<Vec<_>>())
        };
        for (id, extent) in extents.iter() {
            // An extent's totals overstate its live data if a part of it belongs to another partition or lies below the log start.
            let is_fully_live =
                extent.base_offset >= first.log_start && !ends_at_layer_boundary(&layers, &extent);
            if is_fully_live && prefix.evaluate(&BatchRun::from(&extent)) == RetentionDecision::Delete {
                prefix.try_extend(&BatchRun::from(&extent));
                continue;
            }
            let Some(batches) = self.read_index_if_exists(id, &extent).await? else {
                return Ok(prefix.start);
            };
            let inside = batches.iter().filter(|batch| batch.last_offset >= first.log_start);
            for batch in inside {
                if !prefix.try_extend(&BatchRun::from(batch)) {
                    return Ok(prefix.start);
                }
            }
        }
        for batch in &open {
            if !prefix.try_extend(&BatchRun::from(batch)) {
                break;
            }
        }
        Ok(prefix.start)
    }

    /// Returns the log start offset, or the end of a fork's first extent if compaction has left no live batch in that extent.
    async fn log_start_after_compacted_gap(&self, view: &PartitionView) -> Result<Offset, ReadError> {
        let (log_start, front) = {
            let state = view.state.lock();
            (
                state.log_start,
                state.extents.first().filter(|(_, extent)| state.ends_at_layer_boundary(extent)),
            )
        };
        let Some((id, extent)) = front else { return Ok(log_start) };
        let batches = self.read_index_if_exists(id, &extent).await?;
        let is_gap = batches.is_some_and(|batches| batches.iter().all(|batch| batch.last_offset < log_start));
        Ok(if is_gap { extent.last_offset + 1 } else { log_start })
    }

    /// Returns the first live batch with its current location, or None if the partition is empty.
    async fn first_batch(&self, view: &PartitionView) -> Result<Option<FirstBatch>, ReadError> {
        let (log_start, (id, extent)) = {
            let state = view.state.lock();
            let log_start = state.log_start;
            if let Some(first_batch) = state.cached_first_batch() {
                return Ok(Some(first_batch));
            }
            let Some(front) = state.extents.first() else {
                let first = state.open.get(state.unsealed_index_at(log_start));
                let first_batch =
                    |first: &BatchAt| FirstBatch { log_start, segment: None, first: *first, below_bytes: 0 };
                return Ok(first.map(first_batch));
            };
            (log_start, front)
        };
        let Some(batches) = self.read_index_if_exists(id, &extent).await? else { return Ok(None) };
        let below = batches.partition_point(|batch| batch.last_offset < log_start);
        let Some(first) = batches.get(below) else { return Ok(None) };
        let below_bytes = batches[..below].iter().map(|batch| u64::from(batch.bytes)).sum();
        let first_batch = FirstBatch { log_start, segment: Some(id), first: *first, below_bytes };
        view.state.lock().first_batch = Some(first_batch);
        Ok(Some(first_batch))
    }

    /// Reads an extent's batch positions. Returns None if the segment was deleted meanwhile; the next check then finds its replacement.
    async fn read_index_if_exists(
        &self,
        id: SegmentId,
        extent: &Extent,
    ) -> Result<Option<Vec<BatchAt>>, ReadError> {
        match self.read_index(id, extent).await {
            Ok(batches) => Ok(Some(batches)),
            Err(StorageError::Absent(_)) => Ok(None),
            Err(error) => Err(ReadError::Storage(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the new log start offset for runs of one offset each, given as (time or -1, bytes).
    fn check(keep: (Option<i64>, Option<u64>), runs: &[(i64, u64)], start: Offset) {
        let remaining_bytes = runs.iter().map(|(_, bytes)| bytes).sum();
        let mut prefix =
            DeletablePrefix { keep: Keep { since_ms: keep.0, bytes: keep.1 }, remaining_bytes, start: 0 };
        for (last_offset, (time, bytes)) in (0..).zip(runs) {
            let age_from_ms = Some(*time).filter(|time| *time >= 0);
            if !prefix.try_extend(&BatchRun { last_offset, age_from_ms, bytes: *bytes }) {
                break;
            }
        }
        assert_eq!(prefix.start, start, "{keep:?} {runs:?}");
    }

    #[test]
    fn deletes_by_age() {
        let since = (Some(100), None);
        check(since, &[(10, 1), (99, 1), (100, 1), (10, 1)], 2);
        check(since, &[(10, 1), (20, 1)], 2);
        check(since, &[(i64::MAX, 1), (10, 1)], 0);
        check(since, &[(-1, 1), (-1, 1), (10, 1), (-1, 1), (200, 1)], 3);
        check(since, &[(-1, 1), (-1, 1)], 0);
        check((None, None), &[(0, 1)], 0);
    }

    #[test]
    fn deletes_by_size() {
        check((None, Some(30)), &[(0, 10), (0, 10), (0, 10), (0, 10)], 1);
        check((None, Some(35)), &[(0, 10), (0, 10), (0, 10), (0, 10)], 0);
        check((None, Some(0)), &[(0, 10), (0, 10)], 2);
        check((None, Some(15)), &[(0, 100), (0, 10), (0, 6)], 1);
        check((None, Some(100)), &[(0, 10)], 0);
    }

    #[test]
    fn deletes_by_age_and_size() {
        // A future timestamp does not protect a batch from the size limit, and the batches after it expire by age again.
        check((Some(100), Some(25)), &[(i64::MAX, 10), (10, 10), (200, 10), (10, 10)], 2);
        check((Some(100), Some(10)), &[(10, 10), (200, 10), (200, 10)], 2);
        check((Some(100), Some(20)), &[(-1, 5), (200, 10), (200, 10)], 1);
    }
}
