//! One run: a seed decides everything.

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_util::{future::join_all, join};
use klamm_checker::Part;

use super::{
    admin,
    auditor::Auditor,
    committer::Committer,
    defect::Defect,
    factors::FactorChanger,
    faults::{self, Faults},
    filler::{self, Filler},
    forker::Forker,
    keeper::{Keeper, KeptReader, Table},
    onlooker::Onlooker,
    operator::{Changes, SharedHistory, Wipe},
    pipeliner,
    reader::Reader,
    reassigner::Reassigner,
    single::{self, SingleClient},
    topic_churn::TopicChurn,
    transactor::{self, Transactor},
    upgrader::Upgrader,
    writer::{IN_FLIGHT_MAX, Writer},
    zones,
};
use crate::{
    Dice, GroupProtocol, Log, Time,
    disk::SimDisk,
    env::SimNet,
    guide::{self, Guide},
    host::{Control, Host},
    log::DAMAGED_COPIES,
    member::{Kind, Member, Place, Way},
    model::{Life, Model, Phase, Shared},
    promises::NOT_CONVERGED,
    registry,
    releases::Releases,
    run::{Counts, Outcome, judge, network, watched},
    share_group,
    stores::RemoteStore,
};

const BROKERS_MAX: u64 = 5;
const DURATION_MAX: Duration = Duration::from_secs(600);
/// After the faults are over, all must be acknowledged and read within this time.
const CONVERGES_MS: u64 = 60_000;

/// Where the brokers of a cluster keep everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    /// In an object store that all share.
    InOneStore,
    /// On their own disks, with copies on each other's.
    OnTheirDisks,
}

/// The scenario of a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Usual,
    Upgrades,
    Group(GroupProtocol),
    ShareGroups,
    Registry,
    Factors,
    FullDisks,
    /// There are no other faults, because each of them would make the full disk needed for a quorum.
    OneFullDisk,
    /// With other faults, a lost disk may take the only intact copy of what a lagging replica lacks. The run ends there.
    Damage {
        has_other_faults: bool,
    },
    WrongClock,
    Zones,
}

/// Runs a seed.
pub fn run(seed: u64, kept: Kept) -> Outcome {
    run_with(seed, kept, Scenario::Usual)
}

/// Runs a seed whose only clients are a consumer group or a streams group.
pub fn run_group(seed: u64, kept: Kept, protocol: GroupProtocol) -> Outcome {
    run_with(seed, kept, Scenario::Group(protocol))
}

/// Runs a seed whose only clients are a queue's producers and its share group of KIP-932.
pub fn run_share_groups(seed: u64, kept: Kept) -> Outcome {
    run_with(seed, kept, Scenario::ShareGroups)
}

/// Runs a seed whose only clients are those of the schema registry.
pub fn run_registry(seed: u64, kept: Kept) -> Outcome {
    run_with(seed, kept, Scenario::Registry)
}

/// Runs a seed whose brokers are upgraded and rolled back, while a client tries to raise the format level. Even seeds keep everything in
/// one store, odd ones on the brokers' disks. Each seed needs a process of its own.
pub fn run_upgrades(seed: u64) -> Outcome {
    let kept = if seed.is_multiple_of(2) { Kept::InOneStore } else { Kept::OnTheirDisks };
    run_with(seed, kept, Scenario::Upgrades)
}

/// Runs a seed on the brokers' own disks whose topics have other replication factors than three, and change them. Each fourth seed has
/// three brokers, the others five. Seeds that are multiples of three lose no disk, so all their topics may have a single replica.
pub fn run_factors(seed: u64) -> Outcome {
    run_with(seed, Kept::OnTheirDisks, Scenario::Factors)
}

