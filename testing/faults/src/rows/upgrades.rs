//! A rolling upgrade of three brokers from a released binary, under idempotent and transactional load: forward, back, forward, and
//! then the format level is raised. Before that, `klamm cluster upgrade` is refused while an old broker runs. After it, the old binary
//! does not serve, and its attempt does no harm.

use std::{
    io::{self, Read as _, Write as _},
    net::TcpStream,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use klamm_testing::{Signal, command, free_address, servers::Server};

use super::{clusters::disks, rounds};
use crate::{
    bench::Bench,
    broker::{Broker, Started},
    folder::Folder,
    load::Pace,
    stop::{Stop, wait_for},
    transactions::Transactions,
    trial::{Counts, Trial},
};

const BROKERS: usize = 3;
const PACE: Pace = Pace { partitions: 6, producers: 2, rate: 600, healed_s: 60 };
/// The resolution of the pauses.
const STEP: Duration = Duration::from_millis(10);
/// A broker that is back gets its shards again within this time. The pauses that this causes belong to its restart.
const SETTLES: Duration = Duration::from_secs(6);
/// For a stop, for `/readyz`, and for writes to resume.
const LIMIT: Duration = Duration::from_secs(90);

/// Upgrades a cluster over S3, or one that replicates with Raft.
pub(crate) fn run(bench: &mut Bench, old: &Path, is_s3: bool, counts: &mut Counts) -> Result<(), Stop> {
    if !old.is_file() {
        let what = format!("{} is no file; testing/releases/build COMMIT makes a binary", old.display());
        return Err(Stop::wrong(what));
    }
    rounds(bench, 1, 1, counts, |bench, _, folder, counts| upgrade(bench, old, is_s3, folder, counts))
}

fn upgrade(bench: &Bench, old: &Path, is_s3: bool, folder: &Folder, counts: &mut Counts) -> Result<(), Stop> {
    let s3 = is_s3.then(Server::s3).transpose().map_err(Stop::Missing)?;
    let arguments = match &s3 {
        Some(s3) => vec![vec!["--store".to_owned(), s3.url()]; BROKERS],
        None => disks(None, folder.path(), folder.path()),
    };
    let log = |number: usize| folder.path().join(format!("klamm-{number}.log"));
    let mut brokers = Vec::new();
    for (number, mut words) in (1..=BROKERS).zip(arguments) {
        words.extend(["--http".to_owned(), free_address()]);
        let mut broker = Broker::over(bench, words, &log(number))?;
        broker.set_binary(old);
        brokers.push(broker);
    }
    Broker::start_all(&mut brokers)?;
    brokers.iter_mut().try_for_each(await_ready)?;
    await_shards(&mut brokers[0], if is_s3 { "object" } else { "replicated" })?;
    let addresses = brokers.iter().map(Broker::address).collect::<Vec<_>>().join(",");
    // The trial's own broker never runs, because another thread restarts the real ones. Its errors quote the first one's log.
    let unstarted = Broker::over(bench, Vec::new(), &log(1))?;
    let trial = Trial::at_pace(bench, folder, unstarted, &addresses, PACE, counts)?;
    let mut loads = Loads { trial, transactions: Transactions::start(bench, folder, &addresses)? };
    loads.await_writes()?;
    loads.measure("no restart", || Ok(()))?;

    let (new, first) = (bench.binary.as_path(), brokers[0].address().to_owned());
    let has_new_level = format_levels(old)? != format_levels(new)?;
    for (pass, binary) in [("forward", new), ("back", old), ("forward again", new)] {
        for (number, broker) in (1..=BROKERS).zip(&mut brokers) {
            if has_new_level && binary == new && number == BROKERS {
                loads.measure("early upgrade", || match raise_level(new, &first)? {
                    Ok(_) => Err(Stop::Broken("the level was raised beside an old broker".to_owned())),
                    Err(refusal) => {
                        println!("  refused: {refusal}");
                        Ok(())
                    }
                })?;
            }
            loads.measure(&format!("{pass}, broker {number}"), || {
                stop(broker)?;
                start(broker, binary)
            })?;
            loads.trial.counts.faults += 1;
        }
    }
    if !has_new_level {
        return loads.finish();
    }
    loads.measure("cluster upgrade", || {
        let raised = raise_level(new, &first)?;
        println!("  {}", raised.map_err(|why| Stop::Broken(format!("the level was not raised: {why}")))?);
        Ok(())
    })?;
    let last = &mut brokers[BROKERS - 1];
    loads.measure("old binary too late", || {
        stop(last)?;
        refuses_to_serve(last, old)?;
        start(last, new)
    })?;
    loads.finish()
}

/// Both loads. They have to be read all the time, or a pause of this program would count as one of the cluster.
struct Loads<'a> {
    trial: Trial<'a>,
    transactions: Transactions,
}

