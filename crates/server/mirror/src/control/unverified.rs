//! Compares, before a promotion, the records that no earlier comparison has found equal (`docs/adr/0057`).
//!
//! Invariant: a partition has a finding unless its records were found equal up to the source's end offset.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use klamm_api::mirror::Verification;
use klamm_client::{At, Client};
use klamm_cluster::{MirrorPhase, MirroredTopic};
use klamm_model::Offset;
use tokio::time::timeout;

use super::{
    MirrorController,
    records::{PartitionToVerify, RecordCheck, RecordComparer, record_finding},
};
use crate::{
    error::SyncError,
    findings::{Acceptance, Finding},
    sync::SyncState,
    task::ScopedTask,
};

/// The time for which one call waits for the comparison, which then continues in the background.
const COMPARISON_WAIT: Duration = Duration::from_secs(15);
/// The number of partitions that are compared concurrently. The clients are stopped meanwhile, and most of the time goes to round trips.
const COMPARISON_CONCURRENCY: usize = 8;

/// Partitions, each with the source's end offset. Those of one topic are adjacent.
pub(super) type PartitionEnds = Vec<(PartitionToVerify, Offset)>;

fn is_unverified(check: Option<&RecordCheck>, job: &PartitionToVerify, end: Offset) -> bool {
    check.map_or(end > 0, |check| check.difference.is_none() && check.equal_end(job) < end)
}

impl MirrorController {
    /// Returns the partitions of `topics` whose records a promotion depends on. They include those that were promoted earlier, because a
    /// forgotten producer may have written to the source since.
    pub(super) async fn partitions_to_check(
        &self,
        mut topics: Vec<(String, MirroredTopic)>,
        source: &Client,
    ) -> Result<PartitionEnds, SyncError> {
        topics.retain(|(_, topic)| matches!(topic.phase, MirrorPhase::Mirroring | MirrorPhase::Promoted));
        let (metadata, mut jobs) = (source.known(), self.partitions_to_verify(&topics));
        jobs.retain(|job| {
            let at_source = metadata.topics.get(&job.topic_partition.topic);
            at_source.is_some_and(|topic| job.id.index < topic.partitions.len() as i32)
        });
        let partitions: Vec<_> = jobs.iter().map(|job| job.topic_partition.clone()).collect();
        let ends = source.offsets(&partitions, At::Latest, false).await.map_err(SyncError::Source)?;
        Ok(jobs.into_iter().zip(partitions.iter().map(|partition| ends[partition])).collect())
    }

    /// Starts comparing the unverified records, unless an earlier call has, and waits a limited time for the result.
    pub(super) async fn compare_unverified_records(
        &self,
        partitions: &PartitionEnds,
        acceptance: &Acceptance,
        source: &Client,
        sync_state: &mut SyncState,
    ) {
        let mut required = partitions.clone();
        required.retain(|(job, _)| !acceptance.accepts(&format!("unverified:{}", job.topic_partition.topic)));
        let ids: Vec<_> = required.iter().map(|(job, _)| job.id).collect();
        sync_state.comparison.take_if(|(running, task)| *running != ids || task.is_finished());
        let (_, task) = sync_state.comparison.get_or_insert_with(|| {
            let comparer = self.record_comparer(source, Verification::default());
            (ids, ScopedTask::spawn(compare_partitions(comparer, required)))
        });
        if timeout(COMPARISON_WAIT, task.join()).await.is_ok() {
            sync_state.comparison = None;
        }
    }

    /// Returns a finding for each topic whose records differ and, with `with_unverified`, for each that is not completely compared.
    pub(super) fn record_findings(&self, partitions: &PartitionEnds, with_unverified: bool) -> Vec<Finding> {
        let (checks, mut findings) = (self.record_checks.lock(), Vec::new());
        for of_topic in partitions.chunk_by(|(one, _), (next, _)| one.id.topic == next.id.topic) {
            findings.extend(of_topic.iter().find_map(|(job, _)| {
                Some(record_finding(&job.topic_partition, checks.get(&job.id)?.difference.as_ref()?))
            }));
            let unverified = of_topic.iter().find(|(job, end)| is_unverified(checks.get(&job.id), job, *end));
            let Some((job, _)) = unverified.filter(|_| with_unverified) else { continue };
            let reason = match checks.get(&job.id).and_then(|check| check.error.as_ref()) {
                Some(error) => format!("partition {} can't be compared: {error}", job.id.index),
                None => "its records are not all compared with the source's yet".to_owned(),
            };
            findings.push(Finding::of_topic("unverified", &job.topic_partition.topic, reason));
        }
        findings
    }
}

async fn compare_partitions(comparer: RecordComparer, partitions: PartitionEnds) {
    // The keys of a compacted partition can take 100 MB of memory, so those partitions are compared one at a time.
    let (compacted, others): (PartitionEnds, PartitionEnds) =
        partitions.into_iter().partition(|(job, _)| job.is_compacted);
    for (partitions, concurrency) in [(others, COMPARISON_CONCURRENCY), (compacted, 1)] {
        let compare = |(job, end)| compare_partition(&comparer, job, end);
        stream::iter(partitions).for_each_concurrent(concurrency, compare).await;
    }
}

async fn compare_partition(comparer: &RecordComparer, job: PartitionToVerify, end: Offset) {
    let known = comparer.checks.lock().get(&job.id).cloned();
    if !is_unverified(known.as_ref(), &job, end) {
        return;
    }
    let mut check = known.clone().unwrap_or_default();
    let start = match (job.is_promoted, job.is_compacted) {
        // The records were compared before the promotion, and any later write at the source has changed its last batch.
        (true, _) => end - 1,
        // A missed tombstone shows only in the last values of all keys.
        (false, true) => 0,
        (false, false) => check.equal_end(&job),
    };
    check.update(&job, &Box::pin(comparer.compare(&job, start)).await);
    let mut checks = comparer.checks.lock();
    // The result of a concurrent verification takes precedence, because it covers all records.
    if checks.get(&job.id) == known.as_ref() {
        checks.insert(job.id, check);
    }
}
