//! One run: a seed decides everything.

use std::time::Duration;

use super::{
    clients::{Clients, rack},
    defect::Defect,
    faults::{self, Faults},
    filler::{self, Filler},
    operator::{Changes, SharedHistory, Wipe},
    pipeliner,
    rollbacks::Rollbacks,
    upgrader::Upgrader,
    zones,
};
use crate::{
    GroupProtocol, Log, Rng, Time,
    disk::SimDisk,
    env::SimNet,
    guide,
    host::{Control, Host},
    log::DAMAGED_COPIES,
    model::{Model, Phase, Shared},
    outcome::{Counts, Outcome, judge, watched},
    promises::NOT_CONVERGED,
    releases::Releases,
    run::network,
    share_group,
    stores::RemoteStore,
};

const BROKERS_MAX: u64 = 5;
const DIRECTORIES: [&str; 3] = ["/data", "/second", "/third"];
const DURATION_MAX: Duration = Duration::from_secs(600);
/// After the faults are over, all must be acknowledged and read within this time.
const CONVERGES_MS: u64 = 60_000;
/// The time between the restarts with which brokers adopt a journal store.
const RESTART_GAP_MS: u64 = 700;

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
    Rollbacks,
    Directories,
    /// Brokers are restarted with `store.journal` from this time on.
    Journal {
        from_ms: u64,
    },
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

/// Runs a seed of three or five brokers whose disks lose their last moments, one at a time. In odd seeds, all brokers crash at that moment.
pub fn run_rollbacks(seed: u64) -> Outcome {
    run_with(seed, Kept::OnTheirDisks, Scenario::Rollbacks)
}

/// Runs a seed of three or five brokers with three data directories each. Beside the usual faults, one broker loses a directory now and then.
pub fn run_directories(seed: u64) -> Outcome {
    run_with(seed, Kept::OnTheirDisks, Scenario::Directories)
}

