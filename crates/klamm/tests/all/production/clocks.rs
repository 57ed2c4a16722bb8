//! A wall clock that is wrong by a year must not delete data. The brokers run in this process, each with its own clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::{Clock, OsClock};
use klamm_node::{
    Config, Env, Klamm,
    config::{Flag, Inputs},
};
use klamm_testing::{TempDir, command, eventually, free_address};
use tokio::{runtime::Runtime, task::JoinHandle};

use crate::common::search_path;

const YEAR_MS: i64 = 365 * 86_400_000;
const RECORDS: usize = 60;
const GROUPS: &str = "a b c d e f";

struct SkewedClock {
    system: OsClock,
    error_ms: AtomicI64,
}

impl Clock for SkewedClock {
    fn wall_ms(&self) -> i64 {
        self.system.wall_ms() + self.error_ms.load(Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

struct Cluster {
    brokers: Vec<Klamm>,
    clocks: Vec<Arc<SkewedClock>>,
    runtime: Runtime,
    folder: TempDir,
}

impl Cluster {
    /// Starts a broker for each of these clock errors, and writes records and committed offsets.
    fn start(errors_ms: &[i64]) -> Self {
        let (folder, runtime) = (TempDir::new(), Runtime::new().unwrap());
        let peers = Vec::from_iter(errors_ms.iter().map(|_| free_address())).join(",");
        let clock =
            |error_ms: &i64| Arc::new(SkewedClock { system: OsClock::new(), error_ms: (*error_ms).into() });
        let clocks: Vec<_> = errors_ms.iter().map(clock).collect();
        let start = |(clock, id): (&Arc<SkewedClock>, usize)| {
            let mut settings = format!(
                "listen=127.0.0.1:0 http= data={} log.retention.check.interval.ms=100 offsets.retention.check.interval.ms=100",
                folder.file(&id.to_string()).display()
            );
            if clocks.len() > 1 {
                settings += &format!(" cluster.brokers={peers} node.id={id}");
            }
            let settings = settings.split(' ').map(|setting| setting.split_once('=').unwrap());
            let flags = settings.map(|(key, value)| Flag {
                flag: "-c",
                key: key.to_owned(),
                value: value.to_owned(),
            });
            let config = Config::load(&Inputs { flags: flags.collect(), ..Inputs::default() }).unwrap();
            let (env, handle) =
                (Env { clock: Arc::clone(clock) as _, ..Env::os() }, runtime.handle().clone());
            runtime.spawn_blocking(move || handle.block_on(Klamm::start(config, env)).unwrap())
        };
        let starting: Vec<JoinHandle<Klamm>> = clocks.iter().zip(1..).map(start).collect();
        let brokers = starting.into_iter().map(|started| runtime.block_on(started).unwrap()).collect();
        let cluster = Self { brokers, clocks, runtime, folder };
        cluster.run(&format!(
            "klamm topic create kept -p 6 && seq {RECORDS} | klamm produce kept -q --batch-bytes 1 && \
             klamm topic create brief -p 6 -c retention.bytes=1 && \
             for group in {GROUPS}; do klamm group reset $group --topic kept --to earliest --execute; done"
        ));
        cluster
    }

    fn run(&self, line: &str) -> String {
        let mut shell = command("sh");
        shell.args(["-ec", line]).env("PATH", search_path()).env("OUT", self.folder.file("output"));
        let output = shell.env("KLAMM_BOOTSTRAP", self.brokers[0].address().to_string()).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn count(&self, topic: &str) -> usize {
        // Retry, because the command fails if retention deletes the records that it is about to read.
        self.run(&format!(
            "for try in 1 2 3; do klamm consume {topic} -e > $OUT && exec cat $OUT; done; false"
        ))
        .lines()
        .count()
    }

    /// Waits until retention has run on every broker, and checks that it has not deleted the records and offsets that should stay.
    fn check_nothing_expired(&self) {
        for _ in 0..2 {
            self.run("for partition in 0 1 2 3 4 5; do seq 2 | klamm produce brief -q -p $partition --batch-bytes 1; done");
            eventually(|| {
                (self.count("brief") <= 6).then_some(()).ok_or("retention does not run".to_owned())
            });
        }
        assert_eq!(self.count("kept"), RECORDS);
        let groups = self.run("klamm group list -o json");
        assert!(GROUPS.split(' ').all(|group| groups.contains(&format!("\"{group}\""))), "{groups}");
    }

    fn check_time_retention_works(&self) {
        self.run("klamm topic alter kept -c retention.ms=1000");
        eventually(|| (self.count("kept") == 0).then_some(()).ok_or("old records stay".to_owned()));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _runtime = self.runtime.enter();
        self.brokers.clear();
    }
}

#[test]
fn a_clock_jump_deletes_nothing() {
    for count in [1, 3] {
        let cluster = Cluster::start(&vec![0; count]);
        for error_ms in [-YEAR_MS, YEAR_MS] {
            cluster.clocks.iter().for_each(|clock| clock.error_ms.store(error_ms, Relaxed));
            cluster.check_nothing_expired();
        }
        cluster.check_time_retention_works();
    }
}

#[test]
fn the_majority_overrules_a_clock_that_starts_wrong() {
    // The first broker becomes the controller.
    for errors_ms in [[YEAR_MS, 0, 0], [0, YEAR_MS, 0], [0, 0, -YEAR_MS]] {
        let cluster = Cluster::start(&errors_ms);
        cluster.check_nothing_expired();
        cluster.check_time_retention_works();
    }
}