/// Runs a seed of three brokers whose machines fail them. Seeds take turns: all disks fill up at once, or one does; one disk damages its files
/// while disks are replaced; one clock is off by up to a year, on disks and over a shared store.
pub fn run_machines(seed: u64) -> Outcome {
    match seed % 6 {
        3 if seed % 12 == 3 => run_with(seed, Kept::OnTheirDisks, Scenario::OneFullDisk),
        0 | 3 => run_with(seed, Kept::OnTheirDisks, Scenario::FullDisks),
        turn @ (1 | 4) => {
            run_with(seed, Kept::OnTheirDisks, Scenario::Damage { has_other_faults: turn == 4 })
        }
        2 => run_with(seed, Kept::OnTheirDisks, Scenario::WrongClock),
        _ => run_with(seed, Kept::InOneStore, Scenario::WrongClock),
    }
}

/// Runs a seed of three to five brokers in three zones, over one store. Most clients have a zone.
pub fn run_zones(seed: u64) -> Outcome {
    run_with(seed, Kept::InOneStore, Scenario::Zones)
}

fn run_with(seed: u64, kept: Kept, scenario: Scenario) -> Outcome {
    let time = Time::default();
    let log = Log::new(time.clone());
    // The store fails now and then, and brokers say so. A shard that halts ends its broker, and that ends the run.
    log.tolerate_all();
    watched(log.clone(), || simulate(seed, kept, scenario, &time, &log))
}

