//! Tests of `klamm backup` and `klamm restore` with real brokers. This file has the shared helpers.

mod contents;
mod encryption;
mod faults;
mod groups;
mod incremental;
mod keeping;
mod page;
mod refusals;
mod registry;
mod topics;
mod transactions;

use std::{
    fs,
    path::{Path, PathBuf},
};

use klamm_node::{
    Env,
    client::{Client, Options},
    protocol::{
        DeleteRecordsRequest,
        delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    },
};
use klamm_testing::{Broker, Launched, TempDir, free_address, servers::environment};
use serde_json::Value;

use crate::{
    common::serve,
    wire::{read_frame, send_request},
};

/// A temporary directory for the brokers' data and for a backup archive.
struct BackupFixture {
    folder: TempDir,
    archive: String,
}

fn launch(flags: &str) -> Launched {
    serve().flags(flags).set(["klamm.log=warn"]).envs([("KLAMM_HTTP", "")]).envs(environment()).launch()
}

/// Starts an empty broker that stores everything in memory.
fn in_memory() -> Broker {
    launch("--store memory:").ready()
}

impl BackupFixture {
    fn new() -> Self {
        let folder = TempDir::new();
        Self { archive: folder.file("archive").display().to_string(), folder }
    }

    /// Starts a broker on the data directory with this name.
    fn broker(&self, name: &str, flags: &str) -> Broker {
        let data = self.folder.file(name);
        launch(&format!("--data {} -c klamm.journal.file.bytes=1MiB {flags}", data.display())).ready()
    }

    /// Starts three brokers that replicate with Raft.
    fn three_brokers(&self) -> Vec<Broker> {
        // An open cluster takes a backup's ACLs only if it is open on purpose.
        let list = [(); 3].map(|()| free_address()).join(",");
        let start = |id: usize| {
            let data = self.folder.file(&format!("node-{id}"));
            launch(&format!(
                "--cluster {list} -c node.id={id} -c authorization=none --data {}",
                data.display()
            ))
        };
        let launched: Vec<_> = (1..=3).map(start).collect();
        launched.into_iter().map(Launched::ready).collect()
    }

    fn back_up(&self, broker: &Broker) -> Value {
        json(broker, &format!("klamm backup create {}", self.archive))
    }

    fn restore(&self, broker: &Broker, flags: &str) -> Value {
        json(broker, &format!("klamm restore {} {flags}", self.archive))
    }

    /// Returns the files below a directory of the archive. They are sorted, so a partition's parts are in offset order.
    fn files(&self, folder: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        walk(&Path::new(&self.archive).join("klamm-backup").join(folder), &mut found);
        found.sort();
        found
    }
}

fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => walk(&path, found),
            path => found.push(path),
        }
    }
}

/// Runs a command with `-o json`, and parses its output.
fn json(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&broker.run(&format!("{line} -o json"))).expect("it is JSON")
}

/// Runs a command, and asserts that it fails and that its output contains all of `words`.
fn fails(broker: &Broker, line: &str, words: &[&str]) {
    let output = broker.run(&format!("! {line} 2>&1"));
    assert!(words.iter().all(|word| output.contains(word)), "{line}: {output}");
}

fn assert_noted(report: &Value, words: &str) {
    let notes = report["notes"].as_array().expect("there are notes");
    assert!(
        notes.iter().any(|note| note.as_str().is_some_and(|note| note.contains(words))),
        "{words}: {notes:?}"
    );
}

/// Returns a sorted line for each record of a topic: partition, offset, timestamp, key, headers and value. Flags may follow the topic's
/// name.
fn records(broker: &Broker, topic: &str) -> Vec<String> {
    let read = broker.run(&format!("klamm consume {topic} -e -Z -f '%p %o %T %k %h %s\\n' 2> /dev/null"));
    let mut lines: Vec<_> = read.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

fn assert_same(source: &Broker, target: &Broker, topic: &str, count: usize) {
    let (expected, actual) = (records(source, topic), records(target, topic));
    assert_eq!((expected.len(), actual.len()), (count, count), "{topic}");
    assert_eq!(expected.iter().zip(&actual).find(|(one, other)| one != other), None, "{topic}");
}

pub(crate) fn client(broker: &Broker) -> Client {
    Client::new(Env::os(), Options { bootstrap: vec![broker.address.clone()], ..Options::default() })
}

/// Deletes the records of partition 0 that are before `offset`.
fn delete_records(broker: &Broker, topic: &str, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let response = send_request(broker, 1, &DeleteRecordsRequest { topics, timeout_ms: 60_000 }).unwrap();
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}
