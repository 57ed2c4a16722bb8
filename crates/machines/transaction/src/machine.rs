//! The `decide` and `replay` steps of the transaction state machine.

use bytes::Bytes;
use klamm_machine::{Corrupt, DecideContext, Decision, Machine, ReplayContext, SnapshotPair, SpaceError};
use klamm_model::{Bug, ProducerEpoch, ProducerId, planted};

use crate::{
    Command, Participants, Producer, Reply, Request, Stage, Transaction, TransactionError, TransactionRecord,
    TransactionalId, Transactions, snapshot,
};

type TransactionDecision = Decision<TransactionRecord, Reply>;

/// Rejects a request. Most rejections are fatal for the client, so the shard must first prove that its owner was not replaced.
fn refuse(error: TransactionError) -> TransactionDecision {
    match error {
        TransactionError::ConcurrentTransactions => Decision::reply(Reply::Refused(error)),
        _ => Decision::reply_after_ownership_proof(Reply::Refused(error)),
    }
}

impl Transaction {
    fn new(producer: Producer) -> Self {
        Self {
            producer,
            previous_producer: None,
            marker: producer,
            timeout_ms: 0,
            stage: Stage::Empty,
            number: 0,
            started_ms: -1,
            changed_ms: 0,
            participants: Participants::default(),
        }
    }

    /// Checks that `producer` has this transactional id's current producer id and epoch.
    fn check_producer(&self, producer: Producer) -> Result<(), TransactionError> {
        match producer {
            Producer { id, .. } if id != self.producer.id => Err(TransactionError::InvalidProducerIdMapping),
            _ if producer == self.producer => Ok(()),
            _ => Err(TransactionError::ProducerFenced),
        }
    }

    fn init_producer(
        &self,
        id: TransactionalId,
        timeout_ms: i32,
        current_producer: Option<Producer>,
        new_producer_id: Option<ProducerId>,
    ) -> TransactionDecision {
        let is_retry = current_producer.is_some() && current_producer == self.previous_producer;
        if current_producer.is_some_and(|current_producer| current_producer != self.producer) && !is_retry {
            return refuse(TransactionError::ProducerFenced);
        }
        match self.stage {
            Stage::PrepareCommit | Stage::PrepareAbort => refuse(TransactionError::ConcurrentTransactions),
            // This is a stale retry. It must not abort a transaction that the producer has started since.
            Stage::Ongoing if is_retry => refuse(TransactionError::ProducerFenced),
            Stage::Ongoing => {
                let refused = Reply::Refused(TransactionError::ConcurrentTransactions);
                Decision::record(self.abort(id, None), refused)
            }
            _ if is_retry && self.producer.can_write() => {
                Decision::reply_after_ownership_proof(Reply::Producer(self.producer))
            }
            _ => {
                match self.producer.with_next_epoch().or(new_producer_id.map(|id| Producer { id, epoch: 0 }))
                {
                    None => Decision::reply(Reply::NeedsProducerId),
                    Some(producer) => Decision::record(
                        TransactionRecord::ProducerInitialized {
                            id,
                            producer,
                            previous_producer: current_producer,
                            timeout_ms,
                        },
                        Reply::Producer(producer),
                    ),
                }
            }
        }
    }

    /// Returns the record that aborts an open transaction on the coordinator's initiative, and fences its producer.
    fn abort(&self, id: TransactionalId, previous_producer: Option<Producer>) -> TransactionRecord {
        let fenced = if planted(Bug::KeepEpoch) { self.producer } else { self.producer.fence() };
        TransactionRecord::EndDecided {
            id,
            commit: false,
            producer: fenced,
            previous_producer,
            marker: fenced,
        }
    }

    fn retire(&self, id: TransactionalId, producer_id: ProducerId) -> TransactionDecision {
        let (commit, marker, reply) = match self.stage {
            _ if producer_id != self.producer.id => return Decision::reply(Reply::Done),
            Stage::PrepareCommit | Stage::PrepareAbort => {
                return refuse(TransactionError::ConcurrentTransactions);
            }
            Stage::Ongoing => {
                (false, self.producer.fence(), Reply::Refused(TransactionError::ConcurrentTransactions))
            }
            stage => (stage == Stage::CompleteCommit, self.marker, Reply::Done),
        };
        let producer = Producer { epoch: ProducerEpoch::MAX, ..self.producer };
        Decision::record(
            TransactionRecord::EndDecided { id, commit, producer, previous_producer: None, marker },
            reply,
        )
    }

