//! Transaction support for the request handlers. The rules are in `klamm-transaction`. This module sends commands to that state machine, on
//! this broker or on the one that coordinates the transactional id. `marker_sender` notifies a transaction's participants when it commits
//! or aborts.

mod commit_gate;
mod deadlines;
mod endings;
mod marker_sender;
mod producing;
mod refusal_log;
mod retiring;

use std::{collections::BTreeSet, time::Duration};

use klamm_model::PartitionId;
use klamm_peer::{PeerError, Refusal};
use klamm_protocol::ErrorCode;
use klamm_transaction::{Command, Participants, Producer, Reply, Request, Stage, TransactionError};

use crate::{
    CoordinatorService, cluster::calls::JoinTransaction, groups::coordinators::submit_transaction_command,
};

pub(crate) use crate::cluster::calls::JoinTransactionRequest;
pub(crate) use commit_gate::{CommitGate, LEASE_DURATION};
pub(crate) use marker_sender::run;
pub(crate) use producing::{JoinOutcome, join};
pub(crate) use refusal_log::log_refused_end_txn;

/// How long a request waits for the previous transaction to complete. After that, the client gets CONCURRENT_TRANSACTIONS and retries.
const PREVIOUS_TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a waiting request checks whether the previous transaction has completed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a call to a coordinator on another broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Maps a state machine error to Kafka's error code.
fn code(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::InvalidProducerIdMapping => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        TransactionError::ProducerFenced => ErrorCode::PRODUCER_FENCED,
        TransactionError::ConcurrentTransactions => ErrorCode::CONCURRENT_TRANSACTIONS,
        TransactionError::InvalidTxnState => ErrorCode::INVALID_TXN_STATE,
        TransactionError::NotInTransaction => ErrorCode::TRANSACTION_ABORTABLE,
    }
}

/// Replaces an error code that the client's API version does not know with its older equivalent (KIP-588, KIP-1050).
pub(crate) fn downgrade_error_code(code: ErrorCode, knows_fenced: bool, knows_abortable: bool) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED if !knows_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if !knows_abortable => ErrorCode::INVALID_TXN_STATE,
        code => code,
    }
}

fn request_with_producer_id(request: Request, id: i64) -> Request {
    match request {
        Request::InitProducer { timeout_ms, current_producer, .. } => {
            Request::InitProducer { timeout_ms, current_producer, new_producer_id: Some(id) }
        }
        Request::End { producer, commit, raises_epoch, .. } => {
            Request::End { producer, commit, raises_epoch, new_producer_id: Some(id) }
        }
        other => other,
    }
}

impl JoinTransactionRequest {
    /// Creates a request that adds a group's offsets to the transaction or, unless `adds` is set, verifies that they were added.
    pub(crate) fn group(producer: Producer, group: &str, adds: bool) -> Self {
        let participants = Participants { groups: [group.into()].into(), ..Participants::default() };
        Self { producer, participants, adds }
    }

    /// Creates a request that adds partitions to the transaction or, unless `adds` is set, verifies that they were added.
    pub(crate) fn partitions(producer: Producer, partitions: BTreeSet<PartitionId>, adds: bool) -> Self {
        let participants = Participants { partitions, ..Participants::default() };
        Self { producer, participants, adds }
    }

    fn request(self) -> Request {
        let Self { producer, participants, adds } = self;
        match adds {
            true => Request::AddParticipants { producer, participants },
            false => Request::Verify { producer, participants },
        }
    }
}

