//! Liveness while a partial failure lasts (`docs/adr/0085`): every partition takes writes again within 10 s, the takeovers then stop, and
//! all brokers return afterwards. Even seeds share a store, and odd ones replicate to their disks.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use klamm_client::{Client, Codec, Compression, Isolation, NewTopic, Record, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::{
    Log, Rng, Time,
    disk::{Op, SimDisk},
    guide,
    host::{Control, Host},
    library_client::client,
    log::TAKEOVERS,
    objects::Way,
    outcome::{Counts, Outcome, watched},
    run::network,
    stores::RemoteStore,
    uplink::Uplink,
};

const PARTITIONS: usize = 6;
/// The partitions' shards, those of the groups, and the metadata.
const SHARDS: u64 = PARTITIONS as u64 + 5;
const OUTAGE_MS_MAX: u64 = 10_000;
/// The time at the end of a fault in which no shard may move.
const STABLE_MS: u64 = 6000;
/// A producer looks for another leader after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A caller and a callee. Brokers are numbered from the controller on.
type Link = (usize, usize);

#[derive(Debug)]
enum Fault {
    Links(Vec<Link>),
    /// The links are down and up in turn, for these milliseconds.
    FlappingLinks(Vec<Link>, [u64; 2]),
    /// The broker sends 2 Mbit/s, which is less than its replication needs.
    SlowLink(usize),
    /// The disks of these brokers hang, or their ways to the store do.
    Storage(Vec<usize>),
    /// The controller reaches its storage, but neither brokers nor clients.
    StrandedController,
    /// The broker's disk completes writes, but no reads. A partition works only if its oldest record can be read.
    Reads(usize),
}

struct Scenario {
    brokers: usize,
    replicas: i16,
    fault: Fault,
}

fn all_links(brokers: usize) -> impl Iterator<Item = Link> {
    (0..brokers).flat_map(move |from| (0..brokers).map(move |to| (from, to))).filter(|(from, to)| from != to)
}

impl Scenario {
    fn of(seed: u64) -> Self {
        let (mut rng, number) = (Rng::new(seed, "scenario"), seed / 2);
        let three = |fault| Self { brokers: 3, replicas: 3, fault };
        let victim = (number / 8 % 3) as usize;
        let mut around_victim = |brokers| {
            let near =
                all_links(brokers).filter(|(from, to)| (*from == victim || *to == victim) && rng.one_in(2));
            Vec::from_iter(near.chain([(victim, (victim + 1) % brokers)]))
        };
        match number % 8 {
            _ if number < 64 => three(Fault::Links(
                all_links(3)
                    .enumerate()
                    .filter(|(bit, _)| number >> bit & 1 == 1)
                    .map(|(_, link)| link)
                    .collect(),
            )),
            0 => three(Fault::SlowLink(victim)),
            1 => {
                three(Fault::FlappingLinks(around_victim(3), [rng.within(1000..7000), rng.within(500..6000)]))
            }
            2 => three(Fault::Storage(vec![victim])),
            3 => three(Fault::Storage(vec![0, 1, 2])),
            4 => three(Fault::StrandedController),
            7 if seed % 2 == 1 => three(Fault::Reads(victim)),
            5 => Self { brokers: 5, replicas: 3, fault: Fault::Links(around_victim(5)) },
            _ => Self {
                brokers: 5,
                replicas: 5,
                fault: Fault::Links(all_links(5).filter(|_| rng.one_in(4)).collect()),
            },
        }
    }

    /// Returns whether a majority has working storage, and links in both directions.
    fn has_majority(&self) -> bool {
        match &self.fault {
            Fault::Links(links) => (0..1u32 << self.brokers).any(|set| {
                2 * set.count_ones() as usize > self.brokers
                    && links.iter().all(|(from, to)| set >> from & set >> to & 1 == 0)
            }),
            Fault::Storage(victims) => victims.len() == 1,
            _ => true,
        }
    }

    /// Returns how long the fault lasts, and the most takeovers that it may cause.
    fn limits(&self) -> (u64, u64) {
        match &self.fault {
            Fault::FlappingLinks(..) => (60_000, 5 * SHARDS),
            Fault::SlowLink(_) => (43_000, SHARDS),
            Fault::Storage(_) if !self.has_majority() => (15_000, 0),
            _ => (20_000, 3 * SHARDS),
        }
    }
}

/// The clients' observations.
#[derive(Default)]
struct Seen {
    has_topic: Cell<bool>,
    controller: Cell<usize>,
    live_brokers: RefCell<BTreeSet<i32>>,
    /// When each partition last acknowledged a record.
    written_ms: [Cell<u64>; PARTITIONS],
    record_bytes: Cell<usize>,
    needs_reads: Cell<bool>,
}