    fn add_participants(
        &self,
        id: TransactionalId,
        producer: Producer,
        mut participants: Participants,
    ) -> TransactionDecision {
        if let Err(error) = self.check_producer(producer) {
            return refuse(error);
        }
        if self.stage.awaits_markers() {
            return refuse(TransactionError::ConcurrentTransactions);
        }
        let is_open = self.stage == Stage::Ongoing;
        if is_open && self.participants.includes(&participants) {
            return Decision::reply_after_ownership_proof(Reply::Joined(self.number));
        }
        if is_open {
            participants.partitions.retain(|partition| !self.participants.partitions.contains(partition));
            participants.groups.retain(|group| !self.participants.groups.contains(group));
        }
        let number = self.number + u64::from(!is_open);
        Decision::record(TransactionRecord::ParticipantsAdded { id, participants }, Reply::Joined(number))
    }

    fn verify(&self, producer: Producer, participants: &Participants) -> TransactionDecision {
        match self.check_producer(producer) {
            Err(error) => refuse(error),
            Ok(()) if self.stage.awaits_markers() => refuse(TransactionError::ConcurrentTransactions),
            Ok(()) if self.stage == Stage::Ongoing && self.participants.includes(participants) => {
                Decision::reply_after_ownership_proof(Reply::Joined(self.number))
            }
            Ok(()) => refuse(TransactionError::NotInTransaction),
        }
    }

    fn end(
        &self,
        id: TransactionalId,
        producer: Producer,
        commit: bool,
        raises_epoch: bool,
        new_producer_id: Option<ProducerId>,
    ) -> TransactionDecision {
        if let Err(refusal) = self.check_end(producer, commit, raises_epoch) {
            return refuse(refusal.error());
        }
        if self.is_end_retry(producer, raises_epoch) {
            return match new_producer_id {
                _ if self.producer.can_write() => {
                    Decision::reply_after_ownership_proof(Reply::Producer(self.producer))
                }
                // The transaction timed out, and its abort exhausted the epochs.
                None => Decision::reply(Reply::NeedsProducerId),
                Some(new_producer_id) => {
                    let (next, timeout_ms) = (Producer { id: new_producer_id, epoch: 0 }, self.timeout_ms);
                    let initialized = TransactionRecord::ProducerInitialized {
                        id,
                        producer: next,
                        previous_producer: Some(producer),
                        timeout_ms,
                    };
                    Decision::record(initialized, Reply::Producer(next))
                }
            };
        }
        // A retry by a client that keeps its epoch changes nothing.
        if !raises_epoch && self.stage != Stage::Ongoing {
            return Decision::reply_after_ownership_proof(Reply::Producer(self.producer));
        }
        let next = match raises_epoch {
            false => Some(producer),
            true => producer.with_next_epoch().or(new_producer_id.map(|id| Producer { id, epoch: 0 })),
        };
        let Some(next) = next else { return Decision::reply(Reply::NeedsProducerId) };
        let marker = if raises_epoch { producer.fence() } else { producer };
        let previous_producer = if raises_epoch { Some(producer) } else { self.previous_producer };
        let record = TransactionRecord::EndDecided { id, commit, producer: next, previous_producer, marker };
        Decision::record(record, Reply::Producer(next))
    }
}

impl Transactions {
    fn update(&mut self, id: &TransactionalId, at: ReplayContext, change: impl FnOnce(&mut Transaction)) {
        let current = self.get(id.as_str()).expect("a record only changes an existing transactional id");
        let mut transaction = Transaction::clone(current);
        transaction.changed_ms = at.time_ms;
        change(&mut transaction);
        self.put(id, transaction);
    }
}

impl Machine for Transactions {
    const CONTENTS: &'static str = "transactions";

    type Command = Command;
    type Reply = Reply;
    type Record = TransactionRecord;

