//! Decide and replay of transactions.

use bytes::Bytes;
use klamm_machine::{Corrupt, DecideContext, Decision, Machine, ReplayContext, SnapshotPair, SpaceError};
use klamm_model::{Bug, ProducerId, planted};

use crate::{
    Command, Participants, Producer, Reply, Request, Stage, Transaction, TransactionError, TransactionRecord,
    TransactionalId, Transactions, snapshot,
};

type Decided = Decision<TransactionRecord, Reply>;

/// Clients give up upon most refusals, so an owner that was replaced must not tell them.
fn refuse(error: TransactionError) -> Decided {
    Decision::proven(Reply::Refused(error))
}

impl Transaction {
    fn new(producer: Producer) -> Self {
        Self {
            producer,
            before: None,
            marker: producer,
            timeout_ms: 0,
            stage: Stage::Empty,
            number: 0,
            started_ms: -1,
            changed_ms: 0,
            participants: Participants::default(),
        }
    }

    /// Why a request of a producer is refused, as far as that depends on who it is.
    fn knows(&self, producer: Producer) -> Result<(), TransactionError> {
        match producer {
            Producer { id, .. } if id != self.producer.id => Err(TransactionError::InvalidProducerIdMapping),
            _ if producer == self.producer => Ok(()),
            _ => Err(TransactionError::ProducerFenced),
        }
    }

    fn begin(
        &self,
        id: TransactionalId,
        timeout_ms: i32,
        was: Option<Producer>,
        fresh: Option<ProducerId>,
    ) -> Decided {
        let is_repeated = was.is_some() && was == self.before;
        if was.is_some_and(|was| was != self.producer) && !is_repeated {
            return refuse(TransactionError::ProducerFenced);
        }
        match self.stage {
            Stage::PrepareCommit | Stage::PrepareAbort => refuse(TransactionError::ConcurrentTransactions),
            // A producer that went on since is not disturbed.
            Stage::Ongoing if is_repeated => refuse(TransactionError::ProducerFenced),
            Stage::Ongoing => {
                let refused = Reply::Refused(TransactionError::ConcurrentTransactions);
                Decision::record(self.abort(id, None), refused)
            }
            _ if is_repeated && self.producer.can_write() => Decision::proven(Reply::Producer(self.producer)),
            _ => match self.producer.next().or(fresh.map(|id| Producer { id, epoch: 0 })) {
                None => Decision::reply(Reply::NeedsProducerId),
                Some(producer) => Decision::record(
                    TransactionRecord::Begun { id, producer, before: was, timeout_ms },
                    Reply::Producer(producer),
                ),
            },
        }
    }

    /// Aborts an open transaction without its producer, which can't write any more.
    fn abort(&self, id: TransactionalId, before: Option<Producer>) -> TransactionRecord {
        let fence = if planted(Bug::KeepEpoch) { self.producer } else { self.producer.fence() };
        TransactionRecord::Ending { id, commit: false, producer: fence, before, marker: fence }
    }

    fn join(&self, id: TransactionalId, producer: Producer, mut participants: Participants) -> Decided {
        if let Err(error) = self.knows(producer) {
            return refuse(error);
        }
        if self.stage.is_ending() {
            return refuse(TransactionError::ConcurrentTransactions);
        }
        let is_open = self.stage == Stage::Ongoing;
        if is_open && self.participants.includes(&participants) {
            return Decision::proven(Reply::Joined(self.number));
        }
        if is_open {
            participants.partitions.retain(|partition| !self.participants.partitions.contains(partition));
            participants.groups.retain(|group| !self.participants.groups.contains(group));
        }
        let number = self.number + u64::from(!is_open);
        Decision::record(TransactionRecord::Joined { id, participants }, Reply::Joined(number))
    }