fn simulate(seed: u64, kept: Kept, scenario: Scenario, time: &Time, log: &Log) -> (Vec<String>, Counts) {
    let is_upgrading = scenario == Scenario::Upgrades;
    let has_zones = scenario == Scenario::Zones;
    let mut dice = Dice::new(seed, "cluster");
    let mut sim = network(seed, &mut dice, DURATION_MAX);
    let brokers = match kept {
        Kept::InOneStore => dice.within(1..BROKERS_MAX + 1) as usize,
        Kept::OnTheirDisks => *dice.pick(&[1, 2, 3, 3, 3, 3, 5]),
    };
    let brokers = match scenario {
        Scenario::Upgrades => brokers.clamp(2, 3),
        Scenario::Registry => brokers.max(2),
        Scenario::Factors if seed % 4 == 3 => 3,
        Scenario::Factors => 5,
        Scenario::Zones => *dice.pick(&[3, 4, 4, 5]),
        Scenario::OneFullDisk | Scenario::FullDisks | Scenario::Damage { .. } | Scenario::WrongClock => 3,
        Scenario::Usual | Scenario::Group(_) | Scenario::ShareGroups => brokers,
    };
    let calm_at = dice.within(10_000..40_000);
    log.note("world", format_args!("{brokers} brokers, calm at {calm_at}"));
    #[cfg(feature = "planted")]
    if dice.one_in(2) {
        log.count("run whose calls between brokers come again later", 1);
        klamm_model::enable_duplicate_calls();
    }
    crate::host::combine_in_some_runs(seed, log);
    let remote = (kept == Kept::InOneStore).then(|| RemoteStore::shared(seed, log.clone()));
    let releases = is_upgrading.then(|| Releases::new(Dice::new(seed, "releases"), log.clone(), calm_at));
    let (mut hosts, mut controls) = (Vec::new(), Vec::new());
    for number in 0..brokers {
        let (mut host, target) = broker(seed, number, brokers, time, log, remote.as_ref());
        let name = host.config.peer_host.clone();
        host.releases.clone_from(&releases);
        match scenario {
            Scenario::Usual | Scenario::Upgrades | Scenario::Factors | Scenario::Registry => {}
            // As in Kafka, a broker that believes a wrong clock refuses timestamps that seem to be in the future.
            Scenario::WrongClock => host.config.log_message_timestamp_after_max_ms = i64::MAX,
            Scenario::OneFullDisk | Scenario::FullDisks => {
                host.config.klamm_disk_min_free_bytes = Some(filler::THRESHOLD_BYTES.cast_signed());
                host.disk.set_capacity(filler::CAPACITY_BYTES);
            }
            // Erasure moves values into files of their own, and has new disks begin with a snapshot.
            Scenario::Damage { .. } => host.config.klamm_erase_interval_ms = 2500,
            Scenario::Group(protocol) => protocol.configure(&mut host.config),
            Scenario::ShareGroups => share_group::configure(&mut host.config),
            Scenario::Zones => zones::configure(&mut host.config, seed, number),
        }
        controls.push((name.clone(), host.control.clone()));
        sim.host(name.as_str(), move || host.live());
        hosts.push(target);
    }
    let clients =
        Clients { seed, brokers, has_zones, until_ms: calm_at, model: Model::shared(), log: log.clone() };
    let has_factors = scenario == Scenario::Factors;
    let (history, loses_disks) = (SharedHistory::default(), !has_factors || !seed.is_multiple_of(3));
    let names = match scenario {
        Scenario::Usual
        | Scenario::Upgrades
        | Scenario::FullDisks
        | Scenario::OneFullDisk
        | Scenario::Damage { .. }
        | Scenario::WrongClock => clients.start(&mut dice, &mut sim),
        Scenario::Group(protocol) => clients.start_group(protocol, &mut dice, &mut sim),
        Scenario::ShareGroups => clients.start_share_group(&mut sim),
        Scenario::Registry => clients.start_registry(&mut sim),
        Scenario::Factors => clients.start_with_factors(&mut dice, &mut sim, &history, loses_disks),
        Scenario::Zones => {
            let mut names = clients.start(&mut dice, &mut sim);
            let guide = clients.guide("pipeliners".to_owned());
            names.push(pipeliner::start(&mut sim, guide, clients.model.clone(), calm_at));
            names
        }
    };
    let model = clients.model.clone();
    let (wipe, disks) = (Wipe::default(), Vec::from_iter(hosts.iter().filter_map(faults::Host::disk)));
    let defect = match scenario {
        Scenario::Damage { .. } => Some(Defect::Disk(disks.clone())),
        Scenario::WrongClock => Some(Defect::Clock(hosts[0].clock())),
        _ => None,
    };
    if matches!(scenario, Scenario::FullDisks | Scenario::OneFullDisk) {
        let filler = Filler {
            guide: clients.guide("filler".to_owned()),
            model: model.clone(),
            disks,
            calm_at,
            is_one_disk: scenario == Scenario::OneFullDisk,
        };
        sim.client("filler", async move {
            filler.run().await;
            Ok(())
        });
    } else if let Some(releases) = releases.clone() {
        let guide = clients.guide("upgrader".to_owned());
        let upgrader = Upgrader { guide, releases, hosts: controls, until_ms: calm_at };
        sim.client("upgrader", async move {
            upgrader.run().await;
            Ok(())
        });
    } else if kept == Kept::OnTheirDisks
        && brokers > 2
        && scenario != Scenario::OneFullDisk
        && (has_factors || matches!(scenario, Scenario::Damage { .. }) || dice.one_in(2))
    {
        let net = SimNet::new(Dice::new(seed, "operator's net"), log.clone());
        let (dice, log, wipe) = (Dice::new(seed, "operator"), log.clone(), wipe.clone());
        let changes = Changes { brokers, until_ms: calm_at, log, dice, net, wipe, loses_disks, history };
        let time = time.clone();
        sim.client("operator", async move {
            changes.run(time).await;
            Ok(())
        });
    }
    let mut faults = Faults::new(Dice::new(seed, "faults"), log.clone(), hosts, names, wipe.clone());
    faults.has_zones = has_zones;

    if matches!(scenario, Scenario::Damage { has_other_faults: false } | Scenario::OneFullDisk) {
        faults.calm_down(&sim, 0);
    }
    let has_lost_last_copy =
        || scenario == (Scenario::Damage { has_other_faults: true }) && log.counted(DAMAGED_COPIES) > 0;

    let mut problems = Vec::new();
    let is_wrong = |model: &Shared| log.first_fault().is_some() || !model.borrow().checker.found().is_empty();
    loop {
        time.set(sim.elapsed());
        let now = log.millis();
        let is_done = match sim.step() {
            Ok(is_done) => is_done,
            Err(error) => {
                problems.push(error.to_string());
                break;
            }
        };
        if let Some(violation) = releases.as_ref().and_then(Releases::violation) {
            problems.push(violation);
            break;
        }
        if (wipe.get().is_some() || is_done)
            && let Some(spread) = defect.as_ref().and_then(|defect| defect.spread(log))
        {
            problems.push(spread);
            break;
        }
        if is_done && faults.may_end(now) {
            problems.extend(faults.judge(now));
            break;
        }
        remote.iter().for_each(|remote| remote.step(now));
        if now == calm_at {
            log.note("world", format_args!("no more faults"));
            remote.iter().for_each(RemoteStore::heal);
            faults.calm_down(&sim, now);
        }
        if model.borrow().phase == Phase::Produced {
            log.note("world", format_args!("the last read"));
            faults.last_crash(&mut sim, now);
            model.borrow_mut().phase = Phase::Reading;
        }
        if let Some(step) = model.borrow_mut().crash_wish.take() {
            faults.crash(&mut sim, step);
        }
        faults.step(&mut sim, now);
        if let Some(defect) = defect.as_ref().filter(|_| now < calm_at) {
            defect.step(&mut dice, log);
        }
        if is_wrong(&model) || has_lost_last_copy() {
            break;
        }
        if !is_done && now > calm_at + CONVERGES_MS {
            let late = || format!("{CONVERGES_MS} ms after the last fault {NOT_CONVERGED}");
            problems.push(faults.judge(now).unwrap_or_else(late));
            break;
        }
    }
    let is_whole = problems.is_empty() && !is_wrong(&model) && !has_lost_last_copy();
    if let Some(remote) = remote.as_ref().filter(|_| has_zones && is_whole) {
        problems.extend(zones::check_end(seed, &mut sim, &mut faults, remote, time, log).err());
    }
    log.note("world", format_args!("ends with {} events", model.borrow().checker.events()));
    judge(&model, is_whole, &mut problems);
    let (millis, model) = (log.millis(), model.borrow());
    (problems, Counts { millis, operations: model.operations, read: model.read, faults: log.counts() })
}