impl CoordinatorService {
    /// Sends a request to the coordinator of a transactional id, which must be on this broker. Waits for the previous transaction to
    /// complete, which saves clients repeated retries.
    pub(crate) async fn call_transaction_coordinator(
        &self,
        id: &str,
        mut request: Request,
    ) -> Result<Reply, ErrorCode> {
        let (started, _held) = (self.env.clock.monotonic(), self.local_shards.held_clients().hold(id));
        loop {
            let shard = self.coordinator_shard(id)?;
            if !shard.retire_if_outdated(id).await.map_err(|_| ErrorCode::NOT_COORDINATOR)? {
                return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
            }
            let completed = shard.transaction_completed.notified();
            tokio::pin!(completed);
            completed.as_mut().enable();
            let command = Command { id: id.into(), request: request.clone() };
            let permit = match request {
                Request::End { commit: true, .. } => {
                    Some(self.commit_gate.acquire_permit(&*self.env.clock).await)
                }
                _ => None,
            };
            let reply = submit_transaction_command(&shard.shard, command).await;
            drop(permit);
            match reply.map_err(|_| ErrorCode::NOT_COORDINATOR)? {
                Reply::NeedsProducerId => {
                    request = request_with_producer_id(request, self.controller.producer_id().await?)
                }
                Reply::Refused(TransactionError::ConcurrentTransactions)
                    if self.env.clock.monotonic() - started < PREVIOUS_TRANSACTION_WAIT_MAX =>
                {
                    let _ = tokio::time::timeout(POLL_INTERVAL, completed).await;
                }
                Reply::Refused(error) => return Err(code(error)),
                Reply::Full => return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
                Reply::TooLarge => return Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                reply => return Ok(reply),
            }
        }
    }

    async fn join_transaction_locally(
        &self,
        id: &str,
        joining: JoinTransactionRequest,
    ) -> Result<u64, ErrorCode> {
        // This broker may learn of a new topic later than its peers. When the transaction ends, it would then mistake the partition for a
        // deleted one.
        let image = self.local_shards.image.load();
        if joining.participants.partitions.iter().any(|partition| image.partition(*partition).is_none()) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        if let Some(number) = self.find_joined(id, &joining)? {
            return Ok(number);
        }
        match self.call_transaction_coordinator(id, joining.request()).await? {
            Reply::Joined(number) => Ok(number),
            _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }

    /// Returns the transaction's number if the durable state has these participants already. That spares the coordinator a proof of
    /// ownership. An outdated number is as harmless as a delayed batch: the participants refuse a transaction that has ended.
    fn find_joined(&self, id: &str, joining: &JoinTransactionRequest) -> Result<Option<u64>, ErrorCode> {
        let (shard, local_shards) = (self.coordinator_shard(id)?, &self.local_shards);
        let has_peers = || local_shards.image.load().brokers().filter(|broker| broker.is_live()).count() > 1;
        if local_shards.is_cut_off() || local_shards.may_be_fenced(self.env.clock.monotonic()) && has_peers()
        {
            return Ok(None);
        }
        let state = shard.image.load();
        let open = state
            .transactions
            .get(id)
            .filter(|known| known.stage == Stage::Ongoing && known.producer == joining.producer);
        Ok(open.filter(|open| open.participants.includes(&joining.participants)).map(|open| open.number))
    }

    /// Adds partitions or groups to a transaction, or verifies that they are part of it. Returns the transaction's number.
    pub(crate) async fn join_transaction(
        &self,
        id: &str,
        joining: JoinTransactionRequest,
    ) -> Result<u64, ErrorCode> {
        let shard = self.local_shards.shard_of_group(id).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let peers = self.local_shards.peers().filter(|_| !self.local_shards.serves(shard));
        let Some(peers) = peers else { return self.join_transaction_locally(id, joining).await };
        let image = self.local_shards.image.load();
        let (owner, _) = image.owner(shard).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let request = (id.to_owned(), joining);
        match peers.call_or_relay(JoinTransaction, &image, owner, &request, CALL_TIMEOUT).await {
            Ok(result) => result,
            Err(PeerError::BadResponse(_)) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    /// Serves [`JoinTransaction`].
    pub(crate) async fn serve_join_transaction(
        &self,
        (id, joining): (String, JoinTransactionRequest),
    ) -> Result<Result<u64, ErrorCode>, Refusal> {
        Ok(self.join_transaction_locally(&id, joining).await)
    }
}
