//! Damaged archives are rejected, and killed commands can be rerun.

use std::{fs, path::Path};

use klamm_node::protocol::OffsetFetchRequest;
use klamm_testing::{Broker, Process, command, free_address, watch};

use super::{BackupFixture, assert_noted, assert_same, fails, in_memory, json, send_request};
use crate::{KLAMM, common::stores::LIMIT};

/// Starts a broker with a partition of 300 records, and backs it up so that the newest backup has three parts.
fn backed_up(fixture: &BackupFixture) -> Broker {
    let source = fixture.broker("source", "");
    for _ in 0..3 {
        source.run("seq 100 | klamm produce numbers -q");
        fixture.back_up(&source);
    }
    source
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

fn flip(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[30] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn is_open_to_clients(broker: &Broker) -> bool {
    send_request(
        broker,
        5,
        &OffsetFetchRequest { group_id: "any".into(), topics: None, ..Default::default() },
    )
    .is_some()
}

fn topic_count(broker: &Broker) -> usize {
    json(broker, "klamm topic list").as_array().unwrap().len()
}

#[test]
fn damaged_files_are_rejected_and_named() {
    let fixture = BackupFixture::new();
    let (_source, target) = (backed_up(&fixture), in_memory());
    let (parts, manifests) = (fixture.files("parts"), fixture.files("manifests"));
    flip(&parts[0]);
    fs::remove_file(&parts[2]).unwrap();
    let flipped = format!("{} does not match its checksum (numbers[0])", name(&parts[0]));
    let missing = format!("{} is missing (numbers[0])", name(&parts[2]));
    for command in ["backup verify", "restore"] {
        fails(
            &target,
            &format!("klamm {command} {}", fixture.archive),
            &[flipped.as_str(), missing.as_str()],
        );
    }
    flip(&manifests[2]);
    for command in ["backup list", "backup verify", "restore"] {
        fails(&target, &format!("klamm {command} {}", fixture.archive), &[name(&manifests[2]), "checksum"]);
    }
    // The files are sparse, so they take no space.
    for (file, command, ending) in [
        (&manifests[2], "backup list".to_owned(), "bytes; choose another backup with --backup"),
        (&parts[1], format!("backup verify --backup {}", name(&manifests[1])), "bytes (numbers[0])"),
    ] {
        fs::OpenOptions::new().write(true).open(file).unwrap().set_len(1 << 36).unwrap();
        fails(
            &target,
            &format!("klamm {command} {}", fixture.archive),
            &[name(file), "has more than", ending],
        );
    }
    assert!(topic_count(&target) == 0 && is_open_to_clients(&target));
}

#[test]
fn an_unfinished_restore_blocks_clients_and_can_resume() {
    let fixture = BackupFixture::new();
    let (source, mut target) = (backed_up(&fixture), fixture.broker("target", ""));
    let (parts, manifests) = (fixture.files("parts"), fixture.files("manifests"));
    flip(&parts[2]);
    fails(&target, &format!("klamm restore {} --no-verify", fixture.archive), &[name(&parts[2])]);
    drop(target); // Kills the broker.
    let http = free_address();
    target = fixture.broker("target", &format!("--http {http}"));
    assert!(topic_count(&target) == 1 && !is_open_to_clients(&target));
    let readiness = format!("curl -s --noproxy '*' {http}/readyz");
    assert!(target.run(&readiness).contains("is unfinished"));
    let another = format!("klamm restore {} --backup {}", fixture.archive, name(&manifests[0]));
    fails(&target, &another, &["unfinished", name(&manifests[2])]);
    fails(&target, &format!("klamm backup create {}", fixture.archive), &["unfinished"]);
    fails(
        &target,
        &format!("klamm restore {} --no-retention", fixture.archive),
        &["without retention.ms=-1"],
    );

    flip(&parts[2]);
    assert_noted(&fixture.restore(&target, ""), "an earlier run");
    assert_same(&source, &target, "numbers", 300);
    assert_eq!(target.run(&readiness), "ok\n");
    drop(target); // Kills the broker.
    assert_same(&source, &fixture.broker("target", ""), "numbers", 300);
}

#[test]
fn killed_commands_can_be_rerun() {
    let fixture = BackupFixture::new();
    let (source, target) = (fixture.broker("source", ""), fixture.broker("target", ""));
    source.run("head -c 20000000 /dev/zero | tr '\\0' x | fold -w 10000 | klamm produce filler -q");
    let start = |broker: &Broker, words: &[&str]| {
        let mut klamm = command(KLAMM);
        Process::spawn(klamm.args(words).arg(&fixture.archive).arg("-b").arg(&broker.address)).unwrap()
    };

    let backup = start(&source, &["backup", "create"]);
    let is_first = |file: &Path| name(file).starts_with(&"0".repeat(20)) && name(file).ends_with(".part");
    watch(2 * LIMIT, || fixture.files("parts").iter().any(|file| is_first(file)).then_some(()))
        .expect("the first part");
    drop(backup); // Kills the backup command.
    let report = fixture.back_up(&source);
    assert!(report["copied_bytes"].as_u64().unwrap() < report["bytes"].as_u64().unwrap(), "{report}");

    let restore = start(&target, &["restore"]);
    watch(2 * LIMIT, || (topic_count(&target) == 1).then_some(())).expect("the topic");
    drop(restore); // Kills the restore command, unless it has already exited.
    let output = target.run(&format!("klamm restore {} 2>&1 || true", fixture.archive));
    let outcomes = ["restored backup", "completely", "has finished this restore"];
    assert!(outcomes.iter().any(|outcome| output.contains(outcome)), "{output}");
    assert_same(&source, &target, "filler", 2000);
}
