//! Verifies a mirror. A sync round finds the differences in the metadata. A background task on the controller then reads both clusters as a
//! `read_committed` consumer does, and compares their records.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::try_join;
use klamm_client::{At, Client, Error, ErrorCode, TopicPartition};
use klamm_cluster::{MirrorPhase, MirroredTopic};
use klamm_env::{Backoff, busy};
use klamm_mirror_api::{Difference, Discrepancy, Failure, FailureKind, MirrorState, Verification};
use klamm_model::{Offset, PartitionId};
use parking_lot::Mutex;

use super::MirrorController;
use crate::{
    compare::{COMPARED_KEYS_MAX, Mismatch, PartitionComparison},
    error::SyncError,
    fetch::{FetchSizeLimit, FetchedBatch, PartitionRequest, fetch_within_quota},
    findings::{Acceptance, Finding},
    source,
    stored::StoredMirror,
    sync::{RoundPurpose, coverage::topic_findings, truncate_messages},
    task::ScopedTask,
};

const FETCH_RESPONSE_BYTES: usize = 4 << 20;
/// The delay before a fetch is retried.
const FETCH_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// The name under which a verification reports that it could not compare the metadata. It can't be accepted.
const SYNC_ERROR_NAME: &str = "sync";

/// The first difference of each partition whose last comparison found one. It is lost when the controller changes.
pub(super) type RecordDifferences = Arc<Mutex<BTreeMap<PartitionId, String>>>;

/// Why a partition fails its verification.
#[derive(Debug, thiserror::Error)]
enum VerifyError {
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error("the source ends at offset {source_end}, and {copied} were copied")]
    SourceBehind { source_end: Offset, copied: Offset },
    #[error("the source ends at offset {source_end}, and the promoted partition at {end}")]
    SourceAhead { source_end: Offset, end: Offset },
    #[error("the cluster at {address} no longer has this topic")]
    TopicDeleted { address: String },
    /// A request to the source failed.
    #[error("{}", source::describe_error(.0))]
    Source(Error),
    /// A request to this cluster failed.
    #[error("here: {0}")]
    Target(Error),
}

/// A partition to verify.
struct PartitionToVerify {
    id: PartitionId,
    topic_partition: TopicPartition,
    is_compacted: bool,
    /// True if the topic is promoted, so this cluster may have records that the source lacks.
    is_promoted: bool,
}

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
            let result = self.round(&stored, &source, RoundPurpose::Verify).run(&mut sync_state).await;
            self.record_round_outcome(started_at_ms, &result);
            result.map(|outcome| (outcome.findings, outcome.errors))
        } else {
            // After the promotion, the groups, configurations, ACLs, quotas and schemas are this cluster's own.
            let metadata = source.refresh(None, false).await.map_err(SyncError::Source);
            let image = self.host.image();
            metadata
                .map(|metadata| (topic_findings(&image, &self.name, &stored.settings, &metadata), Vec::new()))
        };
        let (findings, errors) = compared.unwrap_or_else(|error| (Vec::new(), vec![error.to_string()]));
        let review = acceptance.review(&findings, patterns);
        let errors =
            errors.into_iter().map(|reason| Discrepancy { name: SYNC_ERROR_NAME.to_owned(), reason });

        let (image, defaults, mut jobs) = (self.host.image(), self.host.default_configs(), Vec::new());
        self.record_differences.lock().retain(|id, _| image.topic(id.topic).is_some());
        for (name, entry) in self.matching_topics(patterns)? {
            let Some(topic) = image.topic(entry.id) else { continue };
            // A topic that has failed, or that the source has deleted, is accepted with the records that it has.
            if review.accepted.iter().any(|one| one.name.strip_prefix("topic:") == Some(name.as_str())) {
                continue;
            }
            let policy = topic.configs.get("cleanup.policy").or(defaults.get("cleanup.policy"));
            let (is_compacted, is_promoted) = (
                policy.is_some_and(|policy| policy.contains("compact")),
                entry.phase == MirrorPhase::Promoted,
            );
            let job = |index| PartitionToVerify {
                id: PartitionId { topic: entry.id, index },
                topic_partition: TopicPartition::new(&name, index),
                is_compacted,
                is_promoted,
            };
            jobs.extend((0..topic.partitions.len() as i32).map(job));
        }
        let initial = Verification {
            is_running: true,
            started_at_ms,
            partitions: jobs.len() as u64,
            discrepancies: errors.chain(review.unaccepted).collect(),
            accepted: review.accepted,
            ..Verification::default()
        };
        let result = Arc::new(Mutex::new(initial.clone()));
        let verifier = Verifier {
            source,
            target: self.target.apart(),
            result: Arc::clone(&result),
            record_differences: Arc::clone(&self.record_differences),
            acceptance,
            patterns: patterns.to_vec(),
        };
        *self.verification.lock() = Some((result, ScopedTask::spawn(verifier.run(jobs, findings))));
        Ok(initial)
    }

    /// Returns a finding for each of the topics in whose records a verification has found a difference.
    pub(super) fn record_findings(&self, topics: &[(String, MirroredTopic)]) -> Vec<Finding> {
        let differences = self.record_differences.lock();
        let finding = |(name, entry): &(String, MirroredTopic)| {
            let (id, reason) = differences.iter().find(|(id, _)| id.topic == entry.id)?;
            Some(record_finding(name, id.index, reason))
        };
        topics.iter().filter_map(finding).collect()
    }

    pub(crate) fn verification(&self) -> Result<Verification, Failure> {
        StoredMirror::find(&self.host.image(), &self.name)?;
        let found = self.verification.lock().as_ref().map(|(result, _)| result.lock().clone());
        let reason = "the mirror has no verification: none was begun, or the controller has changed since";
        found.ok_or_else(|| FailureKind::NotFound.because(reason))
    }
}

