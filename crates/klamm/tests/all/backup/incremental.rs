//! A later backup copies only what is new, and builds only on what still belongs to the log.

use std::{fs, thread};

use klamm_testing::command;
use serde_json::Value;

use super::{Site, assert_same, delete_records, fails, in_memory, json, records, wait_until};

fn figure(report: &Value, name: &str) -> u64 {
    report[name].as_u64().expect("it is a number")
}

#[test]
fn only_new_records_are_copied() {
    let site = Site::new();
    let source = site.broker("source", "");
    source.run("seq 5000 | klamm produce numbers -q && seq 10 | klamm produce names -q");
    let first = site.back_up(&source);
    assert_eq!(figure(&first, "copied_bytes"), figure(&first, "bytes"));
    assert_eq!(figure(&site.back_up(&source), "copied_bytes"), 0);
    source.run("seq 5001 5010 | klamm produce numbers -q");
    let third = site.back_up(&source);
    assert_eq!(figure(&third, "copied_bytes"), figure(&third, "bytes") - figure(&first, "bytes"));

    // Deleted records, and a new topic with an old name and the same offsets.
    delete_records(&source, "numbers", 5003);
    source.run("klamm topic delete names && seq 11 20 | klamm produce names -q");
    assert!(figure(&site.back_up(&source), "bytes") < 1000);
    let target = in_memory();
    site.restore(&target, "");
    assert_same(&source, &target, "numbers", 7);
    assert_same(&source, &target, "names", 10);

    let earlier = in_memory();
    site.restore(&earlier, &format!("--backup {}", first["id"].as_str().unwrap()));
    assert_eq!(records(&earlier, "numbers").len(), 5000);

    // The restored cluster has the same topic ids, and is another cluster.
    let other = site.back_up(&target);
    assert_eq!(figure(&other, "copied_bytes"), figure(&other, "bytes"));
    fails(&target, &format!("klamm backup verify {}", site.archive), &["several clusters", "--backup"]);
}

#[test]
fn a_lost_part_is_copied_again() {
    let site = Site::new();
    let source = site.broker("source", "");
    for _ in 0..3 {
        source.run("seq 100 | klamm produce numbers -q");
        site.back_up(&source);
    }
    let parts = site.files("parts");
    fs::write(&parts[1], "cut short").unwrap();
    site.back_up(&source);
    let target = in_memory();
    site.restore(&target, "");
    assert_same(&source, &target, "numbers", 300);
}

#[test]
fn a_removed_tombstone_brings_no_key_back() {
    let site = Site::new();
    let source = site.broker("source", "-c log.cleaner.backoff.ms=50");
    source.run(
        "klamm topic create users -p 1 -c cleanup.policy=compact -c delete.retention.ms=0 \
         -c max.compaction.lag.ms=1 -c min.cleanable.dirty.ratio=0",
    );
    let produce = |record: &str| source.run(&format!("echo {record} | klamm produce users -K : -Z -q"));
    produce("gone:1");
    produce("kept:1");
    site.back_up(&source);
    produce("gone:");
    produce("last:1");
    wait_until("compaction", || records(&source, "users").len() == 2);
    site.back_up(&source);
    let target = site.broker("target", "-c log.cleaner.backoff.ms=1h");
    site.restore(&target, "");
    assert_same(&source, &target, "users", 2);
}

#[test]
fn offsets_that_were_used_again_are_copied_again() {
    let site = Site::new();
    let mut source = site.broker("source", "");
    source.run("seq 10 | klamm produce numbers -q");
    drop(source); // killed
    let copy = command("cp").arg("-a").args(["source", "copy"].map(|name| site.folder.file(name))).status();
    assert!(copy.unwrap().success());
    source = site.broker("source", "");
    source.run("seq 11 20 | klamm produce numbers -q");
    site.back_up(&source);

    // The same cluster, from its older folder.
    source = site.broker("copy", "");
    source.run("seq 111 120 | klamm produce numbers -q");
    site.back_up(&source);
    let target = in_memory();
    site.restore(&target, "");
    assert_same(&source, &target, "numbers", 20);
}

#[test]
fn concurrent_backups_are_all_good() {
    let site = Site::new();
    let source = site.broker("source", "");
    source.run("klamm topic create numbers -p 4 && seq 20000 | klamm produce numbers -q --batch-bytes 2000");
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| site.back_up(&source));
        }
    });
    let all = json(&source, &format!("klamm backup list {}", site.archive));
    assert_eq!(all.as_array().unwrap().len(), 3);
    for backup in all.as_array().unwrap() {
        let target = in_memory();
        site.restore(&target, &format!("--backup {}", backup["id"].as_str().unwrap()));
        assert_same(&source, &target, "numbers", 20_000);
    }
}
