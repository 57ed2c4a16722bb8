//! Finds the offsets that a run reads: those of its range, without those that earlier runs have covered.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_client::{At, Client, Isolation, TopicPartition};

use crate::{
    CopyError, Destination, Job, RecordRange, Start, TimeWindow, checkpoint::Checkpoint,
    reader::STALLED_AFTER,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn has_fixed_start(job: &Job) -> bool {
    job.range.since.is_none() && matches!(job.range.start, Start::Beginning | Start::Offset(_))
}

/// Returns a warning if the range begins behind the end of the last run.
pub(crate) fn gap_warning(job: &Job, fresh: &Checkpoint, old: &Checkpoint) -> Option<String> {
    let gap =
        |(partition, (next, _)): (&i32, &(i64, i64))| Some((next - old.unread.get(partition)?.1).max(0));
    let skipped: i64 = fresh.unread.iter().filter_map(gap).sum();
    (skipped > 0 && old.offsets_left() == 0 && !has_fixed_start(job)).then(|| {
        format!("the range begins {skipped} offsets behind the end of the last run, and leaves those out")
    })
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

/// Waits until the transactions that are open now have ended.
async fn wait_until_stable(client: &Client, partitions: &[TopicPartition]) -> Result<(), CopyError> {
    let (ends, clock) = (client.offsets(partitions, At::Latest, false).await?, &client.env().clock);
    let deadline = clock.monotonic() + STALLED_AFTER;
    loop {
        let stable = client.offsets(partitions, At::Latest, true).await?;
        match stable.into_iter().find(|(of, stable)| ends.get(of).is_some_and(|end| stable < end)) {
            None => return Ok(()),
            Some((of, _)) if clock.monotonic() > deadline => return Err(CopyError::Stalled(of)),
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// The offsets that a job's range has now.
pub(crate) struct Extent {
    /// For each partition, the first offset and the end.
    pub(crate) offsets: BTreeMap<i32, (i64, i64)>,
    /// The error for a first offset that was deleted. Only a job that has passed it can go on.
    pub(crate) deleted_start: Option<CopyError>,
    /// The warning about a transaction that the run must wait for.
    pub(crate) warning: Option<String>,
}

impl Extent {
    pub(crate) async fn find(job: &Job, window: TimeWindow) -> Result<Self, CopyError> {
        let (client, topic) = (&job.source, &job.topic);
        let partitions = client.partitions(topic, job.range.partition).await?;
        // An open transaction hides the records behind it, so the run waits for its end. The last N can't even be counted before that.
        let isolation = match job.range.start {
            Start::Last(_) => {
                Box::pin(wait_until_stable(client, &partitions)).await.map(|()| Isolation::ReadCommitted)?
            }
            _ => Isolation::ReadUncommitted,
        };
        let (found, deleted_start) = match job.range.offsets(client, topic, window, isolation).await {
            Err(error @ CopyError::OutsideLog { offset, start, .. }) if offset < start => {
                let range = RecordRange { start: Start::Beginning, ..job.range };
                (range.offsets(client, topic, window, isolation).await?, Some(error))
            }
            found => (found?, None),
        };
        let stable = client.offsets(&partitions, At::Latest, true).await?;
        let (mut offsets, mut warning) = (BTreeMap::new(), None);
        for (of, range) in found {
            let end = range.end;
            if range.start < end && stable.get(&of).is_some_and(|stable| *stable < end) {
                warning = Some(format!("a transaction is open in {of}, so the copy waits for its end"));
            }
            offsets.insert(of.partition, (range.start, end.max(range.start)));
        }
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
