//! Tests of the transaction state machine, request by request.

use klamm_machine::{DecideContext, Machine as _, PayloadReader, PayloadWriter, Record as _, ReplayContext};
use klamm_model::{Epoch, PartitionId, Slot, TopicId};

use crate::{
    Command, EndRefusal, Participants, Producer, Reply, Request, Stage, TransactionError as Error,
    TransactionRecord, Transactions,
};

const TIMEOUT_MS: i32 = 60_000;

/// Decides requests and replays their records, as a shard would.
#[derive(Default)]
struct Harness {
    machine: Transactions,
    now_ms: i64,
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

fn partition(index: i32) -> Participants {
    let partition = PartitionId { topic: TopicId([7; 16]), index };
    Participants { partitions: [partition].into(), ..Participants::default() }
}

impl Harness {
    fn apply(&mut self, request: Request) -> Reply {
        let command = Command { id: "t".into(), request };
        let decision = self.machine.decide(command, DecideContext { epoch: Epoch(1), wall_ms: self.now_ms });
        if let Some(record) = decision.record {
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            let mut input = PayloadReader::new(out.finish().concat().into());
            assert_eq!(TransactionRecord::decode(&mut input).unwrap(), record);
            input.finish().unwrap();
            self.machine
                .replay(&record, ReplayContext { slot: Slot(0), epoch: Epoch(1), time_ms: self.now_ms });
            let mut restored = Transactions::default();
            self.machine
                .snapshot()
                .into_iter()
                .for_each(|(key, value)| restored.restore(key, value).unwrap());
            assert_eq!(restored, self.machine);
        }
        decision.reply
    }

    fn init_producer(&mut self, current_producer: Option<Producer>) -> Reply {
        let request = |new_producer_id| Request::InitProducer {
            timeout_ms: TIMEOUT_MS,
            current_producer,
            new_producer_id,
        };
        match self.apply(request(None)) {
            Reply::NeedsProducerId => self.apply(request(Some(1000 + self.now_ms))),
            reply => reply,
        }
    }

    fn add_partition(&mut self, producer: Producer, index: i32) -> Reply {
        self.apply(Request::AddParticipants { producer, participants: partition(index) })
    }

    fn end(&mut self, producer: Producer, commit: bool, raises_epoch: bool) -> Reply {
        let request = |new_producer_id| Request::End { producer, commit, raises_epoch, new_producer_id };
        match self.apply(request(None)) {
            Reply::NeedsProducerId => self.apply(request(Some(2000 + self.now_ms))),
            reply => reply,
        }
    }

    /// Asserts that the request is refused with this error, and returns the reason.
    #[track_caller]
    fn refusal(&mut self, producer: Producer, commit: bool, raises_epoch: bool, error: Error) -> EndRefusal {
        assert_eq!(self.end(producer, commit, raises_epoch), Reply::Refused(error));
        let refusal = self.machine.check_end("t", producer, commit, raises_epoch).unwrap_err();
        assert_eq!(refusal.error(), error);
        refusal
    }

    fn complete(&mut self) {
        let number = self.machine.get("t").unwrap().number;
        self.apply(Request::Complete { number });
    }

