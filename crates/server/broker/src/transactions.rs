//! Transactions, for the handlers. The rules are in `klamm-transaction`; here its machine is asked, at this broker or at the one that
//! coordinates the transactional id. `marker_sender` tells the participants of a transaction that it ended.

mod commit_gate;
mod deadlines;
mod endings;
mod marker_sender;
mod producing;
mod refusal_log;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use klamm_transaction::{Command, Participants, Producer, Reply, Request, TransactionError};

use crate::{Broker, cluster::peer_rpc::JOIN, groups::coordinators::ask_transactions};

pub(crate) use commit_gate::{CommitGate, LEASE};
pub(crate) use marker_sender::run;
pub(crate) use producing::join;
pub(crate) use refusal_log::log_refused_end;

/// How long a request waits for the end of the last transaction. After that, the client is told to ask again.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// After this time it looks again in any case.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long another coordinator may take.
const CALL_MAX: Duration = Duration::from_secs(4);

/// Kafka's code of the same name.
fn code(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::InvalidProducerIdMapping => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        TransactionError::ProducerFenced => ErrorCode::PRODUCER_FENCED,
        TransactionError::ConcurrentTransactions => ErrorCode::CONCURRENT_TRANSACTIONS,
        TransactionError::InvalidTxnState => ErrorCode::INVALID_TXN_STATE,
        TransactionError::NotInTransaction => ErrorCode::TRANSACTION_ABORTABLE,
    }
}

/// The code for a client that may not know newer ones (KIP-588, KIP-1050).
pub(crate) fn known_to(code: ErrorCode, knows_fenced: bool, knows_abortable: bool) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED if !knows_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if !knows_abortable => ErrorCode::INVALID_TXN_STATE,
        code => code,
    }
}

fn with_producer_id(request: Request, id: i64) -> Request {
    match request {
        Request::Begin { timeout_ms, was, .. } => Request::Begin { timeout_ms, was, fresh: Some(id) },
        Request::End { producer, commit, raises_epoch, .. } => {
            Request::End { producer, commit, raises_epoch, fresh: Some(id) }
        }
        other => other,
    }
}

/// What is to take part in a transaction.
pub(crate) struct Joining {
    pub(crate) producer: Producer,
    pub(crate) participants: Participants,
    /// Whether it takes part from now on. Older clients have added it before.
    pub(crate) adds: bool,
}

impl Joining {
    /// A group's offsets.
    pub(crate) fn group(producer: Producer, group: &str, adds: bool) -> Self {
        let participants = Participants { groups: [group.into()].into(), ..Participants::default() };
        Self { producer, participants, adds }
    }

    /// Partitions.
    pub(crate) fn partitions(producer: Producer, partitions: BTreeSet<PartitionId>, adds: bool) -> Self {
        let participants = Participants { partitions, ..Participants::default() };
        Self { producer, participants, adds }
    }

    fn request(self) -> Request {
        let Self { producer, participants, adds } = self;
        match adds {
            true => Request::Join { producer, participants },
            false => Request::Verify { producer, participants },
        }
    }

    fn encode(&self, id: &str) -> Bytes {
        let mut out = PayloadWriter::default();
        out.bytes(id.as_bytes());
        out.i64(self.producer.id);
        out.i32(self.producer.epoch.into());
        out.u8(self.adds.into());
        self.participants.encode(&mut out);
        out.finish().concat().into()
    }

    fn decode(body: Bytes) -> Result<(String, Self), Corrupt> {
        let mut input = PayloadReader::new(body);
        let (id, producer_id, epoch) = (input.text()?, input.i64()?, input.i32()?);
        let epoch = epoch.try_into().map_err(|_| Corrupt("a producer's epoch"))?;
        let adds = input.u8()? == 1;
        let participants = Participants::decode(&mut input)?;
        Ok((id, Self { producer: Producer { id: producer_id, epoch }, participants, adds }))
    }
}

impl Broker {
    /// Asks the coordinator of a transactional id, which is served here. Waits for the end of the last transaction, so that clients need
    /// not ask again and again.
    pub(crate) async fn transact(&self, id: &str, mut request: Request) -> Result<Reply, ErrorCode> {
        let began = self.env.clock.monotonic();
        loop {
            let shard = self.groups_of(id)?;
            let ended = shard.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            let command = Command { id: id.into(), request: request.clone() };
            let permit = match request {
                Request::End { commit: true, .. } => Some(self.commit_gate.enter(&*self.env.clock).await),
                _ => None,
            };
            let reply = ask_transactions(&shard.shard, command).await;
            drop(permit);
            match reply.map_err(|_| ErrorCode::NOT_COORDINATOR)? {
                Reply::NeedsProducerId => request = with_producer_id(request, self.producer_id().await?),
                Reply::Refused(TransactionError::ConcurrentTransactions)
                    if self.env.clock.monotonic() - began < WAIT_MAX =>
                {
                    let _ = tokio::time::timeout(LOOK_AGAIN, ended).await;
                }
                Reply::Refused(error) => return Err(code(error)),
                Reply::Full => return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
                Reply::TooLarge => return Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                reply => return Ok(reply),
            }
        }
    }

    async fn join_here(&self, id: &str, joining: Joining) -> Result<u64, ErrorCode> {
        // This broker may hear of a new topic later than others. At the end of the transaction it would take the partition for a deleted one.
        let image = self.parts.image.load();
        if joining.participants.partitions.iter().any(|partition| image.partition(*partition).is_none()) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        match self.transact(id, joining.request()).await? {
            Reply::Joined(number) => Ok(number),
            _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }

    /// Has partitions or groups take part in a transaction, or makes sure that they do. Gives the transaction's number.
    pub(crate) async fn join_transaction(&self, id: &str, joining: Joining) -> Result<u64, ErrorCode> {
        let shard = self.parts.shard_of_group(id).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let others = self.parts.others().filter(|_| !self.parts.serves(shard));
        let Some(others) = others else { return self.join_here(id, joining).await };
        let image = self.parts.image.load();
        let (owner, _) = image.owner(shard).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let told = others.call_around(&image, owner, JOIN, joining.encode(id), CALL_MAX).await;
        let mut input = PayloadReader::new(told.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?);
        match (input.i32(), input.u64()) {
            (Ok(0), Ok(number)) => Ok(number),
            (Ok(code), Ok(_)) => Err(ErrorCode(i16::try_from(code).unwrap_or(-1))),
            _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }

    /// Answers [`Self::join_transaction`] of another broker.
    pub(crate) async fn answer_join(self: &Arc<Self>, body: Bytes) -> Result<Bytes, String> {
        let (id, joining) = Joining::decode(body).map_err(|corrupt| corrupt.to_string())?;
        let (code, number) = match self.join_here(&id, joining).await {
            Ok(number) => (ErrorCode::NONE, number),
            Err(code) => (code, 0),
        };
        let mut out = PayloadWriter::default();
        out.i32(code.0.into());
        out.u64(number);
        Ok(out.finish().concat().into())
    }
}
