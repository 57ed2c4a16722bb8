//! The rules of transactional ids, request by request.

use klamm_machine::{DecideContext, Machine as _, PayloadReader, PayloadWriter, Record as _, ReplayContext};
use klamm_model::{Epoch, PartitionId, Slot, TopicId};

use crate::{
    Command, EndRefusal, Participants, Producer, Reply, Request, Stage, TransactionError as Error,
    TransactionRecord, Transactions,
};

const TIMEOUT_MS: i32 = 60_000;

/// Asks the machine, and replays what it decides as a journal would.
#[derive(Default)]
struct Story {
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

impl Story {
    fn ask(&mut self, request: Request) -> Reply {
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

    fn begin(&mut self, was: Option<Producer>) -> Reply {
        let request = |fresh| Request::Begin { timeout_ms: TIMEOUT_MS, was, fresh };
        match self.ask(request(None)) {
            Reply::NeedsProducerId => self.ask(request(Some(1000 + self.now_ms))),
            reply => reply,
        }
    }

    fn join(&mut self, producer: Producer, index: i32) -> Reply {
        self.ask(Request::Join { producer, participants: partition(index) })
    }

    fn end(&mut self, producer: Producer, commit: bool, raises_epoch: bool) -> Reply {
        let request = |fresh| Request::End { producer, commit, raises_epoch, fresh };
        match self.ask(request(None)) {
            Reply::NeedsProducerId => self.ask(request(Some(2000 + self.now_ms))),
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
        self.ask(Request::Complete { number });
    }

    fn stage(&self) -> Stage {
        self.machine.get("t").unwrap().stage
    }
}

#[test]
fn a_client_that_keeps_its_epoch() {
    let mut story = Story::default();
    let me = producer(1000, 0);
    assert_eq!(story.join(me, 0), Reply::Refused(Error::InvalidProducerIdMapping));
    assert_eq!(story.begin(None), Reply::Producer(me));
    assert_eq!(story.end(me, true, false), Reply::Refused(Error::InvalidTxnState), "nothing was begun");
    assert_eq!(story.join(me, 0), Reply::Joined(1));
    assert_eq!(story.join(me, 0), Reply::Joined(1));
    assert_eq!(story.join(me, 1), Reply::Joined(1));
    assert_eq!(story.end(me, true, false), Reply::Producer(me));
    assert_eq!(story.machine.ending().count(), 1);
    assert_eq!(story.join(me, 0), Reply::Refused(Error::ConcurrentTransactions));
    assert_eq!(story.end(me, true, false), Reply::Producer(me), "asked again");
    assert_eq!(story.end(me, false, false), Reply::Refused(Error::InvalidTxnState));
    story.complete();
    assert_eq!(story.stage(), Stage::CompleteCommit);
    let verify = Request::Verify { producer: me, participants: partition(0) };
    assert_eq!(story.ask(verify.clone()), Reply::Refused(Error::NotInTransaction));
    assert_eq!(story.join(me, 0), Reply::Joined(2), "the next transaction");
    assert_eq!(story.ask(verify), Reply::Joined(2));
    assert_eq!(story.machine.get("t").unwrap().participants, partition(0));
}

#[test]
fn a_client_that_raises_its_epoch() {
    let mut story = Story::default();
    let me = producer(1000, 0);
    story.begin(None);
    story.join(me, 0);
    let next = producer(1000, 1);
    assert_eq!(story.end(me, false, true), Reply::Producer(next));
    assert_eq!(story.machine.get("t").unwrap().marker, next, "late writes are behind the marker's epoch");
    assert_eq!(story.end(me, false, true), Reply::Producer(next), "the answer was lost");
    assert_eq!(story.end(next, false, true), Reply::Refused(Error::ConcurrentTransactions));
    story.complete();
    assert_eq!(story.end(me, true, true), Reply::Refused(Error::InvalidTxnState));
    assert_eq!(story.join(me, 0), Reply::Refused(Error::ProducerFenced));
    assert_eq!(story.end(next, true, true), Reply::Refused(Error::InvalidTxnState));
    let later = producer(1000, 2);
    assert_eq!(story.end(next, false, true), Reply::Producer(later), "nobody heard of it");
    assert_eq!(story.stage(), Stage::CompleteAbort);
    assert_eq!(story.join(later, 3), Reply::Joined(2));
    assert_eq!(story.end(next, false, true), Reply::Refused(Error::ProducerFenced), "a late repetition");
}

#[test]
fn epochs_that_are_used_up_lead_to_a_new_id() {
    let mut story = Story::default();
    story.begin(None);
    let mut me = producer(1000, 0);
    for epoch in 1..i16::MAX {
        me = producer(1000, epoch);
        assert_eq!(story.begin(None), Reply::Producer(me));
    }
    story.now_ms = 5;
    story.join(me, 0);
    assert_eq!(story.end(me, true, true), Reply::Producer(producer(2005, 0)));
    assert_eq!(story.machine.get("t").unwrap().marker, producer(1000, i16::MAX));
    assert_eq!(story.end(me, true, true), Reply::Producer(producer(2005, 0)), "the answer was lost");
}

/// An abort by the broker may use the last epoch up. Nobody can be fenced who writes with that one.
#[test]
fn nobody_writes_with_the_last_epoch() {
    for asks_to_end in [false, true] {
        let mut story = Story::default();
        story.begin(None);
        let mut me = producer(1000, 0);
        while me.epoch < i16::MAX - 1 {
            me.epoch += 1;
            assert_eq!(story.begin(None), Reply::Producer(me));
        }
        story.join(me, 0);
        story.now_ms = i64::from(TIMEOUT_MS);
        story.ask(Request::TimeOut { number: 1 });
        let ask =
            |story: &mut Story| if asks_to_end { story.end(me, false, true) } else { story.begin(Some(me)) };
        assert_eq!(ask(&mut story), Reply::Refused(Error::ConcurrentTransactions));
        story.complete();
        let fresh = if asks_to_end { 62_000 } else { 61_000 };
        assert_eq!(ask(&mut story), Reply::Producer(producer(fresh, 0)));
    }
}

#[test]
fn a_new_producer_aborts_and_fences_the_old_one() {
    let mut story = Story::default();
    story.begin(None);
    let old = producer(1000, 0);
    story.join(old, 0);
    assert_eq!(story.begin(None), Reply::Refused(Error::ConcurrentTransactions));
    assert_eq!(story.stage(), Stage::PrepareAbort);
    assert_eq!(story.end(old, true, false), Reply::Refused(Error::ProducerFenced));
    assert_eq!(story.begin(None), Reply::Refused(Error::ConcurrentTransactions));
    story.complete();
    let new = producer(1000, 2);
    assert_eq!(story.begin(None), Reply::Producer(new), "above the epoch of the markers");
    assert_eq!(story.begin(Some(old)), Reply::Refused(Error::ProducerFenced));
    story.join(new, 0);
    assert_eq!(story.begin(Some(old)), Reply::Refused(Error::ProducerFenced));
    assert_eq!(story.stage(), Stage::Ongoing, "a fenced producer disturbs nobody");
}

/// KIP-360.
#[test]
fn a_producer_goes_on_after_an_error() {
    let mut story = Story::default();
    story.begin(None);
    let (old, new) = (producer(1000, 0), producer(1000, 1));
    assert_eq!(story.begin(Some(old)), Reply::Producer(new));
    assert_eq!(story.begin(Some(old)), Reply::Producer(new), "the answer was lost");
    assert_eq!(story.begin(Some(new)), Reply::Producer(producer(1000, 2)));
    assert_eq!(story.begin(Some(old)), Reply::Refused(Error::ProducerFenced));
    assert_eq!(story.begin(Some(producer(77, 0))), Reply::Refused(Error::ProducerFenced));
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let mut story = Story::default();
    story.begin(None);
    let me = producer(1000, 0);
    story.join(me, 0);

    story.ask(Request::TimeOut { number: 0 });
    assert_eq!(story.stage(), Stage::Ongoing, "another transaction was meant");
    story.ask(Request::TimeOut { number: 1 });
    assert_eq!(story.stage(), Stage::PrepareAbort);
    assert_eq!(story.join(me, 1), Reply::Refused(Error::ProducerFenced));
    story.complete();
    assert_eq!(story.begin(Some(me)), Reply::Producer(producer(1000, 1)), "it may go on");
}

#[test]
fn ids_that_nobody_uses_are_forgotten() {
    let mut story = Story::default();
    story.begin(None);
    let me = producer(1000, 0);
    story.join(me, 0);
    story.ask(Request::Expire { unchanged_since_ms: i64::MAX });
    assert!(story.machine.get("t").is_some(), "a transaction is open");
    story.end(me, true, false);
    story.ask(Request::Expire { unchanged_since_ms: i64::MAX });
    assert!(story.machine.get("t").is_some(), "not all know of the end");
    story.complete();
    story.ask(Request::Expire { unchanged_since_ms: 0 });
    assert!(story.machine.get("t").is_some(), "it was used since");
    story.ask(Request::Expire { unchanged_since_ms: 1 });
    assert_eq!(story.machine, Transactions::default());
}

#[test]
fn end_by_another_producer_is_refused_with_its_reason() {
    use EndRefusal::{EpochMismatch, ProducerIdMismatch, UnknownTransactionalId};
    for raises_epoch in [false, true] {
        let mut story = Story::default();
        let (me, unmapped) = (producer(1000, 0), Error::InvalidProducerIdMapping);
        assert_eq!(story.refusal(me, true, raises_epoch, unmapped), UnknownTransactionalId);
        story.begin(None);
        story.join(me, 0);
        assert_eq!(story.refusal(producer(7, 0), true, raises_epoch, unmapped), ProducerIdMismatch);
        assert_eq!(
            story.refusal(producer(1000, 1), true, raises_epoch, Error::ProducerFenced),
            EpochMismatch
        );
        assert_eq!(story.machine.check_end("t", me, true, raises_epoch), Ok(()));
    }
}

#[test]
fn end_with_the_opposite_result_is_refused_with_its_reason() {
    for raises_epoch in [false, true] {
        for (commit, reason) in [(true, EndRefusal::AlreadyCommitted), (false, EndRefusal::AlreadyAborted)] {
            let mut story = Story::default();
            let me = producer(1000, 0);
            story.begin(None);
            story.join(me, 0);
            story.end(me, commit, raises_epoch);
            assert_eq!(story.refusal(me, !commit, raises_epoch, Error::InvalidTxnState), reason);
            story.complete();
            assert_eq!(story.refusal(me, !commit, raises_epoch, Error::InvalidTxnState), reason);
        }
    }
}

/// The Java producer can send EndTxn ahead of the transaction's batches. Accepting that commit would lose them silently.
#[test]
fn commit_that_overtakes_its_batches_is_refused() {
    use EndRefusal::{MarkersPending, NoOpenTransaction};
    let mut story = Story::default();
    let (me, next) = (producer(1000, 0), producer(1000, 1));
    story.begin(None);
    assert_eq!(story.refusal(me, true, true, Error::InvalidTxnState), NoOpenTransaction);
    story.join(me, 0);
    assert_eq!(story.end(me, true, true), Reply::Producer(next));
    assert_eq!(story.refusal(next, true, true, Error::ConcurrentTransactions), MarkersPending);
    story.complete();
    assert_eq!(story.refusal(next, true, true, Error::InvalidTxnState), NoOpenTransaction);
}

#[test]
fn commit_after_the_timeout_is_refused_with_its_reason() {
    let mut story = Story::default();
    let me = producer(1000, 0);
    story.begin(None);
    story.join(me, 0);
    story.now_ms = i64::from(TIMEOUT_MS);
    story.ask(Request::TimeOut { number: 1 });
    story.complete();
    assert_eq!(story.refusal(me, true, true, Error::InvalidTxnState), EndRefusal::AlreadyAborted);
    assert_eq!(story.refusal(me, true, false, Error::ProducerFenced), EndRefusal::EpochMismatch);
}

#[test]
fn newly_ending_names_only_the_changes() {
    let mut story = Story::default();
    story.begin(None);
    story.join(producer(1000, 0), 0);
    story.end(producer(1000, 0), true, false);
    let ending = crate::Transaction::clone(story.machine.get("t").unwrap());
    let mut state = Transactions::default();
    for number in 0..3000 {
        let (before, id) = (state.clone(), (number * 7919 % 3001).to_string());
        state.put(&id.as_str().into(), ending.clone());
        if number % 3 == 2 {
            state.remove(&((number - 1) * 7919 % 3001).to_string().as_str().into());
        }
        assert_eq!(Vec::from_iter(state.newly_ending(&before).map(|id| id.as_str())), [id]);
    }
    assert_eq!(state.newly_ending(&Transactions::default()).count(), 2000);
}
