//! One run: a seed decides everything.

use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use klamm_checker::Event;

use crate::{
    GroupProtocol, Log, Rng, Time,
    chaos::{Chaos, Target},
    disk::SimDisk,
    env::{SimNet, WALL_START_MS},
    ephemeral::Ephemeral,
    guide::Guide,
    host::{Control, Host},
    member::{Kind, Member, Place, Way},
    model::{Model, Phase, Shared},
    outcome::{Counts, Outcome, judge, watched},
    plain::Plain,
    producer::Producer,
    promises::{Look, Now, Promises},
    reader::Reader,
    registry, share_group,
    stores::RemoteStore,
};

/// The virtual time within which all must be done, a long want of space included.
const DURATION_MAX: Duration = Duration::from_secs(120 + LONG_SPELL_MS.end / 1000);
/// In one run of so many the broker has a remote store beside its disk, and topics move between the two.
const REMOTES: u64 = 3;
/// In one run of so many the disk is full for long.
const LONG_SPELLS: u64 = 30;
/// How long that is: the pauses between loads that fail reach their longest.
const LONG_SPELL_MS: Range<u64> = 60_000..90_000;
/// The step of the simulation.
const TICK: Duration = Duration::from_millis(1);

/// Runs a seed, for `minutes` of virtual time if that is given.
pub fn run(seed: u64, minutes: Option<u64>) -> Outcome {
    run_with(seed, Options { minutes, scenario: Scenario::Usual })
}

/// Runs a seed with one broker, whose clients include a consumer group or a streams group.
pub fn run_group(seed: u64, protocol: GroupProtocol) -> Outcome {
    run_with(seed, Options { minutes: None, scenario: Scenario::Group(protocol) })
}

/// Runs a seed with one broker, whose clients include a share group of KIP-932.
pub fn run_share_groups(seed: u64) -> Outcome {
    run_with(seed, Options { minutes: None, scenario: Scenario::ShareGroups })
}

/// Runs a seed with one broker, whose clients include those of the schema registry.
pub fn run_registry(seed: u64) -> Outcome {
    run_with(seed, Options { minutes: None, scenario: Scenario::Registry })
}

/// The clients that a run has beside the usual ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Usual,
    Group(GroupProtocol),
    ShareGroups,
    Registry,
}

/// The settings that the seed does not decide.
#[derive(Clone, Copy)]
struct Options {
    minutes: Option<u64>,
    scenario: Scenario,
}

fn run_with(seed: u64, options: Options) -> Outcome {
    let time = Time::default();
    let log = Log::new(time.clone());
    watched(log.clone(), || simulate(seed, options, &time, &log))
}

/// A network on virtual time.
pub(crate) fn network<'a>(seed: u64, rng: &mut Rng, duration: Duration) -> turmoil::Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + Duration::from_millis(WALL_START_MS as u64))
        .simulation_duration(duration)
        .tick_duration(TICK)
        .tcp_capacity(4096)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(Duration::from_millis(*rng.pick(&[1, 4, 20])))
        .enable_random_order()
        .build()
}

fn simulate(seed: u64, options: Options, time: &Time, log: &Log) -> (Vec<String>, Counts) {
    let Options { minutes, scenario } = options;
    let mut rng = Rng::new(seed, "run");
    let mut sim = network(seed, &mut rng, DURATION_MAX + Duration::from_secs(60 * minutes.unwrap_or(0)));
    // Brokers that know nothing of each other share a process, as embedded ones do.
    let brokers = if rng.one_in(6) && scenario == Scenario::Usual { 2 } else { 1 };
    // The run of two would go on long after the other one's clients are done.
    let long_spell_ms = (brokers == 1 && rng.one_in(LONG_SPELLS)).then(|| rng.within(LONG_SPELL_MS));
    let mut worlds: Vec<World> = (0..brokers)
        .map(|number| World::new(seed, number, options, long_spell_ms, time, log, &mut sim))
        .collect();
    let mut problems = Vec::new();
    loop {
        time.set(sim.elapsed());
        match sim.step() {
            Ok(false) => {}
            Ok(true) => break,
            Err(error) => {
                problems.push(error.to_string());
                break;
            }
        }
        if log.first_fault().is_some() || worlds.iter().any(World::is_wrong) {
            break;
        }
        // A run ends with the clients of all its brokers.
        let is_over = worlds.iter().all(World::is_over);
        problems.extend(worlds.iter_mut().filter_map(|world| world.step(&mut sim, is_over)));
        if !problems.is_empty() {
            break;
        }
    }
    let mut counts = Counts { millis: log.millis(), ..Counts::default() };
    // It may be broken off for whichever broker's sake.
    let whole = problems.is_empty() && log.first_fault().is_none() && !worlds.iter().any(World::is_wrong);
    for world in worlds {
        {
            let model = world.model.borrow();
            log.note("run", format_args!("ends with {} events", model.checker.events()));
            counts.operations += model.operations;
            counts.read += model.read;
        }
        judge(&world.model, whole, &mut problems);
    }
    counts.faults = log.counts();
    (problems, counts)
}

