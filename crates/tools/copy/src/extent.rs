//! Finds the offsets that a run reads: those of its range, without those that earlier runs have covered.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{Isolation, TopicPartition};

use crate::{
    CopyError, Destination, Job, RecordRange, Start, TimeWindow, checkpoint::Checkpoint,
    target::tombstone_retention_ms,
};

fn has_fixed_start(job: &Job) -> bool {
    job.range.since.is_none() && matches!(job.range.start, Start::Beginning | Start::Offset(_))
}

/// Returns warnings about what neither the earlier runs nor this one will copy.
pub(crate) async fn gaps(job: &Job, fresh: &Checkpoint, old: &Checkpoint) -> Vec<String> {
    let gap =
        |(partition, (next, _)): (&i32, &(i64, i64))| Some((next - old.unread.get(partition)?.1).max(0));
    let skipped: i64 = fresh.unread.iter().filter_map(gap).sum();
    let is_skipped = skipped > 0 && old.offsets_left() == 0 && !has_fixed_start(job);
    let tombstones_ms = tombstone_retention_ms(&job.source, &job.topic).await;
    let may_miss_tombstones = tombstones_ms.is_some_and(|ms| fresh.started_ms - old.started_ms > ms);
    let warnings = [
        is_skipped.then(|| format!("the range begins {skipped} offsets behind the end of the last run, and leaves those out")),
        may_miss_tombstones.then(|| {
            format!("the last run is older than the delete.retention.ms of {}, so the target may keep keys that were deleted since", job.topic)
        }),
    ];
    warnings.into_iter().flatten().collect()
}

/// Returns the checkpoint with which a run begins. An unfinished run of the same job keeps its end. Otherwise `fresh` has the new ends, and
/// the run leaves out what earlier ones have written.
pub(crate) fn resume(job: &Job, mut fresh: Checkpoint, old: Checkpoint) -> Checkpoint {
    let is_same_job = old.selection == fresh.selection && (old.repeats || !job.repeats);
    // The new records of a replayed topic include the replay's own.
    if is_same_job && (old.offsets_left() > 0 || job.is_replay() && !job.repeats) {
        return old;
    } else if job.repeats {
        return Checkpoint { returned: old.returned, ..fresh };
    }
    let is_redrive = matches!(job.destination, Destination::Origin { .. });
    for (partition, (next, end)) in &mut fresh.unread {
        let old_end = old.unread.get(partition).map(|(_, end)| *end);
        let deferred = old.deferred.get(partition).copied();
        fresh.passed.1.extend(deferred.and(old_end).map(|end| (*partition, end)));
        let written = match deferred.or(old_end) {
            _ if is_redrive => old.returned.get(partition).and_then(|returned| returned.end_of(*next)),
            written if has_fixed_start(job) => written,
            written => written.map(|written| written.max(*next)),
        };
        *next = written.unwrap_or(*next);
        *end = (*end).max(*next);
    }
    if let Some(until_ms) = old.window.until_ms.filter(|_| !is_redrive) {
        // A clock may have been set back.
        (fresh.passed.0, fresh.window.until_ms) = (until_ms, fresh.window.until_ms.max(Some(until_ms)));
    }
    Checkpoint { records: old.records, returned: old.returned, ..fresh }
}

/// The offsets that a job's range has now.
pub(crate) struct Extent {
    /// For each partition, the first offset and the end.
    pub(crate) offsets: BTreeMap<i32, (i64, i64)>,
    /// The error for a first offset that was deleted. Only a job that has passed it can go on.
    pub(crate) deleted_start: Option<CopyError>,
    /// The warning about a transaction that hides later records.
    pub(crate) warning: Option<String>,
}

impl Extent {
    pub(crate) async fn find(job: &Job, window: TimeWindow) -> Result<Self, CopyError> {
        let (client, topic) = (&job.source, &job.topic);
        let logs = client.log_ranges(&client.partitions(topic, job.range.partition).await?, false).await?;
        let (found, deleted_start) =
            match job.range.offsets(client, topic, window, Isolation::ReadCommitted).await {
                Err(error @ CopyError::OutsideLog { offset, start, .. }) if offset < start => {
                    let range = RecordRange { start: Start::Beginning, ..job.range };
                    (range.offsets(client, topic, window, Isolation::ReadCommitted).await?, Some(error))
                }
                found => (found?, None),
            };
        let limit = job.range.until_offset.unwrap_or(i64::MAX);
        let held =
            found.iter().find(|(of, range)| logs.get(*of).is_some_and(|log| range.end < log.end.min(limit)));
        let warning = held.map(|(of, range)| {
            format!(
                "a transaction is open in {of}, so this run ends at offset {}; a later run continues there",
                range.end
            )
        });
        let offsets = found.iter().map(|(of, range)| (of.partition, (range.start, range.end))).collect();
        Ok(Self { offsets, deleted_start, warning })
    }

    /// Keeps only the offsets from the first to the last of the letters in each partition.
    pub(crate) fn narrow(&mut self, topic: &str, letters: &BTreeSet<(i32, i64)>) -> Result<(), CopyError> {
        let mut chosen = BTreeMap::new();
        for &(partition, offset) in letters {
            let (start, end) = self.offsets.get(&partition).copied().unwrap_or_default();
            if !(start..end).contains(&offset) {
                return Err(CopyError::OutsideLog {
                    of: TopicPartition::new(topic, partition),
                    offset,
                    start,
                    end,
                });
            }
            chosen.entry(partition).or_insert((offset, offset)).1 = offset + 1;
        }
        (self.offsets, self.warning) = (chosen, None);
        Ok(())
    }
}