    fn verify(&self, producer: Producer, participants: &Participants) -> Decided {
        match self.knows(producer) {
            Err(error) => refuse(error),
            Ok(()) if self.stage.is_ending() => refuse(TransactionError::ConcurrentTransactions),
            Ok(()) if self.stage == Stage::Ongoing && self.participants.includes(participants) => {
                Decision::proven(Reply::Joined(self.number))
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
        fresh: Option<ProducerId>,
    ) -> Decided {
        if let Err(refusal) = self.check_end(producer, commit, raises_epoch) {
            return refuse(refusal.error());
        }
        if self.is_end_retry(producer, raises_epoch) {
            return match fresh {
                _ if self.producer.can_write() => Decision::proven(Reply::Producer(self.producer)),
                // The transaction timed out, and its abort exhausted the epochs.
                None => Decision::reply(Reply::NeedsProducerId),
                Some(fresh) => {
                    let (next, timeout_ms) = (Producer { id: fresh, epoch: 0 }, self.timeout_ms);
                    let begun =
                        TransactionRecord::Begun { id, producer: next, before: Some(producer), timeout_ms };
                    Decision::record(begun, Reply::Producer(next))
                }
            };
        }
        // A retry by a client that keeps its epoch changes nothing.
        if !raises_epoch && self.stage != Stage::Ongoing {
            return Decision::proven(Reply::Producer(self.producer));
        }
        let next = match raises_epoch {
            false => Some(producer),
            true => producer.next().or(fresh.map(|id| Producer { id, epoch: 0 })),
        };
        let Some(next) = next else { return Decision::reply(Reply::NeedsProducerId) };
        let marker = if raises_epoch { producer.fence() } else { producer };
        let before = if raises_epoch { Some(producer) } else { self.before };
        let record = TransactionRecord::Ending { id, commit, producer: next, before, marker };
        Decision::record(record, Reply::Producer(next))
    }
}

impl Transactions {
    fn change(&mut self, id: &TransactionalId, at: ReplayContext, change: impl FnOnce(&mut Transaction)) {
        let known = self.get(id.as_str()).expect("only ids that are known change");
        let mut transaction = Transaction::clone(known);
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

    fn decide(&self, command: Command, _: DecideContext) -> Decided {
        let Command { id, request } = command;
        let Some(known) = self.get(id.as_str()) else {
            return match request {
                Request::Begin { fresh: None, .. } => Decision::reply(Reply::NeedsProducerId),
                Request::Begin { timeout_ms, fresh: Some(fresh), .. } => {
                    let producer = Producer { id: fresh, epoch: 0 };
                    let record = TransactionRecord::Begun { id, producer, before: None, timeout_ms };
                    Decision::record(record, Reply::Producer(producer))
                }
                Request::Join { .. } | Request::Verify { .. } | Request::End { .. } => {
                    refuse(TransactionError::InvalidProducerIdMapping)
                }
                Request::Complete { .. } | Request::TimeOut { .. } | Request::Expire { .. } => {
                    Decision::reply(Reply::Done)
                }
            };
        };
        match request {
            Request::Begin { timeout_ms, was, fresh } => known.begin(id, timeout_ms, was, fresh),
            Request::Join { producer, participants } => known.join(id, producer, participants),
            Request::Verify { producer, participants } => known.verify(producer, &participants),
            Request::End { producer, commit, raises_epoch, fresh } => {
                known.end(id, producer, commit, raises_epoch, fresh)
            }
            Request::Complete { number } if known.number == number && known.stage.is_ending() => {
                Decision::record(TransactionRecord::Completed(id), Reply::Done)
            }
            Request::TimeOut { number } if known.number == number && known.stage == Stage::Ongoing => {
                // The producer may go on, if it is still there and no other has the id (KIP-588).
                Decision::record(known.abort(id, Some(known.producer)), Reply::Done)
            }
            Request::Expire { unchanged_since_ms }
                if known.changed_ms < unchanged_since_ms
                    && known.stage != Stage::Ongoing
                    && !known.stage.is_ending() =>
            {
                Decision::record(TransactionRecord::Forgotten(id), Reply::Done)
            }
            Request::Complete { .. } | Request::TimeOut { .. } | Request::Expire { .. } => {
                Decision::reply(Reply::Done)
            }
        }
    }

    fn space_bytes(command: &Command) -> Option<u64> {
        let id = command.id.as_str().len() as u64;
        match &command.request {
            Request::Begin { .. } => Some(id + 64),
            Request::Join { participants, .. } => {
                let groups: usize = participants.groups.iter().map(|group| group.len() + 4).sum();
                Some(id + 64 + (participants.partitions.len() * 20 + groups) as u64)
            }
            Request::Verify { .. } => None,
            // What was begun must come to an end, also on a full disk.
            Request::End { .. }
            | Request::Complete { .. }
            | Request::TimeOut { .. }
            | Request::Expire { .. } => None,
        }
    }

    fn refuse(_: Reply, why: SpaceError) -> Reply {
        match why {
            SpaceError::Full => Reply::Full,
            SpaceError::TooLarge => Reply::TooLarge,
        }
    }

    fn replay(&mut self, record: &TransactionRecord, at: ReplayContext) {
        match record {
            TransactionRecord::Begun { id, producer, before, timeout_ms } => {
                let number = self.get(id.as_str()).map_or(0, |known| known.number);
                let new = Transaction::new(*producer);
                let begun = Transaction {
                    before: *before,
                    timeout_ms: *timeout_ms,
                    number,
                    changed_ms: at.time_ms,
                    ..new
                };
                self.put(id, begun);
            }
            TransactionRecord::Joined { id, participants } => self.change(id, at, |transaction| {
                if transaction.stage != Stage::Ongoing {
                    assert!(!transaction.stage.is_ending(), "nobody joins a transaction that ends");
                    transaction.stage = Stage::Ongoing;
                    transaction.number += 1;
                    transaction.started_ms = at.time_ms;
                    transaction.participants = Participants::default();
                }
                transaction.participants.partitions.extend(&participants.partitions);
                transaction.participants.groups.extend(participants.groups.iter().cloned());
            }),
            TransactionRecord::Ending { id, commit, producer, before, marker } => {
                self.change(id, at, |transaction| {
                    (transaction.producer, transaction.before, transaction.marker) =
                        (*producer, *before, *marker);
                    // Without an open transaction there is nobody to tell.
                    let is_open = transaction.stage == Stage::Ongoing;
                    let stage = Stage::prepare(*commit);
                    transaction.stage = if is_open { stage } else { stage.complete() };
                });
            }
            TransactionRecord::Completed(id) => self.change(id, at, |transaction| {
                transaction.stage = transaction.stage.complete();
                transaction.participants = Participants::default();
            }),
            TransactionRecord::Forgotten(id) => self.remove(id),
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        snapshot::encode(self)
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        snapshot::restore(self, key, value)
    }
}