/// The rack of a broker. In one of four runs each broker has its own, and readers fetch from followers.
fn rack(seed: u64, broker: usize) -> String {
    if Dice::new(seed, "racks").one_in(4) { format!("rack{broker}") } else { String::new() }
}

/// A broker that keeps everything in the store that all share, or else on its disk; and its host as faults see it.
fn broker(
    seed: u64,
    number: usize,
    brokers: usize,
    time: &Time,
    log: &Log,
    remote: Option<&RemoteStore>,
) -> (Host, faults::Host) {
    let (name, control) = (format!("broker{number}"), Control::default());
    let disk = SimDisk::new(&format!("disk{number}"), Dice::new(seed, "disk"), log.clone()).of(&name);
    let clock = time.elsewhere();
    let host = Host::new(seed, number, clock.clone(), log.clone(), disk.clone(), control.clone());
    let remote = remote.map(RemoteStore::elsewhere);
    let store = match &remote {
        Some(remote) => faults::Store::Shared(remote.way.clone()),
        None => faults::Store::Disk(disk),
    };
    let mut host = host.with_remote(remote);
    if let faults::Store::Disk(_) = store {
        let all: Vec<_> = (0..brokers).map(|number| format!("broker{number}:9093")).collect();
        (host.config.cluster_brokers, host.config.node_id) = (all.join(","), Some(number as i64 + 1));
        // The replicas' log has files of this size; the smallest would be full with each entry.
        host.config.klamm_journal_file_bytes = host.config.klamm_journal_file_bytes.max(128 << 10);
    }
    // Runs are short and write little. Load moves shards only where there are more of them than brokers.
    host.config.klamm_shards_min = *Dice::new(seed, "shards").pick(&[Some(1), None, Some(6)]);
    (host.config.klamm_balance_interval_ms, host.config.klamm_balance_min_bytes) = (1000, 1);
    host.config.advertised_address = Some(guide::address(number));
    host.config.peer_listen = "0.0.0.0:9093".to_owned();
    host.config.peer_host = name.clone();
    host.config.broker_rack = rack(seed, number);
    if !host.config.broker_rack.is_empty() {
        host.config.replica_selector_class =
            "org.apache.kafka.common.replica.RackAwareReplicaSelector".to_owned();
    }
    (host, faults::Host::new(name, control, clock, store))
}

