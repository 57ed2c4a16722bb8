//! A later backup copies only new records, and reuses only parts that still match the log.

use std::{fs, thread};

use klamm_testing::{command, wait_until};
use serde_json::Value;

use super::{BackupFixture, assert_same, delete_records, fails, in_memory, json, records};

fn number_field(report: &Value, name: &str) -> u64 {
    report[name].as_u64().expect("it is a number")
}

#[test]
fn only_new_records_are_copied() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    source.run("seq 5000 | klamm produce numbers -q && seq 10 | klamm produce names -q");
    let first = fixture.back_up(&source);
    assert_eq!(number_field(&first, "copied_bytes"), number_field(&first, "bytes"));
    assert_eq!(number_field(&fixture.back_up(&source), "copied_bytes"), 0);
    source.run("seq 5001 5010 | klamm produce numbers -q");
    let third = fixture.back_up(&source);
    assert_eq!(
        number_field(&third, "copied_bytes"),
        number_field(&third, "bytes") - number_field(&first, "bytes")
    );

    // Delete records, and recreate a topic with the same name and the same offsets.
    delete_records(&source, "numbers", 5003);
    source.run("klamm topic delete names && seq 11 20 | klamm produce names -q");
    assert!(number_field(&fixture.back_up(&source), "bytes") < 1000);
    let target = in_memory();
    fixture.restore(&target, "");
    assert_same(&source, &target, "numbers", 7);
    assert_same(&source, &target, "names", 10);

    let earlier = in_memory();
    fixture.restore(&earlier, &format!("--backup {}", first["id"].as_str().unwrap()));
    assert_eq!(records(&earlier, "numbers").len(), 5000);

    // The restored cluster has the same topic ids but is a different cluster, so no part is reused.
    let other = fixture.back_up(&target);
    assert_eq!(number_field(&other, "copied_bytes"), number_field(&other, "bytes"));
    fails(&target, &format!("klamm backup verify {}", fixture.archive), &["several clusters", "--backup"]);
}

#[test]
fn a_lost_part_is_copied_again() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    for _ in 0..3 {
        source.run("seq 100 | klamm produce numbers -q");
        fixture.back_up(&source);
    }
    let parts = fixture.files("parts");
    fs::write(&parts[1], "cut short").unwrap();
    fixture.back_up(&source);
    let target = in_memory();
    fixture.restore(&target, "");
    assert_same(&source, &target, "numbers", 300);
}

#[test]
fn a_compacted_tombstone_does_not_resurrect_its_key() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "-c log.cleaner.backoff.ms=50");
    source.run(
        "klamm topic create users -p 1 -c cleanup.policy=compact -c delete.retention.ms=0 \
         -c max.compaction.lag.ms=1 -c min.cleanable.dirty.ratio=0",
    );
    let produce = |record: &str| source.run(&format!("echo {record} | klamm produce users -K : -Z -q"));
    produce("gone:1");
    produce("kept:1");
    fixture.back_up(&source);
    produce("gone:");
    produce("last:1");
    wait_until("compaction", || records(&source, "users").len() == 2);
    fixture.back_up(&source);
    let target = fixture.broker("target", "-c log.cleaner.backoff.ms=1h");
    fixture.restore(&target, "");
    assert_same(&source, &target, "users", 2);
}

#[test]
fn reused_offsets_are_copied_again() {
    let fixture = BackupFixture::new();
    let mut source = fixture.broker("source", "");
    source.run("seq 10 | klamm produce numbers -q");
    drop(source); // Kills the broker.
    let copy =
        command("cp").arg("-a").args(["source", "copy"].map(|name| fixture.folder.file(name))).status();
    assert!(copy.unwrap().success());
    source = fixture.broker("source", "");
    source.run("seq 11 20 | klamm produce numbers -q");
    fixture.back_up(&source);

    // Start the same cluster from the older copy of its data directory.
    source = fixture.broker("copy", "");
    source.run("seq 111 120 | klamm produce numbers -q");
    fixture.back_up(&source);
    let target = in_memory();
    fixture.restore(&target, "");
    assert_same(&source, &target, "numbers", 20);
}

#[test]
fn concurrent_backups_are_all_restorable() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    source.run("klamm topic create numbers -p 4 && seq 20000 | klamm produce numbers -q --batch-bytes 2000");
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| fixture.back_up(&source));
        }
    });
    let all = json(&source, &format!("klamm backup list {}", fixture.archive));
    assert_eq!(all.as_array().unwrap().len(), 3);
    for backup in all.as_array().unwrap() {
        let target = in_memory();
        fixture.restore(&target, &format!("--backup {}", backup["id"].as_str().unwrap()));
        assert_same(&source, &target, "numbers", 20_000);
    }
}