fn record_finding(topic: &str, partition: i32, reason: &str) -> Finding {
    Finding::of_topic("records", topic, format!("partition {partition}: {reason}"))
}

struct Verifier {
    source: Client,
    target: Client,
    result: Arc<Mutex<Verification>>,
    record_differences: RecordDifferences,
    acceptance: Acceptance,
    /// The patterns of the topics to verify.
    patterns: Vec<String>,
}

impl Verifier {
    /// Compares the partitions. `findings` are those of the metadata.
    async fn run(self, jobs: Vec<PartitionToVerify>, mut findings: Vec<Finding>) {
        // Once the source is found to be unreachable, the remaining partitions fail at once instead of each waiting for a timeout.
        let mut unreachable = None;
        for job in jobs {
            let compared = match &unreachable {
                Some(error) => Err(VerifyError::Source(Error::clone(error))),
                None => Box::pin(self.compare(&job)).await,
            };
            if compared.is_err() && unreachable.is_none() {
                unreachable = self.source.refresh(Some(&[]), false).await.err();
            }
            let (TopicPartition { topic, partition }, mut result) = (job.topic_partition, self.result.lock());
            result.compared_partitions += 1;
            let Err(error) = compared else {
                self.record_differences.lock().remove(&job.id);
                continue;
            };
            let reason = error.to_string();
            // A partition that could not be read is not known to differ, and can't be accepted.
            if !matches!(error, VerifyError::Source(_) | VerifyError::Target(_)) {
                self.record_differences.lock().insert(job.id, reason.clone());
                let finding = record_finding(&topic, partition, &reason);
                if self.acceptance.accepts(&finding.discrepancy.name) {
                    findings.push(finding);
                    continue;
                }
            }
            result.differences.push(Difference { topic, partition, reason });
        }
        let (review, mut result) = (self.acceptance.review(&findings, &self.patterns), self.result.lock());
        result.accepted = review.accepted;
        result.warnings.extend(review.warnings);
        truncate_messages(&mut result.warnings);
        result.is_running = false;
    }