/// A broker, its clients, and what befalls them.
struct World {
    broker: String,
    producer: String,
    model: Shared,
    chaos: Chaos,
    remote: Option<RemoteStore>,
    promises: Promises,
    log: Log,
}

impl World {
    fn new(
        seed: u64,
        number: usize,
        options: Options,
        long_spell_ms: Option<u64>,
        time: &Time,
        log: &Log,
        sim: &mut turmoil::Sim<'_>,
    ) -> Self {
        let Options { minutes, scenario } = options;
        let broker = format!("broker{number}");
        let address = format!("{broker}:9092");
        let rng = |part: &str| Rng::new(seed, &format!("{part} {number}"));
        let mut shape = rng("shape");
        let disk = SimDisk::new(&format!("disk{number}"), rng("disk"), log.clone()).of(&broker);
        let control = Control::default();
        let remote = rng("stores").one_in(REMOTES).then(|| RemoteStore::new(seed, number, log.clone()));
        let mut host = Host::new(seed, number, time.clone(), log.clone(), disk.clone(), control.clone())
            .with_remote(remote.clone());
        match scenario {
            Scenario::Usual | Scenario::Registry => {}
            Scenario::Group(protocol) => protocol.configure(&mut host.config),
            Scenario::ShareGroups => share_group::configure(&mut host.config),
        }
        if scenario != Scenario::Usual {
            host.config.advertised_address = Some(address.clone());
        }
        let resets = host.resets.clone();
        sim.host(broker.as_str(), move || host.live());

        let model = Model::shared();
        model.borrow_mut().has_remote = remote.is_some();
        let mut clients = Vec::new();
        let mut client = |part: &str| {
            let name = format!("{part}{number}");
            clients.push(name.clone());
            let net = SimNet::new(rng(&format!("{part}'s net")), log.clone());
            (name, address.clone(), model.clone(), net, log.clone(), rng(part))
        };
        let (name, address, shared, net, noted, throws) = client("producer");
        let producer_name = name.clone();
        let producer = Producer::new(name.clone(), address, shared, net, noted, throws).until(minutes);
        sim.client(name, async move {
            producer.run().await;
            Ok(())
        });
        let (name, address, shared, net, noted, throws) = client("reader");
        let reader = Reader::new(name.clone(), address, shared, net, noted, throws);
        sim.client(name, async move {
            reader.run().await;
            Ok(())
        });
        if shape.one_in(3) {
            let (name, address, shared, net, noted, throws) = client("watcher");
            let watcher = Reader::new(name.clone(), address, shared, net, noted, throws).other(2);
            sim.client(name, async move {
                watcher.run().await;
                Ok(())
            });
        }
        if shape.one_in(3) {
            let (name, address, shared, net, noted, throws) = client("memory");
            let ephemeral = Ephemeral::new(name.clone(), address, shared, net, noted, throws);
            sim.client(name, async move {
                ephemeral.run().await;
                Ok(())
            });
        }
        if shape.one_in(2) {
            let (name, address, model, net, log, rng) = client("plain");
            let plain = Plain { name: name.clone(), address, model, net, log, rng };
            sim.client(name, async move {
                plain.run().await;
                Ok(())
            });
        }
        let kinds = [(); 2].map(|()| *shape.pick(&[Kind::Eager, Kind::Cooperative]));
        for at in 0..shape.within(0..6) as u32 {
            let (name, address, shared, net, noted, throws) = client(&format!("member{at}-"));
            let number = if at < 3 { 0 } else { 1 };
            let (group, kind, is_static) = (format!("g{number}"), kinds[number], shape.one_in(3));
            shared.borrow_mut().groups.insert(group.clone());
            let (consumer, way) = (10 + at, Way::To(address));
            let place = Place { name: name.clone(), way, group, is_static, consumer, kind };
            let member = Member::new(place, shared, net, noted, throws);
            sim.client(name, async move {
                member.run().await;
                Ok(())
            });
        }
        if let Scenario::Group(protocol) = scenario {
            let (name, _, model, net, log, rng) = client("consumers");
            let guide = Guide { name: name.clone(), brokers: 1, net, log, rng, found: None, streak: 0 };
            sim.client(name, async move {
                protocol.run(guide, model).await;
                Ok(())
            });
        }
        if scenario == Scenario::ShareGroups {
            let (name, _, model, net, log, rng) = client("workers");
            let guide = Guide { name: name.clone(), brokers: 1, net, log, rng, found: None, streak: 0 };
            sim.client(name, async move {
                share_group::run(guide, model).await;
                Ok(())
            });
        }
        if scenario == Scenario::Registry {
            let (name, _, model, net, log, rng) = client("registrars");
            let guide = Guide { name: name.clone(), brokers: 1, net, log, rng, found: None, streak: 0 };
            sim.client(name, async move {
                registry::run(guide, model).await;
                Ok(())
            });
        }
        let time = time.clone();
        let (host, model_of_it) = (broker.clone(), model.clone());
        let target =
            Target { broker: host, clients, disk, control, model: model_of_it, time, resets, long_spell_ms };
        let chaos = Chaos::new(format!("chaos{number}"), rng("chaos"), log.clone(), target, minutes);
        let promises = Promises::default();
        Self { broker, producer: producer_name, model, chaos, remote, promises, log: log.clone() }
    }

