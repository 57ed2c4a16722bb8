//! Computes where a partition's log should begin: after the longest prefix of batches that retention may delete.
//!
//! Retention works on batches, not on files, because many partitions share a file. An extent is judged as a whole by
//! its footer. The index is read only at the edge, where a part of an extent may be deleted. The edge is remembered
//! until the log start or the first segment changes.
//!
//! The rules are Kafka's (`UnifiedLog.deleteOldSegments`), applied to batches instead of segments. By size, a batch
//! is deleted while the batches after it still have at least `retention.bytes`. By age, a batch is deleted when its
//! largest timestamp is older than `retention.ms` allows. The first younger batch ends the prefix, even if its
//! timestamp is in the future.
//!
//! The age of a batch without timestamps counts from its append. Segments of an older format do not have that time.
//! There, such a batch is deleted together with an expired batch that follows it, or with its segment.

use klamm_model::Offset;
use klamm_store::{BatchAt, Extent, Keep, SegmentError, SegmentId};

use super::{
    PartitionView, Partitions, ReadError,
    state::{Edge, is_cut},
};

/// Batches in a row: one, or an extent.
#[derive(Debug, Clone, Copy)]
struct Row {
    last_offset: Offset,
    age_from_ms: Option<i64>,
    bytes: u64,
}

/// How far a prefix reaches that the limits let go.
#[derive(Debug)]
struct Prefix {
    keep: Keep,
    /// The bytes behind the rows that were taken; counted down when there is a limit.
    rest_bytes: u64,
    /// Where the log begins after what goes for sure.
    start: Offset,
}

/// What becomes of a row.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Goes,
    /// Goes if something behind it does by its age.
    GoesAlong,
    Stays,
}

impl Prefix {
    fn judge(&self, row: &Row) -> Verdict {
        if self.keep.bytes.is_some_and(|bytes| self.rest_bytes.saturating_sub(row.bytes) >= bytes) {
            return Verdict::Goes;
        }
        match (self.keep.since_ms, row.age_from_ms) {
            (Some(_), None) => Verdict::GoesAlong,
            (Some(since), Some(time)) if time < since => Verdict::Goes,
            _ => Verdict::Stays,
        }
    }

    /// Takes a row in; false when it ends the prefix.
    fn take(&mut self, row: &Row) -> bool {
        let verdict = self.judge(row);
        if verdict == Verdict::Stays {
            return false;
        }
        self.rest_bytes = self.rest_bytes.saturating_sub(row.bytes);
        if verdict == Verdict::Goes {
            self.start = row.last_offset + 1;
        }
        true
    }
}

impl From<&BatchAt> for Row {
    fn from(batch: &BatchAt) -> Self {
        let BatchAt { last_offset, time, bytes, .. } = *batch;
        Self { last_offset, age_from_ms: time.age_from_ms(), bytes: u64::from(bytes) }
    }
}

impl From<&Extent> for Row {
    fn from(extent: &Extent) -> Self {
        let Extent { last_offset, age_from_ms, bytes, .. } = *extent;
        Self { last_offset, age_from_ms, bytes }
    }
}

impl Partitions {
    /// Where the log should begin, at or after where it does. Reads nothing while the first batch stays, but once after a
    /// change of the log's start.
    pub async fn kept_from(&self, view: &PartitionView, keep: &Keep) -> Result<Offset, ReadError> {
        let Some(first) = self.first_batch(view).await? else { return self.past_gap(view).await };
        let (mut prefix, extents, layers, open) = {
            let state = view.state.lock();
            if (state.log_start, state.first_segment()) != (first.log_start, first.segment) {
                return Ok(state.log_start); // it changed meanwhile: another time
            }
            let open = state.open.range(state.open_from(state.log_start)..);
            let rest_bytes = match keep.bytes {
                Some(_) => {
                    let sealed = state.extents.bytes();
                    let open = open.clone().map(|batch| u64::from(batch.bytes)).sum::<u64>();
                    (sealed + open).saturating_sub(first.below_bytes)
                }
                None => 0,
            };
            let prefix = Prefix { keep: *keep, rest_bytes, start: state.log_start };
            if prefix.judge(&Row::from(&first.first)) == Verdict::Stays {
                return Ok(state.log_start);
            }
            (prefix, state.extents.clone(), state.layers.clone(), open.copied().collect::<Vec<_>>())
        };
        for (id, extent) in extents.iter() {
            // Where a part of it is another's, or lies below the log's start, its sums tell too much.
            let whole = extent.base_offset >= first.log_start && !is_cut(&layers, &extent);
            if whole && prefix.judge(&Row::from(&extent)) == Verdict::Goes {
                prefix.take(&Row::from(&extent));
                continue;
            }
            let Some(batches) = self.index_if_there(id, &extent).await? else { return Ok(prefix.start) };
            let inside = batches.iter().filter(|batch| batch.last_offset >= first.log_start);
            for batch in inside {
                if !prefix.take(&Row::from(batch)) {
                    return Ok(prefix.start);
                }
            }
        }
        for batch in &open {
            if !prefix.take(&Row::from(batch)) {
                break;
            }
        }
        Ok(prefix.start)
    }