    fn stage(&self) -> Stage {
        self.machine.get("t").unwrap().stage
    }
}

#[test]
fn serves_a_client_that_keeps_its_epoch() {
    let mut harness = Harness::default();
    let client = producer(1000, 0);
    assert_eq!(harness.add_partition(client, 0), Reply::Refused(Error::InvalidProducerIdMapping));
    assert_eq!(harness.init_producer(None), Reply::Producer(client));
    assert_eq!(harness.end(client, true, false), Reply::Refused(Error::InvalidTxnState), "nothing was begun");
    assert_eq!(harness.add_partition(client, 0), Reply::Joined(1));
    assert_eq!(harness.add_partition(client, 0), Reply::Joined(1));
    assert_eq!(harness.add_partition(client, 1), Reply::Joined(1));
    assert_eq!(harness.end(client, true, false), Reply::Producer(client));
    assert_eq!(harness.machine.ending().count(), 1);
    assert_eq!(harness.add_partition(client, 0), Reply::Refused(Error::ConcurrentTransactions));
    assert_eq!(harness.end(client, true, false), Reply::Producer(client), "a retry");
    assert_eq!(harness.end(client, false, false), Reply::Refused(Error::InvalidTxnState));
    harness.complete();
    assert_eq!(harness.stage(), Stage::CompleteCommit);
    let verify = Request::Verify { producer: client, participants: partition(0) };
    assert_eq!(harness.apply(verify.clone()), Reply::Refused(Error::NotInTransaction));
    assert_eq!(harness.add_partition(client, 0), Reply::Joined(2), "the next transaction");
    assert_eq!(harness.apply(verify), Reply::Joined(2));
    assert_eq!(harness.machine.get("t").unwrap().participants, partition(0));
}

#[test]
fn serves_a_client_that_raises_its_epoch() {
    let mut harness = Harness::default();
    let client = producer(1000, 0);
    harness.init_producer(None);
    harness.add_partition(client, 0);
    let next = producer(1000, 1);
    assert_eq!(harness.end(client, false, true), Reply::Producer(next));
    assert_eq!(harness.machine.get("t").unwrap().marker, next, "late writes are behind the marker's epoch");
    assert_eq!(harness.end(client, false, true), Reply::Producer(next), "a retry after a lost response");
    assert_eq!(harness.end(next, false, true), Reply::Refused(Error::ConcurrentTransactions));
    harness.complete();
    assert_eq!(harness.end(client, true, true), Reply::Refused(Error::InvalidTxnState));
    assert_eq!(harness.add_partition(client, 0), Reply::Refused(Error::ProducerFenced));
    assert_eq!(harness.end(next, true, true), Reply::Refused(Error::InvalidTxnState));
    let later = producer(1000, 2);
    assert_eq!(
        harness.end(next, false, true),
        Reply::Producer(later),
        "an abort is allowed without an open transaction"
    );
    assert_eq!(harness.stage(), Stage::CompleteAbort);
    assert_eq!(harness.add_partition(later, 3), Reply::Joined(2));
    assert_eq!(harness.end(next, false, true), Reply::Refused(Error::ProducerFenced), "a late repetition");
}

#[test]
fn epoch_exhaustion_assigns_a_new_producer_id() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    let mut client = producer(1000, 0);
    for epoch in 1..i16::MAX {
        client = producer(1000, epoch);
        assert_eq!(harness.init_producer(None), Reply::Producer(client));
    }
    harness.now_ms = 5;
    harness.add_partition(client, 0);
    assert_eq!(harness.end(client, true, true), Reply::Producer(producer(2005, 0)));
    assert_eq!(harness.machine.get("t").unwrap().marker, producer(1000, i16::MAX));
    assert_eq!(
        harness.end(client, true, true),
        Reply::Producer(producer(2005, 0)),
        "a retry after a lost response"
    );
}

/// An abort by the broker may raise the epoch to its maximum. A producer that wrote with that epoch could never be fenced.
#[test]
fn never_assigns_the_maximum_epoch_to_a_producer() {
    for sends_end_txn in [false, true] {
        let mut harness = Harness::default();
        harness.init_producer(None);
        let mut client = producer(1000, 0);
        while client.epoch < i16::MAX - 1 {
            client.epoch += 1;
            assert_eq!(harness.init_producer(None), Reply::Producer(client));
        }
        harness.add_partition(client, 0);
        harness.now_ms = i64::from(TIMEOUT_MS);
        harness.apply(Request::TimeOut { number: 1 });
        let send = |harness: &mut Harness| {
            if sends_end_txn { harness.end(client, false, true) } else { harness.init_producer(Some(client)) }
        };
        assert_eq!(send(&mut harness), Reply::Refused(Error::ConcurrentTransactions));
        harness.complete();
        let fresh = if sends_end_txn { 62_000 } else { 61_000 };
        assert_eq!(send(&mut harness), Reply::Producer(producer(fresh, 0)));
    }
}

