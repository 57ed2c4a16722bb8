//! Three brokers compete for one shard, controlled by fixed seeds. Every driver call of every broker is held, and a seeded scheduler
//! releases one call at a time. It also delays and repeats puts, loses responses, fails other calls, pauses and crashes brokers, and starts
//! appends, checkpoints, trims, scans and takeovers.
//!
//! These properties are checked:
//!
//! 1. Every entry that was acknowledged before a scan started is on the chain that the scan found, in its slot. So no two entries are
//!    acknowledged for one slot.
//! 2. The head marker never points above an acknowledged checkpoint.
//! 3. The chain of an owner contains every entry that was acknowledged before its Takeover landed.
//! 4. No broker finds damage.
//! 5. At the end, a broker can take over and read back the chain from the head marker on.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use klamm_model::Slot;
use tokio::task::JoinHandle;

use super::{
    Harness, Held, Op, Yielder, journal_over, open,
    owner::{Owner, claim, head, read_chain},
};
use crate::{
    AcquireError, AppendError, Carrier, Driver as _, EntryHash, EntryKind, Head, Header, Journal,
    StorageError, Tail, Written,
};

const BROKERS: usize = 3;
const STEPS: usize = 1000;
const IN_FLIGHT_MAX: usize = 4;
/// Events that must each occur in at least one seed. Otherwise the scenario would pass without testing much.
const REQUIRED_EVENTS: [&str; 7] = [
    "responses lost after the put took effect",
    "brokers crashed",
    "entries acknowledged",
    "owners fenced",
    "puts lost, or late",
    "puts that landed late or again",
    "reads and deletions failed",
];
/// The brokers' read-ahead window, which alternates from seed to seed.
const READ_AHEAD_WINDOWS: [usize; 2] = [1, 3];

/// A SplitMix64 random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }
}

/// The number of occurrences of each fault or event.
type EventCounts = BTreeMap<&'static str, u64>;
type AcknowledgedHashes = BTreeMap<Slot, EntryHash>;

struct Broker<H: Harness> {
    held: Arc<Held<H::Driver>>,
    journal: Arc<Carrier<Held<H::Driver>>>,
    incarnation: u8,
    /// The number of the first held call that `collect` has not inspected yet.
    next_unseen_call: usize,
    puts: Vec<usize>,
    acquiring: Option<JoinHandle<Result<Owner, AcquireError>>>,
    owner: Option<Owner>,
    /// The appends in flight, in slot order. They are acknowledged from the front.
    appends: Vec<(Header, JoinHandle<Result<(), AppendError>>)>,
    /// This owner's acknowledged entries, starting with its Takeover. A trim picks its head marker from them.
    acknowledged_headers: Vec<Header>,
    /// The running scan, and the entries that were acknowledged when it started.
    scan: Option<(AcknowledgedHashes, JoinHandle<Result<Tail, StorageError>>)>,
    trim: Option<JoinHandle<Result<(), StorageError>>>,
}

/// The test's global view of the run, which the brokers can't see.
#[derive(Default)]
struct Oracle {
    acknowledged: AcknowledgedHashes,
    checkpoint: Option<Slot>,
    event_counts: EventCounts,
    /// The header of every entry that was ever put, by its hash.
    entries: HashMap<EntryHash, Header>,
}

impl Oracle {
    fn count(&mut self, fault: &'static str) {
        *self.event_counts.entry(fault).or_default() += 1;
    }

    fn acknowledge(&mut self, header: &Header) {
        let before = self.acknowledged.insert(header.key.slot, header.hash());
        assert!(before.is_none(), "slot {} was acknowledged twice", header.key.slot);
        if header.kind == EntryKind::Checkpoint {
            self.checkpoint = self.checkpoint.max(Some(header.key.slot)); // responses may arrive out of order
        }
    }

