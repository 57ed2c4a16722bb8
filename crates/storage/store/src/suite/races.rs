//! Races that need rules 6, 7 and 9: late puts, scans, takeovers and other trims that overlap a trim.

use std::sync::Arc;

use klamm_model::Slot;

use super::{
    Harness, Held, Op, Yielder, journal_over, open,
    owner::{Owner, claim, describe, head, key},
    trim::entries,
};
use crate::{AppendError, Carrier, Driver, Header, Journal, Name, PutError, Tail, Written};

/// An upper bound on the driver calls of any scan or takeover of these small journals.
const DRIVER_CALLS_MAX: usize = 200;

pub(super) async fn zombie_lands_after_a_trim<H: Harness>(harness: H) {
    // All puts of the old owner are applied after the trim, including those that had already been applied before it.
    let held = Held::new(harness.handle().await);
    let old = journal_over(&held);
    let mut zombie = Owner::take_over(&*old, 1, 0).await;
    held.hold_puts();
    let appends: Vec<_> = ["a", "b", "x", "y"]
        .map(|text| {
            let (journal, entry) = (Arc::clone(&old), zombie.records(text));
            tokio::spawn(async move { journal.append(entry, Written::ignore()).await })
        })
        .into();
    let puts = held.until(4).await;
    held.go(puts[0]).await;
    held.go(puts[1]).await;
    let journal = open(&harness).await;
    let mut owner = Owner::take_over(&*journal, 2, 0).await;
    owner.append(&*journal, "c").await;
    owner.checkpoint_and_trim(&*journal, "k").await;
    assert_eq!(entries(&harness).await, [(0, 0), (1, 3), (2, 5)]);
    for _ in 0..2 {
        for put in &puts {
            held.go(*put).await;
        }
        owner.append(&*journal, "d").await;
        assert_eq!(journal.tail().await.unwrap().hash, owner.previous);
    }
    let mut responses = Vec::new();
    for append in appends {
        responses.push(append.await.unwrap());
    }
    assert_eq!(responses[2], Err(AppendError::Occupied(Slot(3))), "fenced after the trim as before it");
    assert_eq!(describe(&*open(&harness).await).await, "@5 [k] d d");
    owner.checkpoint_and_trim(&*journal, "l").await;
    assert_eq!(
        entries(&harness).await,
        [(0, 0), (1, 3), (2, 8)],
        "what the zombie left goes with the next trim"
    );
}

pub(super) async fn late_takeover_into_a_trimmed_slot<H: Harness>(harness: H) {
    let held = Held::new(harness.handle().await);
    let (one, other) = (open(&harness).await, journal_over(&held));
    let mut old = Owner::take_over(&*one, 1, 0).await;
    old.append(&*one, "a").await;
    held.hold_puts();
    let candidate = tokio::spawn({
        let other = Arc::clone(&other);
        async move { Owner::try_take_over(&*other, claim(2, 0)).await }
    });
    held.until(1).await;
    assert_eq!(held.waiting()[0].1, Op::Put(Name::Entry(key(1, 2))), "it saw the tail at slot 2");
    old.append(&*one, "b c").await;
    old.checkpoint_and_trim(&*one, "k").await;
    held.go(0).await;
    let landed = entries(&harness).await.contains(&(1, 2));
    assert_eq!(
        landed,
        !H::FREED_SLOTS_STAY_TAKEN,
        "whether the takeover landed in the freed slot, answered Ok"
    );
    let retry = held.until(1).await[0];
    assert!(!candidate.is_finished(), "and yet its writer does not own the shard [9]");
    old.append(&*one, "d").await;
    held.go(retry).await;
    held.go(held.until(1).await[0]).await;
    held.pass();
    let mut new = candidate.await.unwrap().unwrap();
    assert_eq!(new.ownership.takeover, Slot(6));
    new.append(&*other, "e").await;
    assert_eq!(old.try_append(&*one, "zombie").await, Err(AppendError::Occupied(Slot(6))));
    assert_eq!(describe(&*open(&harness).await).await, format!("@4 [k] d T{} e", new.ownership.epoch));
    new.checkpoint_and_trim(&*other, "l").await;
    assert_eq!(describe(&*open(&harness).await).await, "@8 [l]");
}