impl Loads<'_> {
    fn live_until(&mut self, mut is_over: impl FnMut(&Self) -> bool) -> Result<(), Stop> {
        while !is_over(self) {
            self.trial.live(STEP)?;
            self.transactions.drain()?;
        }
        Ok(())
    }

    /// Waits until every partition has taken a record and a transaction has committed. A pause counts only when it has ended.
    fn await_writes(&mut self) -> Result<(), Stop> {
        let since = Instant::now();
        let has_written = |loads: &Self| {
            loads.trial.partitions_written(since) == PACE.partitions as usize
                && loads.transactions.has_committed(since)
        };
        // Refusals are reported at the end.
        self.live_until(|loads| has_written(loads) || loads.trial.is_refused() || since.elapsed() > LIMIT)?;
        if has_written(self) || self.trial.is_refused() {
            return Ok(());
        }
        Err(self.trial.broker.late(&format!("has a partition or transaction that waits for {LIMIT:?}")))
    }

    /// Does `action` on another thread, lets the cluster settle, and prints the longest pauses of that time.
    fn measure(&mut self, what: &str, action: impl FnOnce() -> Result<(), Stop> + Send) -> Result<(), Stop> {
        self.trial.take_silence();
        self.transactions.take_pause();
        thread::scope(|scope| -> Result<(), Stop> {
            let acting = scope.spawn(action);
            self.live_until(|_| acting.is_finished())?;
            acting.join().expect("the action does not panic")
        })?;
        let done = Instant::now();
        self.live_until(|_| done.elapsed() > SETTLES)?;
        self.await_writes()?;
        let (partition, commits) = (self.trial.take_silence(), self.transactions.take_pause());
        self.trial.counts.resumed = self.trial.counts.resumed.max(partition);
        println!(
            "  {what:<24} longest pause: {:.2} s of a partition, {:.2} s between commits",
            partition.as_secs_f64(),
            commits.as_secs_f64()
        );
        Ok(())
    }

    /// Reads everything, and prints both verdicts.
    fn finish(self) -> Result<(), Stop> {
        let transactional = self.transactions.finish();
        // To this checker, every error that reaches the application is an anomaly.
        let idempotent = self.trial.finish().map(drop);
        match &idempotent {
            Ok(()) => println!("  idempotent load: 0 anomalies, 0 client errors"),
            Err(_) => println!("  idempotent load: FAILED"),
        }
        idempotent.and(transactional)
    }
}

/// SIGTERM.
fn stop(broker: &mut Broker) -> Result<(), Stop> {
    broker.signal(Signal::TERM)?;
    match wait_for(LIMIT, || broker.ended())? {
        Some(_) => Ok(()),
        None => Err(broker.late(&format!("does not stop within {LIMIT:?}"))),
    }
}

fn start(broker: &mut Broker, binary: &Path) -> Result<(), Stop> {
    broker.set_binary(binary);
    broker.start()?;
    await_ready(broker)
}

/// Waits for `/readyz`, as an orchestrator does before it takes the next broker.
fn await_ready(broker: &mut Broker) -> Result<(), Stop> {
    let probe = || -> io::Result<String> {
        thread::sleep(10 * STEP);
        let mut stream = TcpStream::connect(broker.argument("--http"))?;
        stream.set_read_timeout(Some(SETTLES))?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let ready = wait_for(LIMIT, || probe().ok().filter(|response| response.starts_with("HTTP/1.1 200")))?;
    match ready {
        Some(_) => Ok(()),
        None => Err(broker.late(&format!("does not pass /readyz within {LIMIT:?}"))),
    }
}

/// Waits for a shard of that storage class for each broker. An earlier topic would leave a broker without partitions.
fn await_shards(broker: &mut Broker, class: &str) -> Result<(), Stop> {
    let has_all = || {
        let listed = broker.output(&["cluster", "shards", "-o", "json"]).ok()?;
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&listed).ok()?;
        (listed.iter().filter(|shard| shard["holds"].as_str() == Some(class)).count() >= BROKERS)
            .then_some(())
    };
    match wait_for(LIMIT, has_all)? {
        Some(()) => Ok(()),
        None => Err(broker.late(&format!("lacks shards of the class {class} after {LIMIT:?}"))),
    }
}

/// Returns the format levels in a binary's `--version`.
fn format_levels(binary: &Path) -> Result<Option<String>, Stop> {
    let output = command(binary).arg("--version").output().map_err(Stop::io("run", binary))?;
    let version = String::from_utf8_lossy(&output.stdout);
    Ok(version.split([';', ')']).find(|part| part.contains("level")).map(str::to_owned))
}

/// Runs `klamm cluster upgrade`: what it printed, or its refusal.
fn raise_level(binary: &Path, address: &str) -> Result<Result<String, String>, Stop> {
    let output = command(binary).args(["cluster", "upgrade", "-b", address]).output();
    let output = output.map_err(Stop::io("run", binary))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    Ok(if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) })
}

/// Starts a stopped broker with a binary that must end, or at least never become ready.
fn refuses_to_serve(broker: &mut Broker, binary: &Path) -> Result<(), Stop> {
    let position = broker.log_end();
    broker.set_binary(binary);
    broker.launch(&[])?;
    match broker.wait() {
        Ok(Started::Ready) => {
            return Err(broker.wrong("of the old release serves after the level was raised"));
        }
        Ok(Started::Ended(status)) => println!("  the old binary ended with {status}"),
        Err(Stop::Late(_)) => println!("  the old binary neither became ready nor ended, and was killed"),
        Err(why) => return Err(why),
    }
    broker.kill();
    println!("  its last line: {}", broker.log_since(position).lines().last().unwrap_or_default());
    Ok(())
}