    /// Asserts that the chain that ends with the hash `end` contains all `acknowledged` entries.
    fn assert_on_chain(&self, end: EntryHash, acknowledged: &AcknowledgedHashes, context: &str) {
        let (mut hash, mut left) = (end, acknowledged.len());
        while let Some(header) = self.entries.get(&hash) {
            if let Some(expected) = acknowledged.get(&header.key.slot) {
                assert_eq!(
                    *expected, hash,
                    "{context}: slot {} is not what was acknowledged",
                    header.key.slot
                );
                left -= 1;
            }
            hash = header.previous;
        }
        assert_eq!(hash, EntryHash::default(), "{context}: the chain has an entry that nobody wrote");
        assert_eq!(left, 0, "{context}: acknowledged entries are not on the chain");
    }

    fn assert_scan_valid(&self, tail: &Tail, before: &AcknowledgedHashes) {
        self.assert_on_chain(tail.hash, before, "a scan");
        let marker = tail.head.as_ref().map(|head| head.slot);
        assert!(marker <= self.checkpoint, "marker {marker:?} is above checkpoint {:?}", self.checkpoint);
    }
}

impl<H: Harness> Broker<H> {
    async fn new(harness: &H, gets_ahead: usize) -> Self {
        let held = Held::ahead(harness.handle().await, gets_ahead);
        held.hold(|_| true);
        let journal = journal_over(&held);
        Self {
            held,
            journal,
            incarnation: 0,
            next_unseen_call: 0,
            puts: Vec::new(),
            acquiring: None,
            owner: None,
            appends: Vec::new(),
            acknowledged_headers: Vec::new(),
            scan: None,
            trim: None,
        }
    }

    /// Simulates a crash of the broker. Its puts in flight may still land.
    fn crash(&mut self) {
        self.owner = None;
        self.appends.drain(..).for_each(|(_, append)| append.abort());
        self.acquiring.take().inspect(JoinHandle::abort);
        self.scan.take().inspect(|(_, scan)| scan.abort());
        self.trim.take().inspect(JoinHandle::abort);
        self.acknowledged_headers.clear();
        self.journal = journal_over(&self.held);
    }

    fn running_tasks(&self) -> usize {
        let appends = self.appends.iter().filter(|(_, append)| !append.is_finished()).count();
        let acquiring = self.acquiring.as_ref().is_some_and(|task| !task.is_finished());
        let scan = self.scan.as_ref().is_some_and(|(_, task)| !task.is_finished());
        let trim = self.trim.as_ref().is_some_and(|task| !task.is_finished());
        appends + usize::from(acquiring) + usize::from(scan) + usize::from(trim)
    }

    /// Waits until every running task of the broker is blocked in a held driver call.
    async fn wait_until_blocked(&self) {
        let mut yielder = Yielder::default();
        loop {
            // Each task waits for one call, or for several gets if it reads ahead.
            let (waiting, busy) = (self.held.waiting().len(), self.running_tasks());
            if waiting == busy || waiting > busy && self.held.gets_ahead() > 1 {
                return;
            }
            yielder.yield_now().await;
        }
    }