async fn watch_cluster(client: Client, brokers: usize, replicas: i16, seen: Rc<Seen>) -> turmoil::Result {
    loop {
        if let Ok(Ok(metadata)) = timeout(REQUEST_TIMEOUT, client.refresh(None, false)).await {
            seen.controller.set(metadata.controller as usize - 1);
            seen.live_brokers.replace(metadata.brokers.keys().copied().collect());
            if metadata.brokers.len() == brokers && !seen.has_topic.get() {
                let (partitions, replicas) = (Some(PARTITIONS as i32), Some(replicas));
                client
                    .create_topic(&NewTopic { name: "t".into(), partitions, replicas, configs: Vec::new() })
                    .await?;
                seen.has_topic.set(true);
            }
        }
        sleep(Duration::from_millis(500)).await;
    }
}

async fn produce(client: Client, index: usize, log: Log, seen: Rc<Seen>) -> turmoil::Result {
    let (partition, mut last_offset) = (TopicPartition::new("t".to_owned(), index as i32), -1);
    loop {
        sleep(Duration::from_millis(300)).await;
        if !seen.has_topic.get() {
            continue;
        }
        let records = [Record::new(vec![0; seen.record_bytes.get()])];
        match timeout(REQUEST_TIMEOUT, client.append(&partition, &records, Compression::of(Codec::None)))
            .await
        {
            Ok(Ok(offset)) => {
                assert!(
                    std::mem::replace(&mut last_offset, offset) < offset,
                    "an acknowledged offset was reused"
                );
                let read = || client.read(&partition, 0, Isolation::ReadUncommitted);
                if !seen.needs_reads.get() || read().await.is_ok() {
                    seen.written_ms[index].set(log.millis());
                }
            }
            _ => drop(timeout(REQUEST_TIMEOUT, client.refresh(None, false)).await),
        }
    }
}

struct Machine {
    uplink: Uplink,
    disk: SimDisk,
    way: Option<Way>,
}

struct World<'a> {
    sim: turmoil::Sim<'a>,
    time: Time,
    log: Log,
    store: Option<RemoteStore>,
    machines: Vec<Machine>,
    seen: Rc<Seen>,
}

