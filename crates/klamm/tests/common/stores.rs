//! Starts brokers over real storage servers, and defines the scenarios that every combination of stores must pass.

use std::{collections::BTreeMap, time::Duration};

use klamm_testing::{
    Broker, Signal, TempDir, command, eventually, not_run,
    servers::{Server, environment},
};

use super::{binary, serve};

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The storage servers, by kind. Each is started on first use, and shared by all store combinations of a test.
#[derive(Default)]
pub(crate) struct Servers(BTreeMap<&'static str, Result<Server, String>>);

impl Servers {
    /// Returns the URL of a store of this kind, isolated from other users by `row`. Fails if its server can't run on this machine.
    pub(crate) fn url(&mut self, kind: &'static str, row: usize, folder: &TempDir) -> Result<String, String> {
        let start = || match kind {
            "s3" => Server::s3(),
            "redis" => Server::redis(&[]),
            "tikv" => Server::fake_tikv(),
            _ => Server::postgres(&[]),
        };
        if kind == "slatedb" {
            return self.url("s3", row, folder).map(|url| format!("slatedb+{url}"));
        }
        if let "file" | "memory" = kind {
            let path = if kind == "file" { folder.file("data").display().to_string() } else { String::new() };
            return Ok(format!("{kind}:{path}"));
        }
        let server = self.0.entry(kind).or_insert_with(start).as_ref().map_err(Clone::clone)?;
        let url = server.url();
        let with =
            |option: &str| format!("{url}{}{option}=row{row}", if url.contains('?') { '&' } else { '?' });
        Ok(match kind {
            "s3" => url.replacen("klamm?", &format!("klamm/row{row}?"), 1),
            "redis" => with("prefix"),
            "tikv" => format!("{url}{row}"),
            _ => with("schema"),
        })
    }
}

impl Servers {
    /// Returns the URLs of the metadata, log and index stores, or the kind whose server can't run on this machine and the reason.
    pub(crate) fn urls(
        &mut self,
        kinds: [&'static str; 3],
        row: usize,
        folder: &TempDir,
    ) -> Result<[String; 3], (&'static str, String)> {
        let mut stores = <[String; 3]>::default();
        for (store, kind) in stores.iter_mut().zip(kinds) {
            *store = self.url(kind, row, folder).map_err(|reason| (kind, reason))?;
        }
        Ok(stores)
    }
}

/// Starts a broker over the metadata, log and index stores at these URLs.
pub(crate) fn start_over(stores: &[String; 3]) -> Result<Broker, String> {
    start_over_with(stores, &[])
}

pub(crate) fn start_over_with(stores: &[String; 3], more: &[&str]) -> Result<Broker, String> {
    serve()
        .http("--http")
        .set(["klamm.log=warn", "group.initial.rebalance.delay.ms=0", "klamm.journal.file.bytes=1MiB"])
        .set(["klamm.put.interval.ms=5"])
        .args(more)
        .args(["--meta", &stores[0], "--log", &stores[1], "--index", &stores[2]])
        .envs(environment())
        .launch()
        .try_ready()
}

/// A command that produces enough data for segments to be sealed and snapshots to be taken.
pub(crate) const FILL: &str =
    "head -c 4000000 /dev/zero | tr '\\0' x | fold -w 1000 | klamm produce filler -q";

pub(crate) fn numbers(from: u32, to: u32) -> String {
    (from..=to).map(|number| format!("{number}\n")).collect()
}

pub(crate) fn storage_check(stores: &[String; 3]) -> String {
    let mut check = command(binary());
    check.args(["storage", "check", "-o", "json"]);
    check.args(["--meta", &stores[0], "--log", &stores[1], "--index", &stores[2]]);
    let output = check.envs(environment()).output().expect("it starts");
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stores:?}: {report}{}", String::from_utf8_lossy(&output.stderr));
    assert!(report.contains("metadata") && report.contains("partitions"), "{report}");
    report
}

/// Runs a broker over these stores: writes, consumes in a group, kills and restarts it, and checks that the group resumes and segments were
/// sealed.
pub(crate) fn check_restart(stores: &[String; 3]) -> Result<(), String> {
    let broker = start_over(stores)?;
    broker.run(FILL);
    broker.run("seq 1 500 | klamm produce numbers -q");
    let first = broker.run("klamm consume numbers --group readers --from-beginning -c 200 2> /dev/null");
    assert_eq!(first, numbers(1, 200));
    drop(broker.process); // kills the broker
    let restarted = start_over(stores)?;
    restarted.run("seq 501 600 | klamm produce numbers -q");
    let rest = restarted.run("klamm consume numbers --group readers -c 400 2> /dev/null");
    assert_eq!(rest, numbers(201, 600));
    drop(restarted.process);
    let report = storage_check(stores);
    let is_sealed = |line: &str| line.trim().starts_with("\"segments\"") && !line.contains(": 0");
    assert!(report.lines().any(is_sealed), "{report}");
    Ok(())
}

pub(crate) fn check_store_combinations<const ROWS: usize>(rows: [[&'static str; 3]; ROWS]) {
    let (mut servers, mut missing) = (Servers::default(), BTreeMap::new());
    for (row, kinds) in rows.into_iter().enumerate() {
        let folder = TempDir::new();
        match servers.urls(kinds, row, &folder) {
            Ok(stores) => check_restart(&stores).unwrap_or_else(|reason| panic!("{kinds:?}: {reason}")),
            Err((kind, reason)) => drop(missing.insert(kind, reason)),
        }
    }
    for (kind, reason) in missing {
        not_run(&format!("stores over {kind}: {reason}"));
    }
}

/// Consumes the topic `numbers`, and returns its records as sorted numbers.
pub(crate) fn consume_numbers(broker: &Broker) -> Vec<u32> {
    consume_numbers_from(broker, "numbers")
}

pub(crate) fn consume_numbers_from(broker: &Broker, topic: &str) -> Vec<u32> {
    let read = broker.run(&format!("klamm consume {topic} --from-beginning -e 2> /dev/null"));
    let mut numbers: Vec<u32> = read.lines().map(|line| line.parse().expect("a number")).collect();
    numbers.sort_unstable();
    numbers
}

/// Returns the leaders of the partitions of `numbers`, if every partition has one and `is_expected` accepts them.
pub(crate) fn check_leaders(
    broker: &Broker,
    is_expected: impl Fn(&[i64]) -> bool,
) -> Result<Vec<i64>, String> {
    let text = broker.run("klamm topic describe numbers -o json || true");
    let topics: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let leaders: Option<Vec<i64>> = topics[0]["partitions"]
        .as_array()
        .and_then(|partitions| partitions.iter().map(|one| one["leader"].as_i64()).collect());
    leaders.filter(|leaders| is_expected(leaders)).ok_or_else(|| format!("other leaders than wanted: {text}"))
}

/// Waits until [`check_leaders`] succeeds.
pub(crate) fn await_leaders(broker: &Broker, is_expected: impl Fn(&[i64]) -> bool) -> Vec<i64> {
    eventually(|| check_leaders(broker, &is_expected))
}

pub(crate) fn check_takeover(stores: &[String; 3]) {
    let mut brokers: Vec<_> = (0..3).map(|_| start_over(stores).unwrap()).collect();
    brokers[1].run("klamm topic create numbers -p 6");
    let mut written = 0;
    let mut write = |broker: &Broker| {
        broker.run(&format!(
            "seq {} {} | klamm produce numbers -q --batch-bytes 100",
            written + 1,
            written + 300
        ));
        written += 300;
        let seen = consume_numbers(broker);
        assert!((1..=written).all(|number| seen.binary_search(&number).is_ok()), "something is lost");
        seen.len()
    };
    assert_eq!(write(&brokers[2]), 300);
    // The source's partitions are spread over all brokers. The fork `part` has two records of each partition.
    brokers[1].run("klamm topic fork numbers whole && klamm topic fork numbers@2 part");
    assert_eq!(consume_numbers_from(&brokers[0], "whole"), (1..=300).collect::<Vec<_>>());
    assert_eq!(consume_numbers_from(&brokers[2], "part").len(), 12);
    // Kill the oldest broker in each round, which is the controller.
    for round in 0..3 {
        drop(brokers.remove(0).process); // kills the broker
        write(&brokers[0]);
        brokers.push(start_over(stores).unwrap());
        write(&brokers[2]);
        // Shards may still be moving to the new broker.
        await_leaders(&brokers[round % 3], |leaders| leaders.len() == 6);
    }
    // Shut brokers down gracefully until one is left.
    for _ in 0..2 {
        let mut leaving = brokers.remove(0);
        leaving.process.signal(Signal::TERM).unwrap();
        write(&brokers[0]);
        assert!(leaving.process.wait(LIMIT).expect("it ends").success());
        write(&brokers[0]);
    }
}