    /// Records the broker's new puts in `oracle`, and checks the results of its finished tasks.
    async fn collect(&mut self, oracle: &mut Oracle, id: usize) {
        for (put, value) in self.held.puts(self.next_unseen_call) {
            self.next_unseen_call = put + 1;
            self.puts.push(put);
            if let Some(header) = value.first().and_then(|bytes| Header::decode(bytes).ok()) {
                oracle.entries.insert(header.hash(), header);
            }
        }
        if let Some(task) = self.acquiring.take_if(|task| task.is_finished()) {
            match task.await.expect("no panic") {
                Ok(owner) => {
                    let takeover = oracle.entries[&owner.previous];
                    // Only check slots below the Takeover. Entries that later owners have acknowledged are above it, and the next scan
                    // checks them.
                    let mut before = oracle.acknowledged.clone();
                    before.split_off(&takeover.key.slot);
                    oracle.assert_on_chain(owner.previous, &before, &format!("broker {id} as owner"));
                    oracle.acknowledge(&takeover);
                    self.acknowledged_headers = vec![takeover];
                    self.owner = Some(owner);
                }
                // Another broker won the race, or the store did not respond.
                Err(
                    AcquireError::Overtaken
                    | AcquireError::Append(_)
                    | AcquireError::Read(StorageError::Unavailable(_)),
                ) => {}
                Err(error @ AcquireError::Read(_)) => panic!("broker {id}: {error}"),
            }
        }
        while self.appends.first().is_some_and(|(_, append)| append.is_finished()) {
            let (header, append) = self.appends.remove(0);
            match append.await.expect("no panic") {
                Ok(()) => {
                    oracle.acknowledge(&header);
                    self.acknowledged_headers.push(header);
                    if let Some(owner) = &mut self.owner {
                        owner.durable = header.key.slot.next();
                    }
                }
                // The owner is fenced or the outcome is unknown, so it drops all state and acknowledges nothing more.
                Err(error) => {
                    if matches!(error, AppendError::Occupied(_)) {
                        oracle.count("owners fenced");
                    }
                    self.crash();
                }
            }
        }
        if let Some((before, task)) = self.scan.take_if(|(_, task)| task.is_finished()) {
            match task.await.expect("no panic") {
                Ok(tail) => oracle.assert_scan_valid(&tail, &before),
                Err(StorageError::Unavailable(_)) => {}
                Err(error) => panic!("broker {id}: {error}"),
            }
        }
        if let Some(task) = self.trim.take_if(|task| task.is_finished()) {
            let _ = task.await.expect("no panic");
        }
    }

    /// Releases a random held call, and sometimes injects a fault into it.
    async fn release_random_call(&mut self, oracle: &mut Oracle, rng: &mut Rng) {
        let waiting = self.held.waiting();
        if waiting.is_empty() {
            return;
        }
        let (call, op) = waiting[rng.below(waiting.len())];
        match op {
            Op::Put(_) if rng.percent(15) => {
                oracle.count("puts lost, or late");
                self.held.lose(call);
            }
            Op::Put(_) if rng.percent(15) => {
                oracle.count("responses lost after the put took effect");
                self.held.go_unanswered(call).await;
            }
            Op::Get(_) | Op::List(_) | Op::Delete if rng.percent(2) => {
                oracle.count("reads and deletions failed");
                self.held.lose(call);
            }
            _ => self.held.go(call).await,
        }
    }

    /// Applies a random earlier put of this broker, which may have been applied before.
    async fn reapply_random_put(&mut self, oracle: &mut Oracle, rng: &mut Rng) {
        if !self.puts.is_empty() {
            oracle.count("puts that landed late or again");
            self.held.land(self.puts[rng.below(self.puts.len())]).await.ok();
        }
    }

    fn start_random_tasks(&mut self, oracle: &Oracle, rng: &mut Rng, id: usize) {
        let journal = Arc::clone(&self.journal);
        if self.scan.is_none() && rng.percent(15) {
            // A scan uses its own carrier, like an observer in another process.
            let journal = journal_over(&self.held);
            let scan = tokio::spawn(async move { journal.tail().await });
            self.scan = Some((oracle.acknowledged.clone(), scan));
            return;
        }
        let Some(owner) = &mut self.owner else {
            if self.acquiring.is_none() {
                self.incarnation += 1;
                let claim = claim(i32::try_from(id % 2).expect("small"), self.incarnation * 8 + id as u8);
                self.acquiring =
                    Some(tokio::spawn(async move { Owner::try_take_over(&*journal, claim).await }));
            }
            return;
        };
        if self.trim.is_none() && rng.percent(40) {
            let checkpoint =
                self.acknowledged_headers.iter().rposition(|header| header.kind == EntryKind::Checkpoint);
            if let Some(checkpoint) = checkpoint {
                // The marker may point to an entry before the checkpoint.
                let back = if rng.percent(50) { 0 } else { rng.below(checkpoint + 1) };
                let marker: Head = head(&self.acknowledged_headers[checkpoint - back], "k");
                self.trim = Some(tokio::spawn(async move { journal.trim(marker).await }));
                return;
            }
        }
        if self.appends.len() < IN_FLIGHT_MAX {
            let kind = if rng.percent(35) { EntryKind::Checkpoint } else { EntryKind::Records };
            let entry = owner.entry(kind, Vec::new());
            let header = entry.header;
            let append = tokio::spawn(async move { journal.append(entry, Written::ignore()).await });
            self.appends.push((header, append));
        }
    }
}

