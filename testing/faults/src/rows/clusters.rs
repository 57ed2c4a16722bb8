//! Three brokers over one store, or on their own disks. One of them is killed, paused, stopped in good order, or cut off from the
//! others or from the store, and comes back. Or all but one end, and four begin. On their own disks, all are killed at once, one
//! loses its disk, or a disk is full. With a journal store, either that or the object store is killed.

use std::{cell::Cell, collections::BTreeMap, fs, mem::swap, path::Path, thread, time::Duration};

use klamm_testing::{Proxy, Signal, free_address, servers::Server};

use super::{full_disks::fill, rounds};
use crate::{
    bench::Bench,
    broker::Broker,
    companions::Companions,
    folder::{Folder, Mount},
    network::{From, Network},
    stop::Stop,
    trial::{Counts, Trial},
};

const BROKERS: u64 = 3;
const AT_ONCE: u32 = 20;
/// After a fault, all partitions have a leader again within this time.
const SETTLES: Duration = Duration::from_secs(6);
/// A broker that does not reach the store has lost its partitions within this time.
const GIVES_UP: Duration = Duration::from_secs(10);
/// The size of the disk that is filled: more than a run writes.
const SMALL_BYTES: u64 = 2 << 30;
/// A broker with a new disk has all copies within this time.
const COPIED: Duration = Duration::from_secs(90);
/// The time within which a broker exits after a graceful stop.
const STOPS: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    Pause,
    Stop,
    Scale,
    CutOff,
    LoseStore,
    KillAll,
    LoseDisk,
    FullDisk,
    KillStore,
}

/// The faults for brokers that share a store, and for those that have only each other. The last ones need a network.
const WITH_STORE: [Fault; 6] =
    [Fault::Kill, Fault::Pause, Fault::Stop, Fault::Scale, Fault::CutOff, Fault::LoseStore];
const WITH_JOURNAL: [Fault; 7] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Stop,
    Fault::KillStore,
    Fault::KillStore,
    Fault::CutOff,
    Fault::LoseStore,
];
const WITH_DISKS: [Fault; 7] =
    [Fault::Kill, Fault::Pause, Fault::Stop, Fault::KillAll, Fault::CutOff, Fault::LoseDisk, Fault::FullDisk];

/// The stores that hold a cluster's records.
struct Stores {
    what: &'static str,
    /// The arguments of each broker.
    arguments: Vec<Vec<String>>,
    faults: &'static [Fault],
    /// A small disk, which one broker has.
    small: Option<Mount>,
    servers: Vec<Server>,
}

/// A round for each kind of store, one after the other; the seed says which is the first. With zones, all rounds use S3.
pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    let round = Cell::new(bench.within(0..6) as usize);
    rounds(bench, count, AT_ONCE, counts, |bench, now, folder, counts| {
        let network = match Network::new(BROKERS + 1) {
            Ok(network) => Some(network),
            Err(why) => {
                println!("  no broker is cut off here: {why}");
                None
            }
        };
        let kind = if bench.has_zones { 0 } else { round.replace(round.get() + 1) };
        let stores = stores(kind, network.as_ref(), folder)?;
        println!("  a cluster over {}", stores.what);
        let mut brokers = (0..=BROKERS).map(|number| {
            let mut arguments = stores.arguments[number as usize].clone();
            arguments.extend(bench.zone_arguments(number as usize));
            let broker = Broker::over(bench, arguments, &folder.path().join("klamm.log"))?;
            Ok(match &network {
                Some(network) => {
                    let (address, wrapper) = network.place(number);
                    broker.at(address, wrapper)
                }
                None => broker,
            })
        });
        let mut others = brokers.by_ref().take(BROKERS as usize).collect::<Result<Vec<_>, Stop>>()?;
        Broker::start_all(&mut others)?;
        let spare = brokers.next().transpose()?;
        let addresses: Vec<_> = others.iter().map(Broker::address).collect();
        let addresses = addresses.join(",");
        let first = others.pop().expect("there are some");
        let mut trial = Trial::under_load(bench, folder, first, &addresses, counts)?;
        let small = stores.small.as_ref().map(Mount::path);
        let mut cluster =
            Cluster { others, spare, network, faults: stores.faults, small, servers: stores.servers };
        let mut companions = Companions::start(bench, folder, &addresses)?;
        let mut silences = BTreeMap::<Fault, Duration>::new();
        for _ in 0..now {
            trial.live(bench.millis(200..2000))?;
            trial.take_silence();
            let fault = cluster.befall(bench, &mut trial)?;
            trial.live(SETTLES)?;
            trial.counts.faults += 1;
            let silence = silences.entry(fault).or_default();
            *silence = trial.take_silence().max(*silence);
        }
        println!("  over {}, a partition took no records for at most: {silences:.1?}", stores.what);
        companions.end();
        trial.finish()?;
        let acked = companions.finish(|| Ok(()))?;
        println!("  groups of three client libraries read {acked} more records");
        Ok(())
    })
}