/// An owner that keeps writing to its journal, with the headers of all entries that it has appended.
struct ActiveOwner<D: ?Sized> {
    journal: Arc<Carrier<D>>,
    owner: Owner,
    headers: Vec<Header>,
}

impl<D: Driver + ?Sized> ActiveOwner<D> {
    /// Appends entries and a checkpoint, trims the journal up to that checkpoint, and appends one more entry.
    async fn append_and_trim(&mut self) -> Result<(), AppendError> {
        for text in ["a", "b"] {
            self.headers.push(self.owner.try_append(&*self.journal, text).await?);
        }
        self.headers.push(self.owner.try_checkpoint_and_trim(&*self.journal, "k").await?);
        self.headers.push(self.owner.try_append(&*self.journal, "c").await?);
        Ok(())
    }
}

/// Creates a journal with one owner and a few entries. If `trimmed` is true, the journal has already been trimmed once.
async fn active_owner<H: Harness>(harness: &H, trimmed: bool) -> ActiveOwner<H::Driver> {
    let journal = open(harness).await;
    let mut active =
        ActiveOwner { owner: Owner::take_over(&*journal, 1, 0).await, journal, headers: Vec::new() };
    if trimmed {
        active.append_and_trim().await.unwrap();
    }
    active.headers.push(active.owner.append(&*active.journal, "d e").await);
    active
}

/// The read-ahead windows that the scenarios try.
const READ_AHEAD_WINDOWS: [usize; 2] = [1, 4];

/// The parameters of one run of a race.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RaceParameters {
    trimmed: bool,
    gets_ahead: usize,
}

/// Enumerates the pairs of driver calls at which the owner interferes: the index of the first call, and the number of calls between it and
/// the second.
fn interruption_points() -> impl Iterator<Item = (RaceParameters, usize, usize)> {
    let cases = [false, true]
        .map(|trimmed| READ_AHEAD_WINDOWS.map(|gets_ahead| RaceParameters { trimmed, gets_ahead }));
    cases.into_iter().flatten().flat_map(|case| {
        (0..DRIVER_CALLS_MAX).flat_map(move |first| [0, 1, 2, 5, 9].map(|second| (case, first, second)))
    })
}

pub(super) async fn scan_during_trims<H: Harness>(_: H) {
    let mut exhausted_case = None;
    for (case, first, second) in interruption_points().step_by(H::MOMENTS_EVERY) {
        if exhausted_case == Some(case) {
            continue;
        }
        let harness = H::fresh().await;
        let mut active = active_owner(&harness, case.trimmed).await;
        let held = Held::ahead(harness.handle().await, case.gets_ahead);
        let reader = journal_over(&held);
        held.hold_after(first);
        let scan = tokio::spawn(async move { reader.tail().await });
        let (earliest, mut stops) = (active.owner.next.slot, 0);
        let mut yielder = Yielder::default();
        while !scan.is_finished() {
            if let Some((call, _)) = held.waiting().pop() {
                stops += 1;
                active.append_and_trim().await.unwrap();
                if stops == 1 {
                    held.hold_after(second);
                }
                held.go(call).await;
            }
            yielder.yield_now().await;
        }
        exhausted_case = (stops == 0).then_some(case);
        let tail: Tail = scan.await.unwrap().unwrap_or_else(|error| {
            panic!("a scan stopped at call {first}, then {second} later ({case:?}): {error}")
        });
        let last = active.headers.iter().find(|header| header.key.slot.next() == tail.next.slot);
        assert!(tail.next.slot >= earliest, "the scan sees what was durable before it, not {:?}", tail.next);
        assert_eq!(last.map(Header::hash).unwrap_or_default(), tail.hash, "at {:?}", tail.next);
    }
}