/// Runs a seed over an object store and a journal store, which fail independently. With `adopts`, the cluster starts without the latter.
pub fn run_journal(seed: u64, adopts: bool) -> Outcome {
    let from_ms = if adopts { Rng::new(seed, "adoption").within(2000..9000) } else { 0 };
    run_with(seed, Kept::InOneStore, Scenario::Journal { from_ms })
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
    let mut rng = Rng::new(seed, "cluster");
    let mut sim = network(seed, &mut rng, DURATION_MAX);
    let brokers = match kept {
        Kept::InOneStore => rng.within(1..BROKERS_MAX + 1) as usize,
        Kept::OnTheirDisks => *rng.pick(&[1, 2, 3, 3, 3, 3, 5]),
    };
    let brokers = match scenario {
        Scenario::Upgrades => brokers.clamp(2, 3),
        Scenario::Registry => brokers.max(2),
        Scenario::Factors if seed % 4 == 3 => 3,
        Scenario::Factors => 5,
        Scenario::Rollbacks | Scenario::Directories => brokers.max(3),
        Scenario::Zones => *rng.pick(&[3, 4, 4, 5]),
        Scenario::OneFullDisk | Scenario::FullDisks | Scenario::Damage { .. } | Scenario::WrongClock => 3,
        Scenario::Usual | Scenario::Group(_) | Scenario::ShareGroups | Scenario::Journal { .. } => brokers,
    };
    let calm_at = rng.within(10_000..40_000);
    log.note("world", format_args!("{brokers} brokers, calm at {calm_at}"));
    #[cfg(feature = "planted")]
    if rng.one_in(2) {
        log.count("run whose calls between brokers come again later", 1);
        klamm_model::enable_duplicate_calls();
    }
    crate::objects::combine_in_some_runs(seed, log);
    let remote = (kept == Kept::InOneStore).then(|| RemoteStore::shared(seed, log.clone()));
    let journal_from_ms = if let Scenario::Journal { from_ms } = scenario { Some(from_ms) } else { None };
    let remote =
        remote.map(
            |remote| if journal_from_ms.is_some() { remote.with_database(seed, log.clone()) } else { remote },
        );
    let releases = is_upgrading.then(|| Releases::new(Rng::new(seed, "releases"), log.clone(), calm_at));
    let (mut hosts, mut controls) = (Vec::new(), Vec::new());
    for number in 0..brokers {
        let (mut host, target) = broker(seed, number, brokers, time, log, remote.as_ref());
        let name = host.config.peer_host.clone();
        host.releases.clone_from(&releases);
        match scenario {
            Scenario::Usual
            | Scenario::Upgrades
            | Scenario::Factors
            | Scenario::Registry
            | Scenario::Rollbacks => {}
            Scenario::Directories => host.config.cluster_data_dirs = DIRECTORIES[1..].join(","),
            // As in Kafka, a broker that trusts a wrong clock refuses timestamps that seem to be in the future.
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
            Scenario::Journal { from_ms } => {
                host.journal_from_ms = Some(from_ms);
                host.config.klamm_put_interval_ms = Some([20, 0][number % 2]);
                host.config.klamm_journal_backlog_bytes =
                    Some(2 * host.config.klamm_journal_file_bytes.max(64 << 10).cast_signed());
            }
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
        | Scenario::Rollbacks
        | Scenario::Directories
        | Scenario::Journal { .. }
        | Scenario::FullDisks
        | Scenario::OneFullDisk
        | Scenario::Damage { .. }
        | Scenario::WrongClock => clients.start(&mut rng, &mut sim),
        Scenario::Group(protocol) => clients.start_group(protocol, &mut rng, &mut sim),
        Scenario::ShareGroups => clients.start_share_group(&mut sim),
        Scenario::Registry => clients.start_registry(&mut sim),
        Scenario::Factors => clients.start_with_factors(&mut rng, &mut sim, &history, loses_disks),
        Scenario::Zones => {
            let mut names = clients.start(&mut rng, &mut sim);
            let guide = clients.guide("pipeliners".to_owned());
            names.push(pipeliner::start(&mut sim, guide, clients.model.clone(), calm_at));
            names
        }
    };
    let model = clients.model.clone();
    let (wipe, disks) = (Wipe::default(), Vec::from_iter(hosts.iter().filter_map(faults::Host::disk)));
    let mut rollbacks =
        (scenario == Scenario::Rollbacks).then(|| Rollbacks::new(seed, log.clone(), disks.clone(), calm_at));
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
        let upgrader = Upgrader { guide, releases, hosts: controls.clone(), until_ms: calm_at };
        sim.client("upgrader", async move {
            upgrader.run().await;
            Ok(())
        });
    } else if kept == Kept::OnTheirDisks
        && brokers > 2
        && !matches!(scenario, Scenario::Rollbacks | Scenario::Directories)
        && (has_factors || matches!(scenario, Scenario::Damage { .. }) || rng.one_in(2))
    {
        let net = SimNet::new(Rng::new(seed, "operator's net"), log.clone());
        let (rng, log, wipe) = (Rng::new(seed, "operator"), log.clone(), wipe.clone());
        let changes = Changes { brokers, until_ms: calm_at, log, rng, net, wipe, loses_disks, history };
        let time = time.clone();
        sim.client("operator", async move {
            changes.run(time).await;
            Ok(())
        });
    }
    let mut faults = Faults::new(Rng::new(seed, "faults"), log.clone(), hosts, names, wipe.clone());
    faults.has_zones = has_zones;
    if scenario == Scenario::Directories {
        faults.failing_directory = Some((rng.within(0..brokers as u64) as usize, *rng.pick(&DIRECTORIES)));
    }

    if matches!(
        scenario,
        Scenario::Damage { has_other_faults: false } | Scenario::OneFullDisk | Scenario::Rollbacks
    ) {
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
        rollbacks.iter_mut().for_each(|rollbacks| rollbacks.step(&mut sim, now));
        for (turn, (_, control)) in (0..).zip(&controls) {
            if journal_from_ms.is_some_and(|from_ms| from_ms > 0 && now == from_ms + turn * RESTART_GAP_MS) {
                control.stop();
            }
        }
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
            defect.step(&mut rng, log);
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
    if let Some(database) = remote.as_ref().and_then(|remote| remote.database.as_ref()).filter(|_| is_whole)
        && !database.edit(|all| all.keys().any(|name| name.contains("/entry/")))
    {
        problems.push("no journal has moved to the journal store".to_owned());
    }
    log.note("world", format_args!("ends with {} events", model.borrow().checker.events()));
    judge(&model, is_whole, &mut problems);
    let (millis, model) = (log.millis(), model.borrow());
    (problems, Counts { millis, operations: model.operations, read: model.read, faults: log.counts() })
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
    let disk = SimDisk::new(&format!("disk{number}"), Rng::new(seed, "disk"), log.clone()).of(&name);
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
    host.config.klamm_shards_min = *Rng::new(seed, "shards").pick(&[Some(1), None, Some(6)]);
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
