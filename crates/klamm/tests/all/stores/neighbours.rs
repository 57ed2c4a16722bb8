//! Tests that compacting or expiring one topic does not copy the records of the other topics in its shard again.

use std::{collections::BTreeMap, fs, path::Path};

use klamm_testing::{
    Broker, TempDir, command, eventually, not_run,
    servers::{Server, environment, free_port},
    wait_until,
};

use crate::common::serve;

/// Each of 16 steps writes 150 kB to both neighbours, and a few records to the topics that change.
const FILL: &str = "klamm topic create bulk && klamm topic create changelog -c cleanup.policy=compact && \
    klamm topic create users -c cleanup.policy=compact -c max.compaction.lag.ms=600000 && \
    for step in $(seq 16); do \
      seq -f \"NEIGHBOUR-%09990g\" 15 | klamm produce bulk -q && \
      seq -f \"$step-%g:NEIGHBOUR$(printf %09980d 0)\" 15 | klamm produce changelog -q -K : && \
      seq -f \"%g-$step:profile\" 3 | klamm produce users -q -K : && \
      echo event | klamm produce events -q && echo line | klamm produce logs -q || exit; \
    done";
const NEIGHBOUR_BYTES: u64 = 4_800_000;

/// Returns the size of each file below `folder` that has records of the neighbours.
fn neighbour_files(folder: &Path) -> BTreeMap<String, u64> {
    let found = command("grep").env("LC_ALL", "C").args(["-rals", "NEIGHBOUR"]).arg(folder).output().unwrap();
    let paths = String::from_utf8(found.stdout).unwrap();
    paths.lines().filter_map(|path| Some((path.to_owned(), fs::metadata(path).ok()?.len()))).collect()
}

fn count(broker: &Broker, topic: &str, pattern: &str) -> usize {
    let line = format!("klamm consume {topic} --from-beginning -e 2> /dev/null | grep -c {pattern} || true");
    broker.run(&line).trim().parse().unwrap()
}

/// Deletes a key of `users` from every segment, and waits until compaction has removed its records.
fn delete_keys(broker: &Broker, round: usize) {
    broker.run(&format!("seq -f '{round}-%g:' 16 | klamm produce users -q -K : -Z"));
    wait_until("compaction", || count(broker, "users", "profile") == 16 * (3 - round));
}

fn check_neighbours(stores: &str, folder: &Path) {
    let start = || {
        let settings = ["klamm.log=warn", "klamm.journal.file.bytes=1MiB", "log.cleaner.backoff.ms=200"];
        serve().flags(stores).set(settings).set(["klamm.erase.interval.ms=0"]).envs(environment()).start()
    };
    let broker = start();
    broker.run(FILL);
    broker.run("klamm topic delete logs && klamm topic alter users -c max.compaction.lag.ms=300");
    delete_keys(&broker, 1);

    let before = neighbour_files(folder);
    assert!(!before.is_empty(), "the search finds the records");
    delete_keys(&broker, 2);
    broker.run("klamm topic delete events");
    delete_keys(&broker, 3);
    let mut copies = neighbour_files(folder);
    // A replica moves what the first round has left in its log's old files to `values`, once.
    copies.retain(|path, _| !before.contains_key(path) && !path.contains("/values/"));
    assert!(copies.values().sum::<u64>() < NEIGHBOUR_BYTES / 4, "{copies:?}");
    drop(broker);

    let broker = start();
    eventually(|| match ["bulk", "changelog"].map(|topic| count(&broker, topic, "NEIGHBOUR")) {
        [240, 240] => Ok(()),
        counts => Err(format!("{counts:?} records are read")),
    });
}

#[test]
fn neighbours_on_a_disk_are_copied_once() {
    let folder = TempDir::new();
    check_neighbours(&format!("--data {}", folder.file("data").display()), folder.path());
}

#[test]
fn neighbours_on_replicas_are_copied_once() {
    let folder = TempDir::new();
    let cluster = format!("--bootstrap-expect 1 -c peer.listen=127.0.0.1:{}", free_port());
    check_neighbours(&format!("--data {} {cluster}", folder.file("data").display()), folder.path());
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn neighbours_in_an_object_store_are_copied_once() {
    match Server::s3() {
        Ok(server) => check_neighbours(
            &format!("--store {} -c klamm.put.interval.ms=5", server.url()),
            &server.bucket_folder(),
        ),
        Err(reason) => not_run(&format!("neighbours in S3: {reason}")),
    }
}