    /// Compares one partition on both clusters. Fails with the first difference, or with the error that prevents reading it.
    async fn compare(&self, job: &PartitionToVerify) -> Result<(), VerifyError> {
        let topic_partition = &job.topic_partition;
        // Read the local offsets first: the source can only advance in the meantime, so it must not appear to be behind.
        let mut here = LogReader::open(&self.target, topic_partition, VerifyError::Target).await?;
        let mut source = LogReader::open(&self.source, topic_partition, VerifyError::Source).await?;
        if here.end > source.end && !job.is_promoted {
            return Err(VerifyError::SourceBehind { source_end: source.end, copied: here.end });
        }
        if source.end > here.end && job.is_promoted {
            return Err(VerifyError::SourceAhead { source_end: source.end, end: here.end });
        }
        let (from, until) = (here.next.max(source.next), here.stable.min(source.stable));
        if here.next > source.next {
            self.result.lock().warnings.push(format!(
                "{topic_partition} begins at offset {} here, and at {} at the source",
                here.next, source.next
            ));
        }
        self.result.lock().lag += (source.end - until.max(source.next)).max(0).unsigned_abs();
        let mut comparison = PartitionComparison::new(job.is_compacted);
        for side in [&mut here, &mut source] {
            (side.next, side.log_start, side.stable) = (from, from, until);
        }
        loop {
            try_join(source.fetch_until_ready(), here.fetch_until_ready()).await?;
            if source.batches.is_empty() && here.batches.is_empty() {
                break;
            }
            let (records, bytes) = busy(|| compare_buffered(&mut comparison, &mut source, &mut here))?;
            let mut result = self.result.lock();
            (result.records, result.bytes) = (result.records + records, result.bytes + bytes);
        }
        if comparison.is_partial {
            self.result.lock().warnings.push(format!(
                "of {topic_partition}, the last values of only {COMPARED_KEYS_MAX} keys were compared"
            ));
        }
        let Some(difference) = comparison.latest_value_mismatch() else { return Ok(()) };
        // The keys' latest values may differ harmlessly if either side has newer records or a higher log start offset by now, so read the
        // offsets again.
        let (source, here) = try_join(
            LogReader::open(&self.source, topic_partition, source.wrap_error),
            LogReader::open(&self.target, topic_partition, here.wrap_error),
        )
        .await?;
        if (source.end, here.end, source.next.max(here.next)) == (until, until, from) {
            return Err(difference.into());
        }
        self.result.lock().warnings.push(format!(
            "{topic_partition} has changed meanwhile, so the last values of its keys were not compared"
        ));
        Ok(())
    }
}

/// Compares the buffered batches of both sides in offset order. Returns the number of the source's records and bytes that were compared.
fn compare_buffered(
    comparison: &mut PartitionComparison,
    source: &mut LogReader<'_>,
    here: &mut LogReader<'_>,
) -> Result<(u64, u64), Mismatch> {
    let (mut records, mut bytes, log_start) = (0, 0, source.log_start.max(here.log_start));
    let offsets =
        |fetched: &FetchedBatch| fetched.batch.header().base_offset..fetched.batch.header().next_offset();
    while source.has_batch_or_finished() && here.has_batch_or_finished() {
        let (source_next, local_next) =
            (source.batches.front().map(offsets), here.batches.front().map(offsets));
        let source_next = source.batches.pop_front_if(|_| {
            local_next
                .as_ref()
                .zip(source_next.as_ref())
                .is_none_or(|(local_next, source_next)| source_next.start < local_next.end)
        });
        let local_next = here.batches.pop_front_if(|local_next| {
            source_next
                .as_ref()
                .is_none_or(|source_next| offsets(local_next).start < offsets(source_next).end)
        });
        let Some(first) = source_next.as_ref().or(local_next.as_ref()) else { break };
        // Skip a batch that has meanwhile fallen below one side's log start offset.
        if offsets(first).end <= log_start {
            continue;
        }
        comparison.add(source_next.as_ref(), local_next.as_ref())?;
        if let Some(FetchedBatch { batch, .. }) =
            source_next.filter(|fetched| !fetched.batch.header().attributes.is_control())
        {
            records += u64::from(batch.header().record_count.unsigned_abs());
            bytes += batch.bytes().len() as u64;
        }
    }
    Ok((records, bytes))
}