    fn decide(&self, command: Command, _: DecideContext) -> TransactionDecision {
        let Command { id, request } = command;
        let Some(transaction) = self.get(id.as_str()) else {
            return match request {
                Request::InitProducer { new_producer_id: None, .. } => {
                    Decision::reply(Reply::NeedsProducerId)
                }
                Request::InitProducer { timeout_ms, new_producer_id: Some(new_producer_id), .. } => {
                    let producer = Producer { id: new_producer_id, epoch: 0 };
                    let record = TransactionRecord::ProducerInitialized {
                        id,
                        producer,
                        previous_producer: None,
                        timeout_ms,
                    };
                    Decision::record(record, Reply::Producer(producer))
                }
                Request::AddParticipants { .. } | Request::Verify { .. } | Request::End { .. } => {
                    refuse(TransactionError::InvalidProducerIdMapping)
                }
                Request::Complete { .. }
                | Request::TimeOut { .. }
                | Request::Expire { .. }
                | Request::Retire { .. } => Decision::reply(Reply::Done),
            };
        };
        match request {
            Request::InitProducer { timeout_ms, current_producer, new_producer_id } => {
                transaction.init_producer(id, timeout_ms, current_producer, new_producer_id)
            }
            Request::AddParticipants { producer, participants } => {
                transaction.add_participants(id, producer, participants)
            }
            Request::Verify { producer, participants } => transaction.verify(producer, &participants),
            Request::End { producer, commit, raises_epoch, new_producer_id } => {
                transaction.end(id, producer, commit, raises_epoch, new_producer_id)
            }
            Request::Retire { producer_id } => transaction.retire(id, producer_id),
            Request::Complete { number }
                if transaction.number == number && transaction.stage.awaits_markers() =>
            {
                Decision::record(TransactionRecord::Completed(id), Reply::Done)
            }
            Request::TimeOut { number }
                if transaction.number == number && transaction.stage == Stage::Ongoing =>
            {
                // The producer may recover with its old epoch, unless another producer takes the id first (KIP-588).
                Decision::record(transaction.abort(id, Some(transaction.producer)), Reply::Done)
            }
            Request::Expire { unchanged_since_ms }
                if transaction.changed_ms < unchanged_since_ms
                    && transaction.stage != Stage::Ongoing
                    && !transaction.stage.awaits_markers() =>
            {
                Decision::record(TransactionRecord::Expired(id), Reply::Done)
            }
            Request::Complete { .. } | Request::TimeOut { .. } | Request::Expire { .. } => {
                Decision::reply(Reply::Done)
            }
        }
    }

    fn space_bytes(command: &Command) -> Option<u64> {
        let id = command.id.as_str().len() as u64;
        match &command.request {
            Request::InitProducer { .. } => Some(id + 64),
            Request::AddParticipants { participants, .. } => {
                let groups: usize = participants.groups.iter().map(|group| group.len() + 4).sum();
                Some(id + 64 + (participants.partitions.len() * 20 + groups) as u64)
            }
            Request::Verify { .. } => None,
            // A transaction that has started must be able to end, even on a full disk.
            Request::End { .. }
            | Request::Complete { .. }
            | Request::TimeOut { .. }
            | Request::Expire { .. }
            | Request::Retire { .. } => None,
        }
    }

    fn refuse(_: Reply, reason: SpaceError) -> Reply {
        match reason {
            SpaceError::Full => Reply::Full,
            SpaceError::TooLarge => Reply::TooLarge,
        }
    }

    fn replay(&mut self, record: &TransactionRecord, at: ReplayContext) {
        match record {
            TransactionRecord::ProducerInitialized { id, producer, previous_producer, timeout_ms } => {
                let number = self.get(id.as_str()).map_or(0, |current| current.number);
                let new = Transaction::new(*producer);
                let initialized = Transaction {
                    previous_producer: *previous_producer,
                    timeout_ms: *timeout_ms,
                    number,
                    changed_ms: at.time_ms,
                    ..new
                };
                self.put(id, initialized);
            }
            TransactionRecord::ParticipantsAdded { id, participants } => self.update(id, at, |transaction| {
                if transaction.stage != Stage::Ongoing {
                    assert!(
                        !transaction.stage.awaits_markers(),
                        "no participant is added to a transaction that is ending"
                    );
                    transaction.stage = Stage::Ongoing;
                    transaction.number += 1;
                    transaction.started_ms = at.time_ms;
                    transaction.participants = Participants::default();
                }
                transaction.participants.partitions.extend(&participants.partitions);
                transaction.participants.groups.extend(participants.groups.iter().cloned());
            }),
            TransactionRecord::EndDecided { id, commit, producer, previous_producer, marker } => {
                self.update(id, at, |transaction| {
                    (transaction.producer, transaction.previous_producer, transaction.marker) =
                        (*producer, *previous_producer, *marker);
                    // Without an open transaction there are no markers to send, so it is complete at once.
                    let is_open = transaction.stage == Stage::Ongoing;
                    let stage = Stage::prepare(*commit);
                    transaction.stage = if is_open { stage } else { stage.complete() };
                });
            }
            TransactionRecord::Completed(id) => self.update(id, at, |transaction| {
                transaction.stage = transaction.stage.complete();
                transaction.participants = Participants::default();
            }),
            TransactionRecord::Expired(id) => self.remove(id),
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        snapshot::encode(self)
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        snapshot::restore(self, key, value)
    }
}
