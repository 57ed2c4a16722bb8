//! Verifies a mirror. A sync round finds the differences in the metadata. A background task on the controller then compares all records.

use std::sync::Arc;

use klamm_api::mirror::{Difference, Discrepancy, Failure, FailureKind, MirrorState, Verification};
use klamm_client::{Error, TopicPartition};
use tokio::time::sleep;

use super::{
    MirrorController, ROUND_BACKOFF,
    records::{PartitionToVerify, RecordCheck, RecordComparer, VerifyError, record_finding},
};
use crate::{
    error::SyncError,
    findings::{Acceptance, Finding},
    stored::StoredMirror,
    sync::{RoundPurpose, coverage::topic_findings, truncate_messages},
    task::ScopedTask,
};

/// The name under which a verification reports that it could not compare the metadata, or that a copy is stalled. It can't be accepted.
const SYNC_ERROR_NAME: &str = "sync";

impl MirrorController {
    pub(crate) async fn verify(
        &self,
        patterns: &[String],
        accept: &[String],
    ) -> Result<Verification, Failure> {
        let acceptance = Acceptance::new(accept)?;
        let mut sync_state = self.cancel_round_and_lock().await;
        let (_, stored) = StoredMirror::find(&self.host.image(), &self.name)?;
        if stored.state == MirrorState::Stopped {
            return Err(FailureKind::Conflict
                .because("the mirror is stopped, and can't reach its source; start it again"));
        }
        let (source, started_at_ms) = (self.source_client(&stored)?, self.env.clock.wall_ms());
        let compared = if stored.state == MirrorState::Running {
            let round = self.round(&stored, &source, RoundPurpose::Verify);
            let mut result = round.run(&mut sync_state).await;
            // A step may fail during a failover. Retry once, so that this does not fail a verification that runs for hours.
            if result.as_ref().is_ok_and(|outcome| !outcome.errors.is_empty()) {
                sleep(ROUND_BACKOFF.initial()).await;
                result = round.run(&mut sync_state).await;
            }
            self.record_round_outcome(started_at_ms, &result);
            result.map(|outcome| (outcome.findings, outcome.errors))
        } else {
            // After the promotion, the groups, configurations, ACLs, quotas and schemas are this cluster's own.
            let metadata = source.refresh(None, false).await.map_err(SyncError::Source);
            let image = self.host.image();
            metadata
                .map(|metadata| (topic_findings(&image, &self.name, &stored.settings, &metadata), Vec::new()))
        };
        let (findings, mut errors) = compared.unwrap_or_else(|error| (Vec::new(), vec![error.to_string()]));
        if errors.is_empty() && stored.state == MirrorState::Running {
            errors = self.stalled_topics(&self.following_topics(patterns, &source.known())?).await;
            truncate_messages(&mut errors);
        }
        let review = acceptance.review(&findings, patterns);
        let errors =
            errors.into_iter().map(|reason| Discrepancy { name: SYNC_ERROR_NAME.to_owned(), reason });

        let mut topics = self.matching_topics(patterns)?;
        // A topic that has failed, or that the source has deleted, is accepted with the records that it has.
        topics.retain(|(name, _)| {
            !review.accepted.iter().any(|one| one.name.strip_prefix("topic:") == Some(name.as_str()))
        });
        let jobs = self.partitions_to_verify(&topics);
        let initial = Verification {
            is_running: true,
            started_at_ms,
            partitions: jobs.len() as u64,
            discrepancies: errors.chain(review.unaccepted).collect(),
            accepted: review.accepted,
            ..Verification::default()
        };
        let comparer = self.record_comparer(&source, initial.clone());
        let result = Arc::clone(&comparer.result);
        let verifier = Verifier { comparer, acceptance, patterns: patterns.to_vec() };
        *self.verification.lock() = Some((result, ScopedTask::spawn(verifier.run(jobs, findings))));
        Ok(initial)
    }

    pub(crate) fn verification(&self) -> Result<Verification, Failure> {
        StoredMirror::find(&self.host.image(), &self.name)?;
        let found = self.verification.lock().as_ref().map(|(result, _)| result.lock().clone());
        let reason = "the mirror has no verification: none was begun, or the controller has changed since";
        found.ok_or_else(|| FailureKind::NotFound.because(reason))
    }
}

struct Verifier {
    comparer: RecordComparer,
    acceptance: Acceptance,
    /// The patterns of the topics to verify.
    patterns: Vec<String>,
}

impl Verifier {
    /// Compares the partitions, and replaces their earlier results. `findings` are those of the metadata.
    async fn run(self, jobs: Vec<PartitionToVerify>, mut findings: Vec<Finding>) {
        // Once the source is found to be unreachable, the remaining partitions fail at once instead of each waiting for a timeout.
        let (comparer, mut unreachable) = (&self.comparer, None);
        for job in jobs {
            let compared = match &unreachable {
                Some(error) => Err(VerifyError::Source(Error::clone(error))),
                None => Box::pin(comparer.compare(&job, 0)).await,
            };
            let mut check = RecordCheck::default();
            check.update(&job, &compared);
            if unreachable.is_none() {
                comparer.checks.lock().insert(job.id, check.clone());
                if compared.is_err() {
                    unreachable = comparer.source.refresh(Some(&[]), false).await.err();
                }
            }
            let mut result = comparer.result.lock();
            result.compared_partitions += 1;
            // A partition that could not be read is not known to differ, and can't be accepted.
            let finding =
                check.difference.as_ref().map(|reason| record_finding(&job.topic_partition, reason));
            if let Some(finding) =
                finding.filter(|finding| self.acceptance.accepts(&finding.discrepancy.name))
            {
                findings.push(finding);
            } else if let Some(reason) = check.difference.or(check.error) {
                let TopicPartition { topic, partition } = job.topic_partition;
                result.differences.push(Difference { topic, partition, reason });
            }
        }
        let (review, mut result) =
            (self.acceptance.review(&findings, &self.patterns), comparer.result.lock());
        result.accepted = review.accepted;
        result.warnings.extend(review.warnings);
        truncate_messages(&mut result.warnings);
        result.is_running = false;
    }
}