/// Reads one partition's batches from one of the two clusters.
struct LogReader<'a> {
    client: &'a Client,
    topic_partition: &'a TopicPartition,
    wrap_error: fn(Error) -> VerifyError,
    /// The next offset to fetch. Reading stops at `stable`.
    next: Offset,
    stable: Offset,
    /// The high watermark at the time when the reader was opened.
    end: Offset,
    /// The log start offset.
    log_start: Offset,
    batches: VecDeque<FetchedBatch>,
    size_limit: FetchSizeLimit,
}

impl<'a> LogReader<'a> {
    async fn open(
        client: &'a Client,
        topic_partition: &'a TopicPartition,
        wrap_error: fn(Error) -> VerifyError,
    ) -> Result<Self, VerifyError> {
        let offset = async |at, committed| {
            Ok::<_, Error>(client.offsets([topic_partition], at, committed).await?[topic_partition])
        };
        let offsets = async {
            client.partitions(&topic_partition.topic, Some(topic_partition.partition)).await?;
            Ok((
                offset(At::Earliest, false).await?,
                offset(At::Latest, true).await?,
                offset(At::Latest, false).await?,
            ))
        };
        let (next, stable, end) = offsets.await.map_err(|error| match error {
            Error::NoTopic { address, .. } => VerifyError::TopicDeleted { address },
            error => wrap_error(error),
        })?;
        Ok(Self {
            client,
            topic_partition,
            wrap_error,
            next,
            stable,
            end,
            log_start: next,
            batches: VecDeque::new(),
            size_limit: FetchSizeLimit::default(),
        })
    }

    /// Returns true if the next batch is buffered, or there are no more batches to read.
    fn has_batch_or_finished(&self) -> bool {
        !self.batches.is_empty() || self.next >= self.stable
    }

    async fn fetch_until_ready(&mut self) -> Result<(), VerifyError> {
        let clock = &self.client.env().clock;
        let deadline = clock.monotonic() + self.client.timeout();
        while !self.has_batch_or_finished() {
            let before = self.next;
            let last_error = match Box::pin(self.fetch_once()).await {
                Ok(()) if self.next > before => continue,
                Ok(()) => Error::Other(format!("the fetch returns no records at offset {before}")),
                Err(error) => error,
            };
            if clock.monotonic() >= deadline {
                return Err((self.wrap_error)(last_error));
            }
            tokio::time::sleep(FETCH_BACKOFF.initial()).await;
            let _ = self.client.refresh(Some(std::slice::from_ref(&self.topic_partition.topic)), false).await;
        }
        Ok(())
    }

    async fn fetch_once(&mut self) -> Result<(), Error> {
        let (topic_partition, metadata) = (self.topic_partition, self.client.known());
        let refused =
            |code| Error::Refused { what: format!("fetching at offset {}", self.next), code, message: None };
        let topic = metadata.topics.get(&topic_partition.topic);
        let found = topic.and_then(|topic| {
            Some((topic.id, topic.partitions.iter().find(|one| one.index == topic_partition.partition)?))
        });
        let (topic_id, partition) = found.ok_or_else(|| refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        let request = PartitionRequest {
            topic: topic_partition.topic.clone(),
            topic_id,
            index: topic_partition.partition,
            leader_epoch: -1,
            offset: self.next,
        };
        let response = fetch_within_quota(
            self.client,
            partition.leader,
            &request,
            FETCH_RESPONSE_BYTES,
            &mut self.size_limit,
        )
        .await?;
        let Some(response) = response else { return Ok(()) };
        if response.error == ErrorCode::OFFSET_OUT_OF_RANGE {
            self.log_start =
                self.client.offsets([topic_partition], At::Earliest, false).await?[topic_partition];
            self.next = self.next.max(self.log_start);
            return Ok(());
        }
        if response.error.is_err() {
            return Err(refused(response.error));
        }
        for fetched in response
            .batches()
            .map_err(|error| Error::Other(format!("a batch after offset {}: {error}", self.next)))?
        {
            let header = *fetched.batch.header();
            if header.next_offset() > self.next {
                self.batches.extend((header.base_offset < self.stable).then_some(fetched));
                self.next = header.next_offset();
            }
        }
        Ok(())
    }
}