/// The clients of a run. Each kind is on a host of its own.
struct Clients {
    seed: u64,
    brokers: usize,
    has_zones: bool,
    until_ms: u64,
    model: Shared,
    log: Log,
}

impl Clients {
    fn guide(&self, name: String) -> Guide {
        let (log, dice) = (self.log.clone(), Dice::new(self.seed, &name));
        let net = SimNet::new(Dice::new(self.seed, &format!("{name}'s net")), log.clone());
        let name = if self.has_zones { zones::client_id(self.seed, name) } else { name };
        Guide { name, brokers: self.brokers, net, log, dice, found: None, streak: 0 }
    }

    /// Starts them; gives their hosts.
    fn start(&self, dice: &mut Dice, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        for number in 0..dice.within(1..4) {
            let partitions = dice.within(1..5) as u32;
            self.model.borrow_mut().add_topic(format!("t{number}"), partitions, Vec::new());
        }
        let topics: Vec<(usize, String, Vec<Part>)> = {
            let topics = &self.model.borrow().topics;
            topics
                .iter()
                .enumerate()
                .map(|(at, topic)| (at, topic.name.clone(), topic.parts.clone()))
                .collect()
        };
        let (mut writers, mut readers, mut committers) = (Vec::new(), Vec::new(), Vec::new());
        let begun = Rc::<Cell<usize>>::default();
        for (_, topic, parts) in &topics {
            for (index, part) in (0..).zip(parts) {
                let (part, model) = (*part, self.model.clone());
                let (guide, name) = (self.guide(format!("writer{}", part.0)), topic.clone());
                let (until_ms, in_flight_max, begun) = (self.until_ms, IN_FLIGHT_MAX, Rc::clone(&begun));
                writers.push(Writer {
                    guide,
                    model,
                    part,
                    topic: name,
                    index,
                    until_ms,
                    in_flight_max,
                    begun,
                });
                let (guide, model) = (self.guide(format!("reader{}", part.0)), self.model.clone());
                let rack = rack(self.seed, part.0 as usize % self.brokers);
                readers.push(Reader {
                    guide,
                    model,
                    part,
                    topic: topic.clone(),
                    index,
                    is_late: false,
                    rack,
                });
            }
        }
        for number in 0..dice.within(1..4) {
            let (_, topic, parts) = &topics[0];
            let (guide, model) = (self.guide(format!("committer{number}")), self.model.clone());
            let (group, topic, parts) = (format!("g{number}"), topic.clone(), parts.clone());
            committers.push(Committer { guide, model, group, topic, parts });
        }

        let onlooker = Onlooker {
            guide: self.guide("onlooker".to_owned()),
            model: self.model.clone(),
            groups: committers.iter().map(|committer: &Committer| committer.group.clone()).collect(),
            topic: topics[0].1.clone(),
            parts: topics[0].2.clone(),
        };

        let topic_churn: Vec<_> = (0..dice.within(0..3))
            .map(|number| {
                let (guide, name) = (self.guide(format!("fleeting{number}")), format!("f{number}"));
                let (model, until_ms) = (self.model.clone(), self.until_ms);
                TopicChurn { guide, model, name, until_ms, begun: (Rc::clone(&begun), writers.len()) }
            })
            .collect();
        let forker = dice.one_in(2).then(|| Forker {
            guide: self.guide("forker".to_owned()),
            model: self.model.clone(),
            topic: topics[0].1.clone(),
            parts: topics[0].2.clone(),
            until_ms: self.until_ms,
        });
        let reassigner = dice.one_in(2).then(|| Reassigner {
            guide: self.guide("reassigner".to_owned()),
            model: self.model.clone(),
            topics: topics.iter().map(|(_, name, parts)| (name.clone(), parts.len())).collect(),
            until_ms: self.until_ms,
        });
        let members = self.members(dice);
        let (workers, partitions) = (dice.within(0..4) as u32, dice.within(1..5) as i32);
        let parts = self.model.borrow_mut().new_parts(partitions as u32);
        let transactors: Vec<_> = (0..workers)
            .map(|worker| Transactor {
                guide: self.guide(format!("transactor{worker}")),
                model: self.model.clone(),
                worker,
                parts: parts.clone(),
                until_ms: self.until_ms,
                is_new: dice.one_in(2),
            })
            .collect();
        let table = Table::default();
        let keeper = dice.one_in(2).then(|| Keeper {
            guide: self.guide("keeper".to_owned()),
            until_ms: self.until_ms,
            table: Rc::clone(&table),
        });
        let kept_reader = keeper.is_some().then(|| KeptReader {
            guide: self.guide("kept reader".to_owned()),
            model: self.model.clone(),
            table,
        });
        let auditor = (workers > 0).then(|| Auditor {
            guide: self.guide("auditor".to_owned()),
            model: self.model.clone(),
            parts,
            workers,
            is_alone: self.brokers == 1,
        });

        let (mut guide, model) = (self.guide("admin".to_owned()), self.model.clone());
        sim.client("producers", async move {
            for (topic, ..) in topics {
                admin::create(&mut guide, &model, topic).await;
            }
            let reassigner = async {
                if let Some(reassigner) = reassigner {
                    reassigner.run().await;
                }
            };
            let forker = async {
                if let Some(forker) = forker {
                    forker.run().await;
                }
            };
            let transacting = async {
                if !transactors.is_empty() {
                    transactor::create(&mut guide, partitions).await;
                    join_all(transactors.into_iter().map(Transactor::run)).await;
                }
            };
            let keeping = async {
                if let Some(keeper) = keeper {
                    keeper.run().await;
                }
            };
            let topic_churn = join_all(topic_churn.into_iter().map(TopicChurn::run));
            let writing = join_all(writers.into_iter().map(Writer::run));
            join!(writing, topic_churn, reassigner, forker, transacting, keeping);
            model.borrow_mut().phase = Phase::Produced;
            Ok(())
        });
        let model = self.model.clone();
        sim.client("readers", async move {
            created(&model).await;
            join_all(readers.into_iter().map(Reader::run)).await;
            Ok(())
        });
        let model = self.model.clone();
        sim.client("committers", async move {
            created(&model).await;
            let audit = async {
                if let Some(auditor) = auditor {
                    auditor.run().await;
                }
            };
            let kept = async {
                if let Some(reader) = kept_reader {
                    reader.run().await;
                }
            };
            join!(join_all(committers.into_iter().map(Committer::run)), onlooker.run(), audit, kept);
            Ok(())
        });
        let model = self.model.clone();
        sim.client("members", async move {
            created(&model).await;
            join_all(members.into_iter().map(Member::run)).await;
            Ok(())
        });
        ["producers", "readers", "committers", "members"].map(str::to_owned).to_vec()
    }
}