/// The brokers besides the one of the trial.
struct Cluster<'a> {
    others: Vec<Broker>,
    /// It starts when the cluster grows.
    spare: Option<Broker>,
    network: Option<Network>,
    faults: &'static [Fault],
    small: Option<&'a Path>,
    servers: Vec<Server>,
}

impl Cluster<'_> {
    /// Something happens to a broker. Returns what it was, when it is over.
    fn befall(&mut self, bench: &mut Bench, trial: &mut Trial<'_>) -> Result<Fault, Stop> {
        let one = bench.within(0..self.others.len() as u64 + 1) as usize;
        if let Some(other) = self.others.get_mut(one) {
            swap(&mut trial.broker, other);
        }
        let needs_network = |fault: &&Fault| matches!(fault, Fault::CutOff | Fault::LoseStore);
        let known: Vec<_> =
            self.faults.iter().filter(|fault| self.network.is_some() || !needs_network(fault)).collect();
        let (fault, away) = (*known[bench.within(0..known.len() as u64) as usize], bench.millis(0..8000));
        match fault {
            Fault::Kill => {
                trial.kill()?;
                trial.live(away)?;
                trial.broker.start()?;
            }
            Fault::Pause => {
                trial.broker.signal(Signal::STOP)?;
                trial.live(away)?;
                trial.broker.signal(Signal::CONT)?;
            }
            Fault::Stop => {
                stop(trial)?;
                trial.live(away)?;
                trial.broker.start()?;
            }
            Fault::Scale => {
                for other in &mut self.others {
                    swap(&mut trial.broker, other);
                    stop(trial)?;
                    swap(&mut trial.broker, other);
                }
                trial.live(away)?;
                self.others.extend(self.spare.take());
                self.others.iter_mut().try_for_each(Broker::start)?;
            }
            Fault::KillAll => {
                self.others.iter_mut().for_each(Broker::kill);
                trial.kill()?;
                trial.live(away / 4)?;
                Broker::start_all(self.others.iter_mut().chain([&mut trial.broker]))?;
            }
            Fault::KillStore => {
                let which = bench.within(0..self.servers.len() as u64) as usize;
                self.servers[which].kill();
                trial.live(away)?;
                self.servers[which].start_again().map_err(Stop::Missing)?;
            }
            Fault::FullDisk => {
                let small = self.small.expect("one has a small disk");
                let has_it = |broker: &Broker| Path::new(broker.argument("--data")).starts_with(small);
                if let Some(other) = self.others.iter_mut().find(|other| has_it(other)) {
                    swap(&mut trial.broker, other);
                }
                let ballast = small.join("ballast");
                // Acknowledgements are timed when they are read, so they are read meanwhile.
                thread::scope(|scope| {
                    let filling = scope.spawn(|| fill(&ballast));
                    while !filling.is_finished() {
                        trial.live(SETTLES / 100)?;
                    }
                    filling.join().expect("filling does not panic")
                })?;
                trial.live(away)?;
                fs::remove_file(&ballast).map_err(Stop::io("remove", &ballast))?;
            }
            Fault::LoseDisk => {
                trial.kill()?;
                let data = trial.broker.argument("--data").to_owned();
                fs::remove_dir_all(&data).map_err(Stop::io("delete", Path::new(&data)))?;
                trial.live(away / 4)?;
                let id = trial.broker.argument("--set").trim_start_matches("node.id=");
                let words = ["cluster", "replace-disk", id, "--seeds", trial.broker.argument("--cluster")];
                let mut replaced = trial.broker.run(&words)?;
                trial.broker.start()?;
                let mut waited = Duration::ZERO;
                while !matches!(replaced.try_wait(), Ok(Some(status)) if status.success()) {
                    trial.live(SETTLES / 10)?;
                    waited += SETTLES / 10;
                    if waited > COPIED {
                        return Err(trial.broker.late(&format!("has not all copies within {COPIED:?}")));
                    }
                }
            }
            Fault::CutOff | Fault::LoseStore => {
                let network = self.network.as_ref().expect("there is one");
                let (from, away) = match fault {
                    Fault::CutOff => (From::Brokers, away),
                    _ => (From::Store, GIVES_UP + away),
                };
                network.cut(trial.broker.address(), from, true)?;
                trial.live(away)?;
                network.cut(trial.broker.address(), from, false)?;
            }
        }
        Ok(fault)
    }
}