    /// The log's start; or the end of a fork's first extent, if compaction has left nothing of it from the start on.
    async fn past_gap(&self, view: &PartitionView) -> Result<Offset, ReadError> {
        let (log_start, front) = {
            let state = view.state.lock();
            (state.log_start, state.extents.first().filter(|(_, extent)| state.is_cut(extent)))
        };
        let Some((id, extent)) = front else { return Ok(log_start) };
        let batches = self.index_if_there(id, &extent).await?;
        let is_gap = batches.is_some_and(|batches| batches.iter().all(|batch| batch.last_offset < log_start));
        Ok(if is_gap { extent.last_offset + 1 } else { log_start })
    }

    /// The first batch, with its place as of now; None in an empty partition.
    async fn first_batch(&self, view: &PartitionView) -> Result<Option<Edge>, ReadError> {
        let (log_start, (id, extent)) = {
            let state = view.state.lock();
            let log_start = state.log_start;
            if let Some(edge) = state.known_edge() {
                return Ok(Some(edge));
            }
            let Some(front) = state.extents.first() else {
                let first = state.open.get(state.open_from(log_start));
                let edge = |first: &BatchAt| Edge { log_start, segment: None, first: *first, below_bytes: 0 };
                return Ok(first.map(edge));
            };
            (log_start, front)
        };
        let Some(batches) = self.index_if_there(id, &extent).await? else { return Ok(None) };
        let below = batches.partition_point(|batch| batch.last_offset < log_start);
        let Some(first) = batches.get(below) else { return Ok(None) };
        let below_bytes = batches[..below].iter().map(|batch| u64::from(batch.bytes)).sum();
        let edge = Edge { log_start, segment: Some(id), first: *first, below_bytes };
        view.state.lock().edge = Some(edge);
        Ok(Some(edge))
    }

    /// The batches of an extent; None if its segment was deleted meanwhile (then another round finds what replaced it).
    async fn index_if_there(
        &self,
        id: SegmentId,
        extent: &Extent,
    ) -> Result<Option<Vec<BatchAt>>, ReadError> {
        match self.index(id, extent).await {
            Ok(batches) => Ok(Some(batches)),
            Err(SegmentError::Gone(_)) => Ok(None),
            Err(error) => Err(ReadError::Storage(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows as (time or -1, bytes), one offset each; gives where the log begins.
    fn check(keep: (Option<i64>, Option<u64>), rows: &[(i64, u64)], start: Offset) {
        let rest_bytes = rows.iter().map(|(_, bytes)| bytes).sum();
        let mut prefix = Prefix { keep: Keep { since_ms: keep.0, bytes: keep.1 }, rest_bytes, start: 0 };
        for (last_offset, (time, bytes)) in (0..).zip(rows) {
            let age_from_ms = Some(*time).filter(|time| *time >= 0);
            if !prefix.take(&Row { last_offset, age_from_ms, bytes: *bytes }) {
                break;
            }
        }
        assert_eq!(prefix.start, start, "{keep:?} {rows:?}");
    }

    #[test]
    fn by_age() {
        let since = (Some(100), None);
        check(since, &[(10, 1), (99, 1), (100, 1), (10, 1)], 2);
        check(since, &[(10, 1), (20, 1)], 2);
        check(since, &[(i64::MAX, 1), (10, 1)], 0);
        check(since, &[(-1, 1), (-1, 1), (10, 1), (-1, 1), (200, 1)], 3);
        check(since, &[(-1, 1), (-1, 1)], 0);
        check((None, None), &[(0, 1)], 0);
    }

    #[test]
    fn by_size() {
        check((None, Some(30)), &[(0, 10), (0, 10), (0, 10), (0, 10)], 1);
        check((None, Some(35)), &[(0, 10), (0, 10), (0, 10), (0, 10)], 0);
        check((None, Some(0)), &[(0, 10), (0, 10)], 2);
        check((None, Some(15)), &[(0, 100), (0, 10), (0, 6)], 1);
        check((None, Some(100)), &[(0, 10)], 0);
    }

    #[test]
    fn by_both() {
        // The future does not keep what is too much; behind it age counts again.
        check((Some(100), Some(25)), &[(i64::MAX, 10), (10, 10), (200, 10), (10, 10)], 2);
        check((Some(100), Some(10)), &[(10, 10), (200, 10), (200, 10)], 2);
        check((Some(100), Some(20)), &[(-1, 5), (200, 10), (200, 10)], 1);
    }
}
