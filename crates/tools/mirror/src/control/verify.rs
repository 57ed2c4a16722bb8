//! Reads both sides of a mirror as a consumer of committed records does, and compares them. It runs on the controller, in the background.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::future::try_join;
use klamm_client::{At, Client, Error, ErrorCode, TopicPartition};
use klamm_cluster::MirrorPhase;
use klamm_env::{Backoff, busy};
use klamm_mirror_api::{Difference, Failure, FailureKind, MirrorState, Verification};
use klamm_model::Offset;
use parking_lot::Mutex;

use super::Control;
use crate::{
    compare::{Comparison, KEYS_MAX, Mismatch},
    fetch::{Decided, Wanted, fetch},
    source,
    stored::Stored,
    sync::shorten,
    task::Task,
};

const RESPONSE_BYTES: usize = 4 << 20;
/// The delay before a fetch is retried.
const FETCH_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// Why a partition fails its verification.
#[derive(Debug, thiserror::Error)]
enum VerifyError {
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error("the source ends at offset {source_end}, and {copied} were copied")]
    SourceBehind { source_end: Offset, copied: Offset },
    #[error("the cluster at {address} no longer has this topic")]
    TopicDeleted { address: String },
    /// A request to the source failed.
    #[error("{}", source::describe(.0))]
    Source(Error),
    /// A request to this cluster failed.
    #[error("here: {0}")]
    Target(Error),
}

/// A partition to compare.
struct Job {
    of: TopicPartition,
    is_compacted: bool,
    /// Then it may have records of its own.
    is_promoted: bool,
}

impl Control {
    pub(crate) fn verify(&self, patterns: &[String]) -> Result<Verification, Failure> {
        let image = self.host.image();
        let (_, stored) = Stored::find(&image, &self.name)?;
        if stored.state == MirrorState::Stopped {
            return Err(FailureKind::Conflict
                .because("the mirror is stopped, and can't reach its source; start it again"));
        }
        let (defaults, mut jobs) = (self.host.default_configs(), Vec::new());
        for (name, entry) in self.chosen(patterns)? {
            let Some(topic) = image.topic(entry.id) else { continue };
            let policy = topic.configs.get("cleanup.policy").or(defaults.get("cleanup.policy"));
            let (is_compacted, is_promoted) = (
                policy.is_some_and(|policy| policy.contains("compact")),
                entry.phase == MirrorPhase::Promoted,
            );
            let job = |index| Job { of: TopicPartition::new(&name, index), is_compacted, is_promoted };
            jobs.extend((0..topic.partitions.len() as i32).map(job));
        }
        let begun = Verification {
            is_running: true,
            started_at_ms: self.env.clock.wall_ms(),
            partitions: jobs.len() as u64,
            ..Verification::default()
        };
        let result = Arc::new(Mutex::new(begun.clone()));
        let verifier = Verifier {
            source: self.source(&stored)?,
            target: self.target.apart(),
            result: Arc::clone(&result),
        };
        *self.verification.lock() = Some((result, Task::spawn(verifier.run(jobs))));
        Ok(begun)
    }

    pub(crate) fn verification(&self) -> Result<Verification, Failure> {
        Stored::find(&self.host.image(), &self.name)?;
        let found = self.verification.lock().as_ref().map(|(result, _)| result.lock().clone());
        let why = "the mirror has no verification: none was begun, or the controller has changed since";
        found.ok_or_else(|| FailureKind::NotFound.because(why))
    }
}

struct Verifier {
    source: Client,
    target: Client,
    result: Arc<Mutex<Verification>>,
}

impl Verifier {
    async fn run(self, jobs: Vec<Job>) {
        // Once it is clear that the source is gone, the other partitions do not wait for it.
        let mut unreachable = None;
        for job in jobs {
            let compared = match &unreachable {
                Some(error) => Err(VerifyError::Source(Error::clone(error))),
                None => Box::pin(self.compare(&job)).await,
            };
            if compared.is_err() && unreachable.is_none() {
                unreachable = self.source.refresh(Some(&[]), false).await.err();
            }
            let (TopicPartition { topic, partition }, mut result) = (job.of, self.result.lock());
            result.compared_partitions += 1;
            let reason = compared.err().map(|error| error.to_string());
            result.differences.extend(reason.map(|reason| Difference { topic, partition, reason }));
        }
        let mut result = self.result.lock();
        shorten(&mut result.warnings);
        result.is_running = false;
    }

    /// The error is the first difference, or why the partition can't be read.
    async fn compare(&self, job: &Job) -> Result<(), VerifyError> {
        let of = &job.of;
        // Here first: the source may only be further.
        let mut here = Side::open(&self.target, of, VerifyError::Target).await?;
        let mut source = Side::open(&self.source, of, VerifyError::Source).await?;
        if here.end > source.end && !job.is_promoted {
            return Err(VerifyError::SourceBehind { source_end: source.end, copied: here.end });
        }
        let (from, until) = (here.next.max(source.next), here.stable.min(source.stable));
        if here.next > source.next {
            self.result.lock().warnings.push(format!(
                "{of} begins at offset {} here, and at {} at the source",
                here.next, source.next
            ));
        }
        self.result.lock().lag += (source.end - until.max(source.next)).max(0).unsigned_abs();
        let mut comparison = Comparison::new(job.is_compacted);
        for side in [&mut here, &mut source] {
            (side.next, side.floor, side.stable) = (from, from, until);
        }
        loop {
            try_join(source.fill(), here.fill()).await?;
            if source.batches.is_empty() && here.batches.is_empty() {
                break;
            }
            let (records, bytes) = busy(|| merge(&mut comparison, &mut source, &mut here))?;
            let mut result = self.result.lock();
            (result.records, result.bytes) = (result.records + records, result.bytes + bytes);
        }
        if comparison.is_partial {
            self.result
                .lock()
                .warnings
                .push(format!("of {of}, the last values of only {KEYS_MAX} keys were compared"));
        }
        let Some(difference) = comparison.difference_of_keys() else { return Ok(()) };
        // Later records, or a later log start, explain it.
        let (source, here) = try_join(
            Side::open(&self.source, of, source.wrap_error),
            Side::open(&self.target, of, here.wrap_error),
        )
        .await?;
        if (source.end, here.end, source.next.max(here.next)) == (until, until, from) {
            return Err(difference.into());
        }
        self.result
            .lock()
            .warnings
            .push(format!("{of} has changed meanwhile, so the last values of its keys were not compared"));
        Ok(())
    }
}

