//! All three brokers of a cluster are killed and started again, over S3 and on their own disks, while all cores are busy.
//! No record is doubled, each broker keeps its id, and every partition takes records again soon after the brokers are back.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use klamm_testing::servers::Server;

use super::{clusters::disks, rounds};
use crate::{
    bench::Bench,
    broker::Broker,
    load::Pace,
    stop::Stop,
    trial::{Counts, RESUME_LIMIT, Trial},
};

const BROKERS: usize = 3;
const AT_ONCE: u32 = 25;
const PACE: Pace = Pace { partitions: 6, producers: 2, rate: 600, healed_s: 60 };
const STEP: Duration = Duration::from_millis(50);
/// The short form checks that writes resume; how soon depends on the machine, and only longer runs judge it.
const SHORT_LIMIT: Duration = Duration::from_secs(60);
pub(super) const SHORT: u32 = 4;
/// After these restarts the cluster runs for longer than a pause may be: its shards are spread again meanwhile.
const WATCHED_ONE_IN: u32 = 5;
const WATCHED_FOR: Duration = Duration::from_secs(12);

/// Keeps every core busy until the result is dropped.
fn busy_cores() -> Arc<()> {
    let running = Arc::new(());
    for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
        let running = Arc::downgrade(&running);
        thread::spawn(move || {
            while running.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    running
}

/// Rounds over S3 and on disks take turns.
pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    let is_s3 = Cell::new(bench.within(0..2) == 0);
    let limit = if count > SHORT { RESUME_LIMIT } else { SHORT_LIMIT };
    rounds(bench, count, AT_ONCE.min(count.div_ceil(2)), counts, |bench, now, folder, counts| {
        let s3 = is_s3.replace(!is_s3.get()).then(Server::s3).transpose().map_err(Stop::Missing)?;
        let (what, arguments) = match &s3 {
            Some(s3) => ("S3", vec![vec!["--store".to_owned(), s3.url()]; BROKERS]),
            None => ("their own disks", disks(None, folder.path(), folder.path())),
        };
        let log = |number| folder.path().join(format!("klamm-{number}.log"));
        let brokers =
            (1..=BROKERS).zip(arguments).map(|(number, words)| Broker::over(bench, words, &log(number)));
        let mut others = brokers.collect::<Result<Vec<_>, _>>()?;
        Broker::start_all(&mut others)?;
        let addresses = others.iter().map(Broker::address).collect::<Vec<_>>().join(",");
        let first = others.pop().expect("there are three");
        let mut trial = Trial::at_pace(bench, folder, first, &addresses, PACE, counts)?;
        let before = ids(&mut trial)?;
        let (busy, mut pauses) = (busy_cores(), Vec::new());
        for restart in 1..=now {
            trial.live(bench.millis(200..2000))?;
            others.iter_mut().for_each(Broker::kill);
            trial.kill()?;
            trial.live(bench.millis(0..500))?;
            Broker::start_all(others.iter_mut().chain([&mut trial.broker]))?;
            let mut longest = pause(&mut trial, limit)?;
            if count > SHORT && restart % WATCHED_ONE_IN == 0 {
                longest = longest.max(later_pause(&mut trial)?);
            }
            pauses.push(longest);
            trial.counts.faults += 1;
        }
        drop(busy);
        println!("  over {what}, the longest pauses of a partition were {pauses:.1?}");
        let after = ids(&mut trial)?;
        let (broker, _) = trial.finish()?;
        if after != before {
            return Err(broker.wrong(&format!("had the ids {before:?}, and has {after:?}")));
        }
        Ok(())
    })
}

/// How long it takes until every partition has taken a record.
fn pause(trial: &mut Trial<'_>, limit: Duration) -> Result<Duration, Stop> {
    let back = Instant::now();
    // The load's reports so far may be about the time before the kill.
    trial.live(STEP)?;
    let since = Instant::now();
    while trial.partitions_written(since) < PACE.partitions as usize && !trial.is_refused() {
        if back.elapsed() > limit {
            return Err(trial
                .broker
                .late(&format!("has a partition without a write {limit:?} after its start")));
        }
        trial.live(STEP)?;
    }
    trial.counts.resumed = trial.counts.resumed.max(back.elapsed());
    Ok(back.elapsed())
}

/// The longest time for which a partition takes no record, once all have taken one.
fn later_pause(trial: &mut Trial<'_>) -> Result<Duration, Stop> {
    trial.take_silence();
    trial.live(WATCHED_FOR)?;
    // A silence counts when it ends.
    pause(trial, RESUME_LIMIT)?;
    let silence = trial.take_silence();
    if silence > RESUME_LIMIT {
        return Err(trial
            .broker
            .late(&format!("has a partition that paused for {silence:.1?} after it was back")));
    }
    trial.counts.resumed = trial.counts.resumed.max(silence);
    Ok(silence)
}

/// The id at each address, once all brokers are listed.
fn ids(trial: &mut Trial<'_>) -> Result<BTreeMap<String, i64>, Stop> {
    let began = Instant::now();
    while began.elapsed() < SHORT_LIMIT {
        let listed = trial.broker.output(&["cluster", "brokers", "-o", "json"])?;
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&listed).unwrap_or_default();
        let ids = listed
            .iter()
            .filter_map(|one| Some((one["address"].as_str()?.to_owned(), one["broker"].as_i64()?)));
        let ids: BTreeMap<_, _> = ids.collect();
        if ids.len() == BROKERS {
            return Ok(ids);
        }
        trial.live(10 * STEP)?;
    }
    Err(trial.broker.late("does not list three brokers"))
}
