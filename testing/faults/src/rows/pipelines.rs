//! Workers of three client libraries copy records from one topic to another, in transactions. `kill -9` takes workers and brokers. Each
//! record must come out once, and in order: `pipeline.py` is the judge.

use std::cell::Cell;

use klamm_testing::servers::Server;

use super::rounds;
use crate::{
    bench::Bench,
    broker::Broker,
    clients::{go, java, python},
    companions::Companions,
    folder::Folder,
    load::Load,
    stop::Stop,
    trial::Counts,
    workers::Workers,
};

const AT_ONCE: u32 = 200;
const TOPICS: [&str; 2] = ["pipeline-in", "pipeline-out"];
/// Partitions of each topic; records a second; how long everything may take once the faults are over, in seconds.
const PACE: [&str; 3] = ["10", "2500", "60"];
/// Brokers of a cluster.
const BROKERS: usize = 3;
/// Each step of a transaction waits for a bundle, so the default interval would leave few transactions between two faults.
const S3_SETTINGS: &[&str] = &["klamm.put.interval.ms=5"];

pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    let is_cluster = Cell::new(bench.within(0..2) == 1);
    rounds(bench, count, AT_ONCE, counts, |bench, now, folder, counts| {
        let store = if bench.has_zones || is_cluster.replace(!is_cluster.get()) {
            Some(Server::s3().map_err(Stop::Missing)?)
        } else {
            None
        };
        let mut brokers = brokers(bench, folder, store.as_ref())?;
        Broker::start_all(&mut brokers)?;
        let addresses = brokers.iter().map(Broker::address).collect::<Vec<_>>().join(",");
        println!(
            "  a pipeline through {}",
            if store.is_some() { "three brokers over S3" } else { "a broker" }
        );

        let mut load = python(bench, "pipeline.py");
        load.arg(&addresses).args(TOPICS).args(PACE);
        let load = Load::spawn(load, &folder.path().join("load.log"))?;
        let mut pipeline = Companions::ready(vec![("the pipeline", load)])?;
        let mut workers = workers(bench, folder, &addresses)?;
        for _ in 0..now {
            workers.live(bench.millis(500..4000))?;
            if bench.within(0..3) == 0 {
                let one = bench.within(0..brokers.len() as u64) as usize;
                brokers[one].kill();
                workers.live(bench.millis(0..1500))?;
                brokers[one].start()?;
            } else {
                workers.kill_one(bench);
            }
            counts.faults += 1;
        }
        pipeline.end();
        let came_out = pipeline.finish(|| workers.tend())?;
        counts.acked += came_out;
        counts.read += came_out;
        Ok(())
    })
}

/// One broker on its disk, or some over a store.
fn brokers(bench: &Bench, folder: &Folder, store: Option<&Server>) -> Result<Vec<Broker>, Stop> {
    let log = folder.path().join("klamm.log");
    match store {
        None => Ok(vec![Broker::new(bench, &folder.path().join("data"), &log)?]),
        Some(store) => {
            let over = |number| {
                let mut arguments = vec!["--store".to_owned(), store.url()];
                arguments.extend(bench.zone_arguments(number));
                Broker::over(bench, arguments, &log).map(|broker| broker.with(S3_SETTINGS))
            };
            (0..BROKERS).map(over).collect()
        }
    }
}

/// Five workers, in one group.
fn workers(bench: &Bench, folder: &Folder, addresses: &str) -> Result<Workers, Stop> {
    let python = || python(bench, "worker.py");
    let mut commands = [python(), python(), java("Worker")?, java("Worker")?, go("worker")?];
    for (number, command) in commands.iter_mut().enumerate() {
        command.arg(addresses).args(TOPICS).arg(format!("worker-{number}"));
    }
    Workers::new(commands, folder)
}