impl Clients {
    /// Starts the usual clients on topics whose factors change, and those of a topic that keeps factor 1; gives their hosts.
    fn start_with_factors(
        &self,
        dice: &mut Dice,
        sim: &mut turmoil::Sim<'_>,
        history: &SharedHistory,
        loses_disks: bool,
    ) -> Vec<String> {
        let mut hosts = self.start(dice, sim);
        // The checker allows the usual topics no loss.
        let factors: &'static [i16] = if loses_disks { &[5, 3] } else { &[1, 5, 3] };
        let mut topics = Vec::new();
        for (topic, factor) in self.model.borrow_mut().topics.iter_mut().zip(factors.iter().cycle()) {
            topic.factor = (*factor).min(self.brokers as i16);
            topics.push((topic.name.clone(), topic.factor));
        }
        let changer = FactorChanger {
            guide: self.guide("factor changer".to_owned()),
            model: self.model.clone(),
            history: Rc::clone(history),
            topics,
            factors,
            until_ms: self.until_ms,
        };

        let (topic, parts) = {
            let mut model = self.model.borrow_mut();
            let topic = model.add_topic(single::TOPIC.to_owned(), self.brokers as u32, Vec::new());
            model.topics[topic].factor = 1;
            (topic, model.topics[topic].parts.clone())
        };
        let mut singles = Vec::new();
        for (index, part) in (0..).zip(parts) {
            let (guide, model) = (self.guide(format!("single{index}")), self.model.clone());
            singles.push(SingleClient { guide, model, history: Rc::clone(history), part, index });
        }

        let (mut guide, model) = (self.guide("single's admin".to_owned()), self.model.clone());
        sim.client("factors", async move {
            admin::create(&mut guide, &model, topic).await;
            join!(changer.run(), join_all(singles.into_iter().map(SingleClient::run)));
            Ok(())
        });
        hosts.push("factors".to_owned());
        hosts
    }

