//! The owner's side of a write from another zone: it reads the batches that a proxy has staged, and appends them (`docs/adr/0074`).
//!
//! Invariant: the calls of a lane queue their batches in the order of their numbers, each at most once, and none after one has failed.

use std::{collections::BTreeMap, future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_env::watch;
use klamm_machine::Corrupt;
use klamm_model::{Bug, PartitionId, ShardId, StorageClass, planted};
use klamm_partition::Command;
use klamm_peer::Refusal;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_shard::{Ack, Patience, StorageError};
use tokio::{task::coop::unconstrained, time::timeout};

use super::{
    admission::locate_writable,
    append::apply_reply,
    failed_batches::{BatchSequence, PREDECESSOR_FAILED_MESSAGE},
    lanes::{APPEND_TIMEOUT, StagedAppends, Turn},
    plan::produce_command,
    refusal::BatchRejection,
    response::{empty_response, error_response},
    staged_format::{Outcome, StagedRequest, decode_requests, encode_outcomes},
};
use crate::{
    PartitionShard, ProduceService, cluster::calls::StagedReference, cluster::metadata::LocatedPartition,
    request::errors, transactions,
};

/// The turn of a lane in which a call has failed.
const FAILED_LANE: Turn = (u64::MAX, true);

#[derive(Debug, thiserror::Error)]
enum StagedError {
    #[error("the owner has no object store for proxies; give all brokers the same stores")]
    NoStore,
    #[error("the owner has too many staged batches in progress")]
    Busy,
    #[error("the owner can't read the staged batches: {0}")]
    Store(#[from] StorageError),
    #[error("the staged batches are not in the owner's store")]
    Missing,
    #[error(transparent)]
    Damaged(#[from] Corrupt),
    #[error("the call is late, or an earlier one has failed")]
    OutOfTurn,
    #[error("the owner did not append the batches within {} s", APPEND_TIMEOUT.as_secs())]
    TimedOut,
}

/// A staged batch after the owner's checks.
struct CheckedBatch {
    sequence: Option<BatchSequence>,
    admitted: Result<(LocatedPartition, Command), BatchRejection>,
}

/// The batches for one shard.
struct Submission {
    shard: PartitionShard,
    commands: Vec<Command>,
    /// The position of each command's outcome, and its partition.
    targets: Vec<(usize, PartitionId)>,
}

impl StagedAppends {
    /// Groups the admitted batches by shard, and returns the outcomes so far.
    fn plan(&self, batches: Vec<CheckedBatch>, now: Duration) -> (Vec<Submission>, Vec<Outcome>) {
        let (mut submissions, mut outcomes) = (BTreeMap::<ShardId, Submission>::new(), Vec::new());
        let mut failed = self.failed_batches.lock();
        for CheckedBatch { sequence, mut admitted } in batches {
            if let Some(sequence) = sequence {
                if let Err(code) = failed.check_predecessor(sequence, now) {
                    admitted = Err(BatchRejection::new(code, PREDECESSOR_FAILED_MESSAGE));
                }
                failed.record_outcome(
                    sequence,
                    admitted.as_ref().err().map_or(ErrorCode::NONE, |e| e.code),
                    now,
                );
            }
            match admitted {
                Err(rejection) => outcomes.push(error_response(0, rejection)),
                Ok((LocatedPartition { id, shard_id, shard }, command)) => {
                    let new = || Submission { shard, commands: Vec::new(), targets: Vec::new() };
                    let submission = submissions.entry(shard_id).or_insert_with(new);
                    submission.commands.push(command);
                    submission.targets.push((outcomes.len(), id));
                    outcomes.push(empty_response(0));
                }
            }
        }
        (submissions.into_values().collect(), outcomes)
    }
}

/// Waits for a call's turn. Returns false if that has passed, or a copy of the call has claimed it.
async fn claim_turn(turn: &watch::Sender<Turn>, number: u64) -> bool {
    let _ = turn.subscribe().wait_for(|turn| turn.0 >= number).await;
    turn.send_if_modified(|turn| turn.0 == number && !std::mem::replace(&mut turn.1, true))
}

impl ProduceService {
    /// Serves [`crate::cluster::calls::AppendStaged`].
    pub(crate) async fn handle_append_staged(
        self: &Arc<Self>,
        reference: StagedReference,
    ) -> Result<(Bytes, u32), Refusal> {
        let turn = self.staged_appends.turn_of(&reference, self.env.clock.monotonic());
        let result = timeout(APPEND_TIMEOUT, self.append_staged(&reference, &turn)).await;
        let result = result.unwrap_or(Err(StagedError::TimedOut));
        if result.is_err() {
            turn.send_replace(FAILED_LANE);
        }
        let (outcomes, read_time) = result?;
        let next_bundle =
            self.process.staging().map(|staging| staging.time_until_next_bundle()).unwrap_or_default();
        Ok((encode_outcomes(&outcomes), next_bundle.saturating_sub(read_time).as_millis() as u32))
    }

    /// Serves [`crate::cluster::calls::AppendStagedForHeld`].
    pub(crate) async fn handle_append_staged_for_held(
        self: &Arc<Self>,
        reference: StagedReference,
    ) -> Result<(Bytes, u32), Refusal> {
        let _held = self.local_shards.held_clients().hold("");
        self.handle_append_staged(reference).await
    }

    /// Returns the outcomes, and the time that it took to read the batches.
    async fn append_staged(
        self: &Arc<Self>,
        reference: &StagedReference,
        turn: &watch::Sender<Turn>,
    ) -> Result<(Vec<Outcome>, Duration), StagedError> {
        let (state, range) = (&self.staged_appends, &reference.location.range);
        let (bytes, mut memory) = (range.end.saturating_sub(range.start) as usize, state.memory.lease());
        memory.set(bytes);
        if state.memory.used() > state.memory.limit().max(bytes) {
            return Err(StagedError::Busy);
        }
        let started = self.env.clock.monotonic();
        let staged = self.process.staging().ok_or(StagedError::NoStore)?.read(&reference.location).await?;
        let requests = decode_requests(staged.ok_or(StagedError::Missing)?, reference.checksum)?;
        let read_time = self.env.clock.monotonic().saturating_sub(started);
        let checks: Vec<_> = requests.into_iter().map(|request| self.check_staged(request)).collect();
        let batches = join_all(checks).await.into_iter().flatten().collect();

        if !planted(Bug::RelayOutOfOrder) && !claim_turn(turn, reference.number).await {
            return Err(StagedError::OutOfTurn);
        }
        let (mut submissions, mut outcomes) = state.plan(batches, self.env.clock.monotonic());
        let pinned_bytes = bytes / submissions.len().max(1);
        let commands: Vec<_> =
            submissions.iter_mut().map(|each| std::mem::take(&mut each.commands)).collect();
        let mut appends = Vec::new();
        for (submission, commands) in submissions.iter().zip(commands) {
            appends.push(submission.shard.shard.submit_revocable(
                commands,
                Ack::Durable,
                pinned_bytes,
                Patience::None,
            ));
        }
        // The first poll queues the batches. They have lingered at the proxy, so only a put budget may hold them again.
        let mut appends = pin!(unconstrained(join_all(appends)));
        let first_poll = poll_fn(|context| Poll::Ready(appends.as_mut().poll(context))).await;
        turn.send_modify(|turn| *turn = (reference.number.saturating_add(1), false).max(*turn));
        submissions.iter().for_each(|submission| submission.shard.shard.expedite());

        let results = match first_poll {
            Poll::Ready(results) => results,
            Poll::Pending => appends.await,
        };
        for (submission, result) in submissions.iter().zip(results) {
            let mut replies = result.map(Vec::into_iter);
            for &(position, partition) in &submission.targets {
                match &mut replies {
                    Ok(replies) => apply_reply(self, partition, replies.next(), &mut outcomes[position]),
                    Err(error) => outcomes[position].error_code = errors::shard_error_code(error),
                }
            }
        }
        Ok((outcomes, read_time))
    }

    /// Makes the checks that need the partitions' state: their location, and the transactions of their batches.
    async fn check_staged(&self, request: StagedRequest) -> Vec<CheckedBatch> {
        let mut checked = Vec::with_capacity(request.batches.len());
        for staged in request.batches {
            let id = staged.partition;
            let sequence = BatchSequence::of("", Uuid(id.topic.0), id.index, staged.batch.header());
            let admitted = self.locate_staged(id).map(|located| (located, produce_command(self, staged)));
            checked.push(CheckedBatch { sequence, admitted });
        }
        let mut commands = Vec::new();
        for (located, command) in checked.iter_mut().flat_map(|each| &mut each.admitted) {
            commands.push((&located.shard, command));
        }
        let refused =
            transactions::join(&self.coordinators, request.version, &request.transactional_id, commands)
                .await
                .refused;
        for (number, each) in checked.iter_mut().filter(|each| each.admitted.is_ok()).enumerate() {
            if let Some(&code) = refused.get(&number) {
                each.admitted = Err(BatchRejection::new(
                    code,
                    errors::unverified_batch_message(code).unwrap_or_default(),
                ));
            }
        }
        checked
    }

    /// The proxy's metadata may be newer or older than this broker's, so every mismatch is retriable.
    fn locate_staged(&self, id: PartitionId) -> Result<LocatedPartition, BatchRejection> {
        let image = self.local_shards.image.load();
        let class = image.partition(id).and_then(|partition| image.class_of(partition.shard));
        match self.metadata.topic("", Uuid(id.topic.0)) {
            Ok(topic) if class == Some(StorageClass::Object) => locate_writable(self, &topic, id.index),
            _ => Err(BatchRejection::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "")),
        }
    }
}