async fn run<H: Harness>(seed: u64) -> EventCounts {
    let harness = H::fresh().await;
    let (mut rng, mut oracle, mut brokers) = (Rng(seed), Oracle::default(), Vec::new());
    for _ in 0..BROKERS {
        brokers.push(Broker::new(&harness, READ_AHEAD_WINDOWS[(seed % 2) as usize]).await);
    }
    // Vary the rates, so that some seeds have stable owners and others have many takeovers.
    let (crashes, starts) = (1 + rng.below(4), 10 + rng.below(30));
    let (mut asleep, mut wakes_at) = (0, 0);
    for step in 0..STEPS {
        let mut id = rng.below(BROKERS);
        if step >= wakes_at && rng.percent(3) {
            (asleep, wakes_at) = (id, step + rng.below(150));
        }
        if step < wakes_at && id == asleep {
            id = (id + 1) % BROKERS;
        }
        match rng.below(100) {
            roll if roll < crashes => {
                oracle.count("brokers crashed");
                brokers[id].crash();
            }
            roll if roll < crashes + 8 => brokers[id].reapply_random_put(&mut oracle, &mut rng).await,
            roll if roll < crashes + 8 + starts => brokers[id].start_random_tasks(&oracle, &mut rng, id),
            _ => brokers[id].release_random_call(&mut oracle, &mut rng).await,
        }
        brokers[id].wait_until_blocked().await;
        brokers[id].collect(&mut oracle, id).await;
    }
    // Apply every put that was ever in flight.
    for (id, broker) in brokers.iter_mut().enumerate() {
        broker.crash();
        broker.collect(&mut oracle, id).await;
        for put in &broker.puts {
            broker.held.go(*put).await;
        }
    }
    let journal = open(&harness).await;
    oracle.assert_scan_valid(&journal.tail().await.expect("whole"), &oracle.acknowledged);
    let mut owner = Owner::take_over(&*journal, 9, 0).await;
    owner.append(&*journal, "the end").await;
    let (tail, entries) = read_chain(&*journal, 200).await.expect("whole");
    let first = tail.head.map_or(Slot(0), |head| head.slot);
    let read: AcknowledgedHashes =
        entries.iter().map(|entry| (entry.header.key.slot, entry.header.hash())).collect();
    for (slot, hash) in oracle.acknowledged.range(first..) {
        assert_eq!(read.get(slot), Some(hash), "slot {slot} reads back");
    }
    oracle.event_counts.insert("entries acknowledged", oracle.acknowledged.len() as u64);
    oracle.event_counts
}

pub(super) async fn owners_crash_and_trim<H: Harness>(_: H) {
    let mut sum = EventCounts::new();
    for seed in 0..H::SEEDS {
        let task = tokio::spawn(async move { Box::pin(run::<H>(seed)).await });
        match task.await {
            Ok(faults) => {
                faults.into_iter().for_each(|(fault, times)| *sum.entry(fault).or_default() += times)
            }
            Err(error) => {
                let panic = error.into_panic();
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
                panic!("seed {seed}: {}", text.unwrap_or_default());
            }
        }
    }
    println!("{} seeds: {sum:?}", H::SEEDS);
    let never: Vec<_> =
        REQUIRED_EVENTS.iter().filter(|what| sum.get(*what).is_none_or(|times| *times == 0)).collect();
    assert!(never.is_empty(), "not tried in any seed: {never:?}");
}