#[test]
fn a_new_producer_aborts_and_fences_the_old_one() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    let old = producer(1000, 0);
    harness.add_partition(old, 0);
    assert_eq!(harness.init_producer(None), Reply::Refused(Error::ConcurrentTransactions));
    assert_eq!(harness.stage(), Stage::PrepareAbort);
    assert_eq!(harness.end(old, true, false), Reply::Refused(Error::ProducerFenced));
    assert_eq!(harness.init_producer(None), Reply::Refused(Error::ConcurrentTransactions));
    harness.complete();
    let new = producer(1000, 2);
    assert_eq!(harness.init_producer(None), Reply::Producer(new), "above the epoch of the markers");
    assert_eq!(harness.init_producer(Some(old)), Reply::Refused(Error::ProducerFenced));
    harness.add_partition(new, 0);
    assert_eq!(harness.init_producer(Some(old)), Reply::Refused(Error::ProducerFenced));
    assert_eq!(harness.stage(), Stage::Ongoing, "a fenced producer disturbs nobody");
}

/// The epoch bump of KIP-360.
#[test]
fn raises_the_epoch_to_recover_from_an_error() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    let (old, new) = (producer(1000, 0), producer(1000, 1));
    assert_eq!(harness.init_producer(Some(old)), Reply::Producer(new));
    assert_eq!(harness.init_producer(Some(old)), Reply::Producer(new), "a retry after a lost response");
    assert_eq!(harness.init_producer(Some(new)), Reply::Producer(producer(1000, 2)));
    assert_eq!(harness.init_producer(Some(old)), Reply::Refused(Error::ProducerFenced));
    assert_eq!(harness.init_producer(Some(producer(77, 0))), Reply::Refused(Error::ProducerFenced));
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    let client = producer(1000, 0);
    harness.add_partition(client, 0);

    harness.apply(Request::TimeOut { number: 0 });
    assert_eq!(harness.stage(), Stage::Ongoing, "another transaction was meant");
    harness.apply(Request::TimeOut { number: 1 });
    assert_eq!(harness.stage(), Stage::PrepareAbort);
    assert_eq!(harness.add_partition(client, 1), Reply::Refused(Error::ProducerFenced));
    harness.complete();
    assert_eq!(
        harness.init_producer(Some(client)),
        Reply::Producer(producer(1000, 1)),
        "the producer may recover"
    );
}

#[test]
fn expires_idle_transactional_ids() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    let client = producer(1000, 0);
    harness.add_partition(client, 0);
    harness.apply(Request::Expire { unchanged_since_ms: i64::MAX });
    assert!(harness.machine.get("t").is_some(), "a transaction is open");
    harness.end(client, true, false);
    harness.apply(Request::Expire { unchanged_since_ms: i64::MAX });
    assert!(harness.machine.get("t").is_some(), "the markers are still being sent");
    harness.complete();
    harness.apply(Request::Expire { unchanged_since_ms: 0 });
    assert!(harness.machine.get("t").is_some(), "it was used since");
    harness.apply(Request::Expire { unchanged_since_ms: 1 });
    assert_eq!(harness.machine, Transactions::default());
}

#[test]
fn end_by_another_producer_is_refused_with_its_reason() {
    use EndRefusal::{EpochMismatch, ProducerIdMismatch, UnknownTransactionalId};
    for raises_epoch in [false, true] {
        let mut harness = Harness::default();
        let (client, unmapped) = (producer(1000, 0), Error::InvalidProducerIdMapping);
        assert_eq!(harness.refusal(client, true, raises_epoch, unmapped), UnknownTransactionalId);
        harness.init_producer(None);
        harness.add_partition(client, 0);
        assert_eq!(harness.refusal(producer(7, 0), true, raises_epoch, unmapped), ProducerIdMismatch);
        assert_eq!(
            harness.refusal(producer(1000, 1), true, raises_epoch, Error::ProducerFenced),
            EpochMismatch
        );
        assert_eq!(harness.machine.check_end("t", client, true, raises_epoch), Ok(()));
    }
}