impl World<'_> {
    fn new(seed: u64, Scenario { brokers, replicas, fault }: &Scenario, time: &Time, log: &Log) -> Self {
        let mut sim = network(seed, &mut Rng::new(seed, "network"), Duration::from_secs(600));
        sim.set_max_message_latency(Duration::from_millis(2));
        let store = seed.is_multiple_of(2).then(|| RemoteStore::shared(seed, log.clone()));
        store.iter().for_each(RemoteStore::heal);
        let mut machines = Vec::new();
        for number in 0..*brokers {
            let (name, store) = (format!("broker{number}"), store.as_ref().map(RemoteStore::elsewhere));
            let disk = SimDisk::new(&name, Rng::new(seed, &name), log.clone()).of(&name);
            let way = store.as_ref().map(|store| store.way.clone());
            let mut host =
                Host::new(seed, number, time.clone(), log.clone(), disk.clone(), Control::default())
                    .with_remote(store);
            if way.is_none() {
                host.config.cluster_brokers = Vec::from_iter((0..*brokers).map(peer_address)).join(",");
            }
            host.config.node_id = Some(number as i64 + 1);
            host.config.advertised_address = Some(guide::address(number));
            (host.config.peer_listen, host.config.peer_host) = ("0.0.0.0:9093".to_owned(), name.clone());
            (host.config.klamm_journal_file_bytes, host.config.klamm_erase_interval_ms) = (64 << 20, 0);
            (host.config.klamm_shards_min, host.config.log_retention_check_interval_ms) = (Some(6), 60_000);
            if matches!(fault, Fault::Reads(_)) {
                (host.config.klamm_tail_bytes, host.config.klamm_journal_file_bytes) = (1 << 20, 1 << 20);
            }
            machines.push(Machine { uplink: host.net.uplink.clone(), disk, way });
            sim.host(name, move || host.live());
        }
        let seen = Rc::<Seen>::default();
        let new_client = |index: usize| client(seed + index as u64, *brokers, time, log);
        let producers =
            (0..PARTITIONS).map(|index| produce(new_client(index), index, log.clone(), Rc::clone(&seen)));
        let producers = futures_util::future::try_join_all(producers);
        let watcher = watch_cluster(new_client(0), *brokers, *replicas, Rc::clone(&seen));
        sim.client("client", async { tokio::try_join!(watcher, producers).map(drop) });
        Self { sim, time: time.clone(), log: log.clone(), store, machines, seen }
    }

    fn run_for(&mut self, millis: u64) -> Result<(), String> {
        let until = self.log.millis() + millis;
        while self.log.millis() < until {
            self.sim.step().map_err(|error| error.to_string())?;
            self.time.set(self.sim.elapsed());
            self.store.iter().for_each(|store| store.step(self.log.millis()));
        }
        Ok(())
    }

    fn outage_ms(&self) -> u64 {
        self.log.millis() - self.seen.written_ms.iter().map(Cell::get).min().unwrap_or_default()
    }

    /// Runs until all brokers are live, all partitions take writes, and no shard moves.
    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..60 {
            let takeovers = self.log.counted(TAKEOVERS);
            self.run_for(2000)?;
            let are_live = self.seen.live_brokers.borrow().len() == self.machines.len();
            if are_live && self.outage_ms() < 2000 && takeovers == self.log.counted(TAKEOVERS) {
                return Ok(());
            }
        }
        Err(format!(
            "without a fault, {:?} are live, and the outage is {} ms",
            self.seen.live_brokers.borrow(),
            self.outage_ms()
        ))
    }

    fn apply(&mut self, fault: &Fault, controller: usize, is_on: bool) {
        let number = |role: &usize| (role + controller) % self.machines.len();
        let block = |links: &[Link]| {
            for (own, machine) in self.machines.iter().enumerate() {
                let blocked = links.iter().filter(|(from, _)| is_on && number(from) == own);
                machine.uplink.block(blocked.map(|(_, to)| peer_address(number(to))).collect());
            }
        };
        match fault {
            Fault::Links(links) | Fault::FlappingLinks(links, _) => block(links),
            Fault::SlowLink(victim) => {
                self.machines[number(victim)].uplink.limit(is_on.then_some(250_000));
            }
            Fault::Storage(victims) => {
                for machine in victims.iter().map(|victim| &self.machines[number(victim)]) {
                    machine.way.as_ref().map_or_else(
                        || machine.disk.hang(is_on.then_some(Op::Sync).as_slice()),
                        |way| way.set_cut(is_on),
                    );
                }
            }
            Fault::Reads(victim) => {
                self.machines[number(victim)].disk.hang(is_on.then_some(Op::Read).as_slice())
            }
            Fault::StrandedController => {
                block(&[(0, 1), (0, 2), (1, 0), (2, 0)]);
                match is_on {
                    true => self.sim.hold("client", format!("broker{controller}")),
                    false => self.sim.release("client", format!("broker{controller}")),
                }
            }
        }
    }

    fn check(&mut self, scenario: &Scenario, mut rng: Rng) -> Result<(), String> {
        self.settle()?;
        if matches!(scenario.fault, Fault::Reads(_)) {
            // These records push the oldest one out of memory.
            self.seen.record_bytes.set(600_000);
            self.run_for(1200)?;
            self.seen.needs_reads.set(true);
        }
        self.run_for(rng.within(0..400))?;
        let (fault, controller) = (&scenario.fault, self.seen.controller.get());
        self.log.note("world", format_args!("{fault:?} begins, counted from broker{controller}"));
        let ((duration_ms, takeovers_max), before) = (scenario.limits(), self.log.counted(TAKEOVERS));
        let (mut outage_ms, mut settled) = (0, before);
        for elapsed in (0..duration_ms).step_by(100) {
            let is_on =
                !matches!(fault, Fault::FlappingLinks(_, [down, up]) if elapsed % (down + up) >= *down);
            self.apply(fault, controller, is_on);
            // Large records are costly to simulate, so they stop once the broker should have withdrawn.
            self.seen.record_bytes.set(if matches!(fault, Fault::SlowLink(_)) && elapsed < 12_000 {
                300_000
            } else {
                0
            });
            self.run_for(100)?;
            outage_ms = outage_ms.max(self.outage_ms().min(elapsed));
            if elapsed < duration_ms - STABLE_MS {
                settled = self.log.counted(TAKEOVERS);
            }
        }
        let (takeovers, late) = (self.log.counted(TAKEOVERS) - before, self.log.counted(TAKEOVERS) - settled);
        let summary =
            format!("{fault:?}: an outage of {outage_ms} ms, and {takeovers} takeovers, {late} of them late");
        self.log.note("world", format_args!("{summary}"));
        if scenario.has_majority() {
            self.log.count(&format!("work: runs with an outage below {:2} s", outage_ms / 1000 + 1), 1);
        }
        let had_no_effect = matches!(fault, Fault::Reads(_)) && takeovers == 0;
        if had_no_effect
            || takeovers > takeovers_max
            || scenario.has_majority() && (outage_ms > OUTAGE_MS_MAX || late > 0)
        {
            return Err(summary);
        }
        self.apply(fault, controller, false);
        self.settle()
    }
}

fn peer_address(number: usize) -> String {
    format!("broker{number}:9093")
}

/// Runs a seed.
pub fn run(seed: u64) -> Outcome {
    let (time, scenario) = (Time::default(), Scenario::of(seed));
    let log = Log::new(time.clone());
    log.tolerate_all();
    watched(log.clone(), || {
        let problem =
            World::new(seed, &scenario, &time, &log).check(&scenario, Rng::new(seed, "onset")).err();
        (Vec::from_iter(problem), Counts { millis: log.millis(), faults: log.counts(), ..Counts::default() })
    })
}