pub(super) async fn acquire_during_trims<H: Harness>(_: H) {
    let mut exhausted_case = None;
    for (case, first, second) in interruption_points().step_by(H::MOMENTS_EVERY) {
        if exhausted_case == Some(case) {
            continue;
        }
        let harness = H::fresh().await;
        let mut active = active_owner(&harness, case.trimmed).await;
        let held = Held::ahead(harness.handle().await, case.gets_ahead);
        let other = journal_over(&held);
        held.hold_after(first);
        let candidate = tokio::spawn({
            let other = Arc::clone(&other);
            async move { Owner::try_take_over(&*other, claim(2, 0)).await }
        });
        let (mut stops, mut fenced) = (0, false);
        let mut yielder = Yielder::default();
        while !candidate.is_finished() {
            if let Some((call, _)) = held.waiting().pop() {
                stops += 1;
                fenced = fenced || active.append_and_trim().await.is_err();
                if stops == 1 {
                    held.hold_after(second);
                }
                held.go(call).await;
            }
            yielder.yield_now().await;
        }
        held.pass();
        exhausted_case = (stops == 0).then_some(case);
        let at = format!("stopped at call {first}, then {second} later ({case:?})");
        let mut new = candidate.await.unwrap().unwrap_or_else(|error| panic!("{at}: {error}"));
        let zombie = fenced || active.owner.try_append(&*active.journal, "zombie").await.is_err();
        assert!(zombie, "two owners: {at}");
        new.append(&*other, "new").await;
        let description = describe(&*open(&harness).await).await;
        assert!(
            description.ends_with(&format!("T{} new", new.ownership.epoch))
                && !description.contains("zombie"),
            "{at}: {description}"
        );
        let before = description.find(" T2").map_or(&description[..], |end| &description[..end]);
        let acknowledged =
            active.headers.iter().filter(|header| header.key.slot < new.ownership.takeover).count();
        assert_eq!(
            acknowledged,
            active.headers.len(),
            "{at}: an acknowledged entry is off the chain {before}"
        );
    }
}

pub(super) async fn trim_during_a_takeover<H: Harness>(_: H) {
    // Hold the old owner's trim at each of its calls in turn. Meanwhile, another owner takes over and trims too.
    for first in 0..DRIVER_CALLS_MAX {
        let harness = H::fresh().await;
        let held = Held::new(harness.handle().await);
        let (one, other) = (journal_over(&held), open(&harness).await);
        let mut old = Owner::take_over(&*one, 1, 0).await;
        old.append(&*one, "a b").await;
        let checkpoint = old.checkpoint(&*one, "old").await;
        held.hold_after(first);
        let trim = tokio::spawn({
            let one = Arc::clone(&one);
            async move { one.trim(head(&checkpoint, "old")).await }
        });
        let mut yielder = Yielder::default();
        while !trim.is_finished() && held.waiting().is_empty() {
            yielder.yield_now().await;
        }
        let mut new = Owner::take_over(&*other, 2, 0).await;
        new.append(&*other, "c").await;
        new.checkpoint_and_trim(&*other, "new").await;
        new.append(&*other, "d").await;
        let stopped = held.waiting().pop();
        if let Some((call, _)) = stopped {
            held.go(call).await;
        }
        held.pass();
        trim.await.unwrap().unwrap();
        assert_eq!(describe(&*open(&harness).await).await, "@6 [new] d", "stopped at call {first}");
        assert!(entries(&harness).await.starts_with(&[(0, 0), (1, 4)]), "takeovers stay");
        let zombie = Owner { durable: Slot(4), ..old }.try_append(&*one, "zombie").await;
        assert_eq!(zombie, Err(AppendError::Occupied(Slot(4))));
        let driver = harness.handle().await;
        let head_again = driver.put(Name::Head(Slot(6)), Vec::new(), Written::ignore()).await;
        assert!(matches!(head_again, Err(PutError::Exists)), "the highest marker is never deleted");
        if stopped.is_none() {
            return;
        }
    }
}
