//! Share consumers of three client libraries work on a queue. `kill -9` takes workers and brokers, at even steps of the queue's progress.
//! No record may be lost, or delivered after its acceptance was confirmed: `share_queue.py` is the judge.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use klamm_checker::Event;

use super::{clusters::disks, rounds};
use crate::{
    bench::Bench,
    broker::Broker,
    clients::{go, java, python},
    folder::Folder,
    load::{Line, Load},
    stop::Stop,
    trial::Counts,
    workers::Workers,
};

const AT_ONCE: u32 = 50;
const TOPIC: &str = "queue";
const RECORDS_PER_KILL: u64 = 20_000;
/// Records a second; for how many seconds the workers may take none.
const PACE: [&str; 2] = ["12000", "60"];
/// A little longer than the judge's own limit.
const SILENCE_LIMIT: Duration = Duration::from_secs(90);
const STEP: Duration = Duration::from_millis(50);
/// Brokers of a cluster.
const BROKERS: usize = 3;
/// Killed members soon lose their partitions, and the group may have short locks and many deliveries.
const SETTINGS: [&str; 6] = [
    "group.share.min.session.timeout.ms=3000",
    "group.share.session.timeout.ms=3000",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.heartbeat.interval.ms=500",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.max.delivery.count.limit=25",
];

/// The judge, and what it has said.
struct Judge {
    load: Load,
    /// How many records the workers have taken; None until the topic is there.
    taken: Option<u64>,
    wrong: Vec<String>,
    is_done: bool,
}

impl Judge {
    /// Listens until so many records are taken, or it is done. Looks after what else runs meanwhile.
    fn wait(&mut self, records: u64, mut tend: impl FnMut() -> Result<(), Stop>) -> Result<(), Stop> {
        let mut heard = Instant::now();
        while !self.is_done && self.taken.is_none_or(|taken| taken < records) {
            tend()?;
            match self.load.next(Instant::now() + STEP)? {
                Some(Line::Acked(taken)) => (self.taken, heard) = (Some(taken), Instant::now()),
                Some(Line::Event(Event::Refused { what })) => self.wrong.push(what),
                Some(Line::Event(_) | Line::End) => {}
                Some(Line::Done) => self.is_done = true,
                None if heard.elapsed() < SILENCE_LIMIT => {}
                None => return Err(Stop::Late(format!("the queue's judge is silent for {SILENCE_LIMIT:?}"))),
            }
        }
        Ok(())
    }
}

/// So many kills with one broker, and as many with three.
pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    for is_cluster in [false, true] {
        println!(
            "  a queue on {}",
            if is_cluster { "three brokers with their own disks" } else { "a broker" }
        );
        rounds(bench, count, AT_ONCE, counts, |bench, kills, folder, counts| {
            round(bench, is_cluster, kills.into(), folder, counts)
        })?;
    }
    Ok(())
}

fn round(
    bench: &mut Bench,
    is_cluster: bool,
    kills: u64,
    folder: &Folder,
    counts: &mut Counts,
) -> Result<(), Stop> {
    let mut brokers = brokers(bench, folder, is_cluster)?;
    Broker::start_all(&mut brokers)?;
    let addresses = brokers.iter().map(Broker::address).collect::<Vec<_>>().join(",");
    let (history, records) = (folder.path().join("history"), kills * RECORDS_PER_KILL);
    // First, because it may have to install the clients.
    let mut workers = workers(bench, folder, &addresses, &history)?;
    let mut load = python(bench, "share_queue.py");
    load.arg(&addresses).arg(TOPIC).arg(&history).arg(records.to_string()).args(PACE);
    let load = Load::spawn(load, &folder.path().join("load.log"))?;
    let mut judge = Judge { load, taken: None, wrong: Vec::new(), is_done: false };
    judge.wait(0, || Ok(()))?;
    for kill in 0..kills {
        judge.wait(kill * RECORDS_PER_KILL + RECORDS_PER_KILL / 2, || workers.tend())?;
        if judge.is_done || !judge.wrong.is_empty() {
            break;
        }
        workers.live(bench.millis(100..600))?;
        if bench.within(0..5) < 2 {
            let one = bench.within(0..brokers.len() as u64) as usize;
            brokers[one].kill();
            workers.live(bench.millis(0..1000))?;
            brokers[one].start()?;
        } else {
            workers.kill_one(bench);
        }
        counts.faults += 1;
    }
    if judge.wrong.is_empty() {
        judge.load.end();
        judge.wait(u64::MAX, || workers.tend())?;
    }
    if !judge.wrong.is_empty() {
        return Err(Stop::Broken(judge.wrong.join("\n")));
    }
    let summary = history.with_extension("summary");
    println!("  {}", fs::read_to_string(&summary).map_err(Stop::io("read", &summary))?);
    counts.acked += records;
    counts.read += judge.taken.unwrap_or(0);
    Ok(())
}

fn brokers(bench: &Bench, folder: &Folder, is_cluster: bool) -> Result<Vec<Broker>, Stop> {
    let path = folder.path();
    if !is_cluster {
        return Ok(vec![Broker::new(bench, &path.join("data"), &path.join("klamm.log"))?.with(&SETTINGS)]);
    }
    let mut brokers = Vec::new();
    for (number, words) in (1..=BROKERS).zip(disks(None, path, path)) {
        brokers.push(Broker::over(bench, words, &path.join(format!("klamm-{number}.log")))?.with(&SETTINGS));
    }
    Ok(brokers)
}

/// Four workers, in one group.
fn workers(bench: &Bench, folder: &Folder, addresses: &str, history: &Path) -> Result<Workers, Stop> {
    let mut commands =
        [python(bench, "share_worker.py"), java("ShareWorker")?, go("share-worker")?, go("share-worker")?];
    for command in &mut commands {
        command.arg(addresses).arg(TOPIC).arg(history);
    }
    Workers::new(commands, folder)
}