/// Compares the batches that both sides have read. Returns their records and bytes at the source.
fn merge(
    comparison: &mut Comparison,
    source: &mut Side<'_>,
    here: &mut Side<'_>,
) -> Result<(u64, u64), Mismatch> {
    let (mut records, mut bytes, floor) = (0, 0, source.floor.max(here.floor));
    let offsets = |one: &Decided| one.batch.header().base_offset..one.batch.header().next_offset();
    while source.is_ready() && here.is_ready() {
        let (theirs, ours) = (source.batches.front().map(offsets), here.batches.front().map(offsets));
        let theirs = source.batches.pop_front_if(|_| {
            ours.as_ref().zip(theirs.as_ref()).is_none_or(|(ours, theirs)| theirs.start < ours.end)
        });
        let ours = here.batches.pop_front_if(|ours| {
            theirs.as_ref().is_none_or(|theirs| offsets(ours).start < offsets(theirs).end)
        });
        let Some(first) = theirs.as_ref().or(ours.as_ref()) else { break };
        // One side's log start has passed it meanwhile.
        if offsets(first).end <= floor {
            continue;
        }
        comparison.add(theirs.as_ref(), ours.as_ref())?;
        if let Some(Decided { batch, .. }) = theirs.filter(|one| !one.batch.header().attributes.is_control())
        {
            records += u64::from(batch.header().record_count.unsigned_abs());
            bytes += batch.bytes().len() as u64;
        }
    }
    Ok((records, bytes))
}

/// One side of a partition.
struct Side<'a> {
    client: &'a Client,
    of: &'a TopicPartition,
    wrap_error: fn(Error) -> VerifyError,
    /// The offset to fetch, and the one at which reading ends.
    next: Offset,
    stable: Offset,
    /// The high watermark when it was opened.
    end: Offset,
    /// The log start.
    floor: Offset,
    batches: VecDeque<Decided>,
}

impl<'a> Side<'a> {
    async fn open(
        client: &'a Client,
        of: &'a TopicPartition,
        wrap_error: fn(Error) -> VerifyError,
    ) -> Result<Self, VerifyError> {
        let offset = async |at, committed| Ok::<_, Error>(client.offsets([of], at, committed).await?[of]);
        let offsets = async {
            client.partitions(&of.topic, Some(of.partition)).await?;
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
        Ok(Self { client, of, wrap_error, next, stable, end, floor: next, batches: VecDeque::new() })
    }

    /// Whether its next batch is known, or that it has none.
    fn is_ready(&self) -> bool {
        !self.batches.is_empty() || self.next >= self.stable
    }

    async fn fill(&mut self) -> Result<(), VerifyError> {
        let clock = &self.client.env().clock;
        let deadline = clock.monotonic() + self.client.timeout();
        while !self.is_ready() {
            let before = self.next;
            let why = match Box::pin(self.read()).await {
                Ok(()) if self.next > before => continue,
                Ok(()) => Error::Other(format!("nothing comes at offset {before}")),
                Err(error) => error,
            };
            if clock.monotonic() >= deadline {
                return Err((self.wrap_error)(why));
            }
            tokio::time::sleep(FETCH_BACKOFF.initial()).await;
            let _ = self.client.refresh(Some(std::slice::from_ref(&self.of.topic)), false).await;
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<(), Error> {
        let (of, known) = (self.of, self.client.known());
        let refused =
            |code| Error::Refused { what: format!("fetching at offset {}", self.next), code, message: None };
        let topic = known.topics.get(&of.topic);
        let found = topic.and_then(|topic| {
            Some((topic.id, topic.partitions.iter().find(|one| one.index == of.partition)?))
        });
        let (topic_id, partition) = found.ok_or_else(|| refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        let wanted = Wanted {
            topic: of.topic.clone(),
            topic_id,
            index: of.partition,
            leader_epoch: -1,
            offset: self.next,
        };
        let (mut reads, _) = fetch(self.client, partition.leader, &[wanted], 0, RESPONSE_BYTES).await?;
        let Some(read) = reads.pop().flatten() else { return Ok(()) };
        if read.error == ErrorCode::OFFSET_OUT_OF_RANGE {
            self.floor = self.client.offsets([of], At::Earliest, false).await?[of];
            self.next = self.next.max(self.floor);
            return Ok(());
        }
        if read.error.is_err() {
            return Err(refused(read.error));
        }
        for decided in read
            .batches()
            .map_err(|error| Error::Other(format!("a batch after offset {}: {error}", self.next)))?
        {
            let header = *decided.batch.header();
            if header.next_offset() > self.next {
                self.batches.extend((header.base_offset < self.stable).then_some(decided));
                self.next = header.next_offset();
            }
        }
        Ok(())
    }
}