#[test]
fn end_with_the_opposite_result_is_refused_with_its_reason() {
    for raises_epoch in [false, true] {
        for (commit, reason) in [(true, EndRefusal::AlreadyCommitted), (false, EndRefusal::AlreadyAborted)] {
            let mut harness = Harness::default();
            let client = producer(1000, 0);
            harness.init_producer(None);
            harness.add_partition(client, 0);
            harness.end(client, commit, raises_epoch);
            assert_eq!(harness.refusal(client, !commit, raises_epoch, Error::InvalidTxnState), reason);
            harness.complete();
            assert_eq!(harness.refusal(client, !commit, raises_epoch, Error::InvalidTxnState), reason);
        }
    }
}

/// The Java producer can send EndTxn ahead of the transaction's batches. Accepting that commit would lose them silently.
#[test]
fn commit_that_overtakes_its_batches_is_refused() {
    use EndRefusal::{MarkersPending, NoOpenTransaction};
    let mut harness = Harness::default();
    let (client, next) = (producer(1000, 0), producer(1000, 1));
    harness.init_producer(None);
    assert_eq!(harness.refusal(client, true, true, Error::InvalidTxnState), NoOpenTransaction);
    harness.add_partition(client, 0);
    assert_eq!(harness.end(client, true, true), Reply::Producer(next));
    assert_eq!(harness.refusal(next, true, true, Error::ConcurrentTransactions), MarkersPending);
    harness.complete();
    assert_eq!(harness.refusal(next, true, true, Error::InvalidTxnState), NoOpenTransaction);
}

#[test]
fn commit_after_the_timeout_is_refused_with_its_reason() {
    let mut harness = Harness::default();
    let client = producer(1000, 0);
    harness.init_producer(None);
    harness.add_partition(client, 0);
    harness.now_ms = i64::from(TIMEOUT_MS);
    harness.apply(Request::TimeOut { number: 1 });
    harness.complete();
    assert_eq!(harness.refusal(client, true, true, Error::InvalidTxnState), EndRefusal::AlreadyAborted);
    assert_eq!(harness.refusal(client, true, false, Error::ProducerFenced), EndRefusal::EpochMismatch);
}

#[test]
fn newly_ending_names_only_the_changes() {
    let mut harness = Harness::default();
    harness.init_producer(None);
    harness.add_partition(producer(1000, 0), 0);
    harness.end(producer(1000, 0), true, false);
    let ending = crate::Transaction::clone(harness.machine.get("t").unwrap());
    let mut state = Transactions::default();
    for number in 0..3000 {
        let (before, id) = (state.clone(), (number * 7919 % 3001).to_string());
        state.put(&id.as_str().into(), ending.clone());
        if number % 3 == 2 {
            state.remove(&((number - 1) * 7919 % 3001).to_string().as_str().into());
        }
        assert_eq!(Vec::from_iter(state.newly_awaiting_markers(&before).map(|id| id.as_str())), [id]);
    }
    assert_eq!(state.newly_awaiting_markers(&Transactions::default()).count(), 2000);
}

#[test]
fn a_retired_id_ends_its_transaction_as_decided_and_gets_a_new_producer_id() {
    for commit in [false, true] {
        let (mut harness, old) = (Harness::default(), producer(1000, 0));
        harness.init_producer(None);
        harness.apply(Request::AddParticipants { producer: old, participants: partition(0) });
        if commit {
            harness.apply(Request::End { producer: old, commit, raises_epoch: false, new_producer_id: None });
        }
        assert_eq!(
            harness.apply(Request::Retire { producer_id: old.id }),
            Reply::Refused(Error::ConcurrentTransactions)
        );
        harness.apply(Request::Complete { number: 1 });
        assert_eq!(harness.apply(Request::Retire { producer_id: old.id }), Reply::Done);
        assert_eq!(harness.machine.get("t").unwrap().stage == Stage::CompleteCommit, commit);
        let join = Request::AddParticipants { producer: old, participants: partition(0) };
        assert_eq!(harness.apply(join), Reply::Refused(Error::ProducerFenced));
        harness.now_ms = 1;
        assert_eq!(harness.init_producer(None), Reply::Producer(producer(1001, 0)));
        harness.apply(Request::Retire { producer_id: old.id });
        assert_eq!(harness.init_producer(None), Reply::Producer(producer(1001, 1)));
    }
}
