//! Damaged archives are refused, and commands that were killed are run again.

use std::{fs, path::Path};

use klamm::protocol::OffsetFetchRequest;
use klamm_testing::{Process, command};

use super::{Site, ask, assert_noted, assert_same, fails, in_memory, json, wait_until};
use crate::{KLAMM, common::stores::Broker};

/// A broker with a partition of 300 records, whose newest backup has three parts.
fn backed_up(site: &Site) -> Broker {
    let source = site.broker("source", "");
    for _ in 0..3 {
        source.run("seq 100 | klamm produce numbers -q");
        site.back_up(&source);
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
    ask(broker, 5, &OffsetFetchRequest { group_id: "any".into(), topics: None, ..Default::default() })
        .is_some()
}

fn topic_count(broker: &Broker) -> usize {
    json(broker, "klamm topic list").as_array().unwrap().len()
}

#[test]
fn damage_is_refused_by_name() {
    let site = Site::new();
    let (_source, target) = (backed_up(&site), in_memory());
    let (parts, manifests) = (site.files("parts"), site.files("manifests"));
    flip(&parts[0]);
    fs::remove_file(&parts[2]).unwrap();
    let flipped = format!("{} does not match its checksum (numbers[0])", name(&parts[0]));
    let missing = format!("{} is missing (numbers[0])", name(&parts[2]));
    for command in ["backup verify", "restore"] {
        fails(&target, &format!("klamm {command} {}", site.archive), &[flipped.as_str(), missing.as_str()]);
    }
    flip(&manifests[2]);
    for command in ["backup list", "backup verify", "restore"] {
        fails(&target, &format!("klamm {command} {}", site.archive), &[name(&manifests[2]), "checksum"]);
    }
    // The files are sparse, so they take no space.
    for (file, command, ending) in [
        (&manifests[2], "backup list".to_owned(), "bytes; choose another backup with --backup"),
        (&parts[1], format!("backup verify --backup {}", name(&manifests[1])), "bytes (numbers[0])"),
    ] {
        fs::OpenOptions::new().write(true).open(file).unwrap().set_len(1 << 36).unwrap();
        fails(&target, &format!("klamm {command} {}", site.archive), &[name(file), "has more than", ending]);
    }
    assert!(topic_count(&target) == 0 && is_open_to_clients(&target));
}

#[test]
fn an_unfinished_restore_serves_nobody_and_goes_on() {
    let site = Site::new();
    let (source, mut target) = (backed_up(&site), site.broker("target", ""));
    let (parts, manifests) = (site.files("parts"), site.files("manifests"));
    flip(&parts[2]);
    fails(&target, &format!("klamm restore {} --no-verify", site.archive), &[name(&parts[2])]);
    drop(target); // killed
    let http = format!("127.0.0.1:{}", super::free_port());
    target = site.broker("target", &format!("--http {http}"));
    assert!(topic_count(&target) == 1 && !is_open_to_clients(&target));
    let readiness = format!("curl -s --noproxy '*' {http}/readyz");
    assert!(target.run(&readiness).contains("is unfinished"));
    let another = format!("klamm restore {} --backup {}", site.archive, name(&manifests[0]));
    fails(&target, &another, &["unfinished", name(&manifests[2])]);
    fails(&target, &format!("klamm backup create {}", site.archive), &["unfinished"]);
    fails(&target, &format!("klamm restore {} --no-retention", site.archive), &["without retention.ms=-1"]);

    flip(&parts[2]);
    assert_noted(&site.restore(&target, ""), "an earlier run");
    assert_same(&source, &target, "numbers", 300);
    assert_eq!(target.run(&readiness), "ok\n");
    drop(target); // killed
    assert_same(&source, &site.broker("target", ""), "numbers", 300);
}

#[test]
fn killed_commands_are_run_again() {
    let site = Site::new();
    let (source, target) = (site.broker("source", ""), site.broker("target", ""));
    source.run("head -c 20000000 /dev/zero | tr '\\0' x | fold -w 10000 | klamm produce filler -q");
    let start = |broker: &Broker, words: &[&str]| {
        let mut klamm = command(KLAMM);
        Process::spawn(klamm.args(words).arg(&site.archive).arg("-b").arg(&broker.address)).unwrap()
    };

    let backup = start(&source, &["backup", "create"]);
    let is_first = |file: &Path| name(file).starts_with(&"0".repeat(20)) && name(file).ends_with(".part");
    wait_until("the first part", || site.files("parts").iter().any(|file| is_first(file)));
    drop(backup); // killed
    let report = site.back_up(&source);
    assert!(report["copied_bytes"].as_u64().unwrap() < report["bytes"].as_u64().unwrap(), "{report}");

    let restore = start(&target, &["restore"]);
    wait_until("the topic", || topic_count(&target) == 1);
    drop(restore); // killed, unless it has ended
    let said = target.run(&format!("klamm restore {} 2>&1 || true", site.archive));
    let outcomes = ["restored backup", "completely", "has finished this restore"];
    assert!(outcomes.iter().any(|outcome| said.contains(outcome)), "{said}");
    assert_same(&source, &target, "filler", 2000);
}
