//! Reads a partition on both clusters as a `read_committed` consumer does, compares the records, and remembers the result.
//!
//! Invariant: only a completed comparison marks records as equal. The results are in memory, so a new controller knows of no equal records.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::try_join;
use klamm_api::mirror::Verification;
use klamm_client::{At, Client, Error, ErrorCode, TopicPartition};
use klamm_cluster::{MirrorPhase, MirroredTopic};
use klamm_env::{Backoff, busy};
use klamm_model::{Offset, PartitionId};
use parking_lot::Mutex;

use super::MirrorController;
use crate::{
    compare::{COMPARED_KEYS_MAX, Mismatch, PartitionComparison},
    fetch::{FetchSizeLimit, FetchedBatch, PartitionRequest, fetch_within_quota},
    findings::Finding,
    source,
};

const FETCH_RESPONSE_BYTES: usize = 4 << 20;
/// The delay before a fetch is retried.
const FETCH_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// The result of the comparisons of one partition's records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RecordCheck {
    /// The records below this offset are equal on both clusters.
    equal_end: Offset,
    /// True if the records were compared as those of a compacted topic.
    is_compacted: bool,
    /// The first difference.
    pub(super) difference: Option<String>,
    /// The error that prevented the last comparison.
    pub(super) error: Option<String>,
}

impl RecordCheck {
    /// Returns the offset below which the records are equal under the partition's current cleanup policy.
    pub(super) fn equal_end(&self, job: &PartitionToVerify) -> Offset {
        if self.is_compacted == job.is_compacted { self.equal_end } else { 0 }
    }

    /// Adds the result of [`RecordComparer::compare`].
    pub(super) fn update(&mut self, job: &PartitionToVerify, compared: &Result<Offset, VerifyError>) {
        self.error = None;
        match compared {
            Ok(end) => (self.equal_end, self.is_compacted) = (*end, job.is_compacted),
            Err(error @ (VerifyError::Source(_) | VerifyError::Target(_))) => {
                self.error = Some(error.to_string());
            }
            Err(difference) => self.difference = Some(difference.to_string()),
        }
    }
}

pub(super) type RecordChecks = Arc<Mutex<BTreeMap<PartitionId, RecordCheck>>>;

/// Why a partition fails its verification.
#[derive(Debug, thiserror::Error)]
pub(super) enum VerifyError {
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
#[derive(Clone)]
pub(super) struct PartitionToVerify {
    pub(super) id: PartitionId,
    pub(super) topic_partition: TopicPartition,
    pub(super) is_compacted: bool,
    /// True if the topic is promoted, so this cluster may have records that the source lacks.
    pub(super) is_promoted: bool,
}

pub(super) fn record_finding(TopicPartition { topic, partition }: &TopicPartition, reason: &str) -> Finding {
    Finding::of_topic("records", topic, format!("partition {partition}: {reason}"))
}

impl MirrorController {
    pub(super) fn partitions_to_verify(&self, topics: &[(String, MirroredTopic)]) -> Vec<PartitionToVerify> {
        let (image, defaults, mut jobs) = (self.host.image(), self.host.default_configs(), Vec::new());
        for (name, entry) in topics {
            let Some(topic) = image.topic(entry.id) else { continue };
            let policy = topic.configs.get("cleanup.policy").or(defaults.get("cleanup.policy"));
            let job = |index| PartitionToVerify {
                id: PartitionId { topic: entry.id, index },
                topic_partition: TopicPartition::new(name, index),
                is_compacted: policy.is_some_and(|policy| policy.contains("compact")),
                is_promoted: entry.phase == MirrorPhase::Promoted,
            };
            jobs.extend((0..topic.partitions.len() as i32).map(job));
        }
        jobs
    }

    /// Creates a comparer with connections of its own, and discards the results of deleted topics.
    pub(super) fn record_comparer(&self, source: &Client, progress: Verification) -> RecordComparer {
        let image = self.host.image();
        self.record_checks.lock().retain(|id, _| image.topic(id.topic).is_some());
        RecordComparer {
            source: source.apart(),
            target: self.target.apart(),
            result: Arc::new(Mutex::new(progress)),
            checks: Arc::clone(&self.record_checks),
        }
    }
}

pub(super) struct RecordComparer {
    pub(super) source: Client,
    target: Client,
    /// Receives the counts and the warnings.
    pub(super) result: Arc<Mutex<Verification>>,
    pub(super) checks: RecordChecks,
}

impl RecordComparer {
    /// Compares one partition on both clusters, from the offset `start` on. Returns the offset below which the records are equal, or 0 if
    /// the comparison is inconclusive. Fails with the first difference, or with the error that prevents reading the partition.
    pub(super) async fn compare(
        &self,
        job: &PartitionToVerify,
        start: Offset,
    ) -> Result<Offset, VerifyError> {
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
        let (from, until) = (here.next.max(source.next).max(start), here.stable.min(source.stable));
        if from >= until && source.end > here.end {
            Box::pin(source.check_read_permission()).await?;
        }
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
        let Some(difference) = comparison.latest_value_mismatch() else { return Ok(until) };
        // The keys' latest values may differ harmlessly if either side has newer records or a higher log start offset by now, so read the
        // offsets again.
        let (source, here) = try_join(
            LogReader::open(&self.source, topic_partition, source.wrap_error),
            LogReader::open(&self.target, topic_partition, here.wrap_error),
        )
        .await?;
        if (source.end, here.end, source.next.max(here.next).max(start)) == (until, until, from) {
            return Err(difference.into());
        }
        self.result.lock().warnings.push(format!(
            "{topic_partition} has changed meanwhile, so the last values of its keys were not compared"
        ));
        // A promoted partition has records of its own, so no later comparison would be more conclusive.
        Ok(if job.is_promoted { until } else { 0 })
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

    /// Fails if the client may not read the partition, so that a missing permission does not pass for lag.
    async fn check_read_permission(&mut self) -> Result<(), VerifyError> {
        let next = std::mem::replace(&mut self.next, self.end);
        let fetched = self.fetch_once().await;
        self.next = next;
        match fetched {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                Err((self.wrap_error)(error))
            }
            _ => Ok(()),
        }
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