/// Stops the trial's broker in good order.
fn stop(trial: &mut Trial<'_>) -> Result<(), Stop> {
    trial.broker.signal(Signal::TERM)?;
    let mut waited = Duration::ZERO;
    while trial.broker.ended().is_none() {
        const STEP: Duration = Duration::from_millis(100);
        trial.live(STEP)?;
        waited += STEP;
        if waited > STOPS {
            return Err(trial.broker.late(&format!("does not stop within {STOPS:?}")));
        }
    }
    Ok(())
}

/// A kind of store.
fn stores(round: usize, network: Option<&Network>, folder: &Folder) -> Result<Stores, Stop> {
    let start = |server: Result<Server, String>| server.map_err(Stop::Missing);
    let url = |server: &Server| match network {
        // Servers are on 127.0.0.1 only.
        Some(network) => {
            let host = network.store();
            let url = server.url_at(Proxy::at(&host, server.port()).port()).replace("127.0.0.1", &host);
            // The store looks like one elsewhere.
            if url.starts_with("s3:") { format!("{url}&allow_http=true") } else { url }
        }
        None => server.url(),
    };
    let arguments = |pairs: &[(&str, &Server)]| {
        pairs.iter().flat_map(|(name, server)| [(*name).to_owned(), url(server)]).collect()
    };
    let shared = |what, arguments: Vec<String>, servers| {
        let arguments = vec![arguments; BROKERS as usize + 1];
        Ok(Stores { what, arguments, faults: &WITH_STORE, small: None, servers })
    };
    match round % 6 {
        0 => {
            let s3 = start(Server::s3())?;
            shared("S3", arguments(&[("--store", &s3)]), vec![s3])
        }
        1 => {
            let postgres = start(Server::postgres(&[]))?;
            shared("PostgreSQL", arguments(&[("--store", &postgres)]), vec![postgres])
        }
        2 => {
            let (redis, s3) = (start(Server::redis(&[]))?, start(Server::s3())?);
            let pairs = [("--meta", &redis), ("--log", &s3), ("--index", &s3)];
            shared("Redis and S3", arguments(&pairs), vec![redis, s3])
        }
        turn @ (4 | 5) => {
            let (what, journal) = match turn {
                4 => ("S3 with a journal in PostgreSQL", Server::postgres(&[])),
                _ => ("S3 with a journal in Redis", Server::redis(&[])),
            };
            let (journal, s3) = (start(journal)?, start(Server::s3())?);
            let stores =
                shared(what, arguments(&[("--store", &s3), ("--journal", &journal)]), vec![journal, s3])?;
            Ok(Stores { faults: &WITH_JOURNAL, ..stores })
        }
        _ => {
            let small = Mount::tmpfs(folder, SMALL_BYTES)?;
            let arguments = disks(network, folder.path(), small.path());
            let (what, small) = ("their own disks", Some(small));
            Ok(Stores { what, arguments, faults: &WITH_DISKS, small, servers: Vec::new() })
        }
    }
}

/// Returns the arguments of brokers that keep their records on their own disks.
pub(super) fn disks(network: Option<&Network>, folder: &Path, small: &Path) -> Vec<Vec<String>> {
    let place = |number| match network {
        Some(network) => network.place(number).0.replace(":9092", ":9093"),
        None => free_address(),
    };
    let places: Vec<_> = (0..BROKERS).map(place).collect();
    let arguments = |number: u64| {
        let disk = if number == 0 { small } else { folder };
        let data = disk.join(format!("data-{number}")).display().to_string();
        let id = format!("node.id={}", number + 1);
        ["--cluster", &places.join(","), "--data", &data, "--set", &id].map(str::to_owned).to_vec()
    };
    (0..=BROKERS).map(arguments).collect()
}