    /// Starts a consumer group or a streams group on topics without records; gives its host.
    fn start_group(
        &self,
        protocol: GroupProtocol,
        dice: &mut Dice,
        sim: &mut turmoil::Sim<'_>,
    ) -> Vec<String> {
        let topics = dice.within(1..4) as usize;
        for number in 0..topics {
            let partitions = dice.within(1..9) as u32;
            self.model.borrow_mut().add_topic(format!("t{number}"), partitions, Vec::new());
        }
        let (mut guide, model) = (self.guide("consumers".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("consumers", async move {
            for topic in 0..topics {
                admin::create(&mut guide, &model, topic).await;
            }
            join!(protocol.run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["consumers".to_owned()]
    }

    /// Starts a queue and its share group; gives their host.
    fn start_share_group(&self, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        let (guide, model) = (self.guide("workers".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("workers", async move {
            join!(share_group::run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["workers".to_owned()]
    }

    /// Starts the clients of the schema registry; gives their host.
    fn start_registry(&self, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        let (guide, model) = (self.guide("registrars".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("registrars", async move {
            join!(registry::run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["registrars".to_owned()]
    }

    /// The members of two groups, which read the first topic.
    fn members(&self, dice: &mut Dice) -> Vec<Member> {
        let kinds = [(); 2].map(|()| *dice.pick(&[Kind::Eager, Kind::Cooperative]));
        let count = dice.within(0..6) as u32;
        let member = |at: u32| {
            let (name, group) = (format!("member{at}"), (at % 2) as usize);
            let guide = self.guide(name.clone());
            let net = SimNet::new(Dice::new(self.seed, &format!("{name}'s other net")), self.log.clone());
            let place = Place {
                name: name.clone(),
                way: Way::Among(Box::new(guide)),
                group: format!("m{group}"),
                is_static: dice.one_in(3),
                consumer: 10 + at,
                kind: kinds[group],
            };
            let dice = Dice::new(self.seed, &format!("{name}'s moods"));
            Member::new(place, self.model.clone(), net, self.log.clone(), dice)
        };
        (0..count).map(member).collect()
    }
}

/// Asks for the last restart once that time has passed.
async fn end_producing(model: &Shared, log: &Log, until_ms: u64) {
    while log.millis() <= until_ms {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    model.borrow_mut().phase = Phase::Produced;
}

/// Waits until all topics are there.
async fn created(model: &Shared) {
    while model.borrow().topics.iter().any(|topic| topic.life != Life::Live) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