    /// Whether it is known already that the run fails.
    fn is_wrong(&self) -> bool {
        !self.model.borrow().checker.found().is_empty()
    }

    /// Whether its last restart was, and all that is left is to read.
    fn is_over(&self) -> bool {
        self.chaos.is_over() && self.model.borrow().phase == Phase::Reading
    }

    /// After each step of the simulation; gives what did not come in time. `is_over`: no broker has a fault to come.
    fn step(&mut self, sim: &mut turmoil::Sim<'_>, is_over: bool) -> Option<String> {
        if self.model.borrow().phase == Phase::Produced {
            self.chaos.end();
            self.remote.iter().for_each(RemoteStore::heal);
            if self.chaos.is_over() {
                self.model.borrow_mut().phase = Phase::Reading;
                self.chaos.last_crash(sim);
            }
        }
        if self.log.take_reloaded(&self.broker) {
            self.log.count("work: groups loaded again by a broker that goes on", 1);
            self.model.borrow_mut().record(Event::Reloaded { what: "its shard was lost".to_owned() });
        }
        self.chaos.step(sim);
        self.remote.iter().for_each(|remote| remote.step(self.log.millis()));
        let now = Now {
            millis: self.log.millis(),
            phase: self.model.borrow().phase,
            is_running: sim.is_host_running(&*self.broker),
            is_hindered: self.chaos.hinders(&self.producer)
                || self.remote.as_ref().is_some_and(RemoteStore::is_out),
            lacks_space: self.chaos.lacks_space(),
            is_over,
            acked: self.model.borrow().acked,
        };
        match self.promises.look(now) {
            Look::Fine => None,
            Look::Resumed(since, took) => {
                self.log.note(&self.broker, format_args!("acknowledged a write {took} ms after {since}"));
                self.log.count(&format!("work: writes acknowledged after {since}"), 1);
                None
            }
            Look::Broken(what) => Some(format!("{}: {what}", self.broker)),
        }
    }
}
