//! A broker with a full disk rejects new records, but everything else keeps working. Each disk is a small tmpfs, so the tests are skipped
//! where mounting is not allowed.

use std::{fs, io::Write as _, path::PathBuf, process::Command};

use klamm_testing::{Broker, TempDir, eventually, find_program, not_run};

use super::{Node, count_records, produce, start_all};

const SMALL_FILES: &str = "-c klamm.journal.file.bytes=2MiB";
/// A wrapper that makes `fallocate` fail. With `-D` the broker is strace's parent, so dropping its [`Broker`] stops the broker itself.
const WITHOUT_FALLOCATE: &[&str] = &[
    "strace",
    "-Dfqq",
    "--seccomp-bpf",
    "-o/dev/null",
    "-etrace=fallocate",
    "-einject=fallocate:error=EOPNOTSUPP",
];

struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(folder: &TempDir, name: &str) -> Option<Self> {
        let path = folder.file(name);
        fs::create_dir(&path).unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=48m", "tmpfs"]).arg(&path).output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            not_run("a tmpfs can't be mounted");
            return None;
        }
        Some(Self(path))
    }

    fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// Fills all free space, as another program would.
    fn fill(&self) {
        let mut file = fs::File::create(self.0.join("foreign")).unwrap();
        let free = rustix::fs::statvfs(&self.0).unwrap();
        let _ = file.write_all(&vec![1; (free.f_bavail * free.f_frsize) as usize]);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn is_refusing(brokers: &[Broker]) -> bool {
    brokers.iter().any(|broker| broker.get("/api/v1/overview").contains("disk_full"))
}

/// Writes much to `junk` and a little to `keep`, which share a shard, until records are rejected.
fn fill(brokers: &[Broker]) {
    eventually(|| {
        let is_accepted = brokers[0]
            .succeeds(&format!("seq 5000 | timeout 3 klamm produce keep -q && {}", produce("junk")));
        if !is_accepted && is_refusing(brokers) { Ok(()) } else { Err("records are still taken".to_owned()) }
    });
}

fn wait_until_ready(broker: &Broker) {
    eventually(|| match broker.get("/readyz") {
        body if body == "ok\n" => Ok(()),
        reasons => Err(reasons),
    });
}

fn create_topics(broker: &Broker) {
    broker.run(
        "klamm topic create keep -p 3 && klamm topic create junk -p 3 && seq 100 | klamm produce keep -q",
    );
}

/// Checks that reads and commits still work, and that `remedy` frees much more space than the broker's reserve.
fn check_recovery(brokers: &[Broker], remedy: &str) {
    let (broker, kept) = (&brokers[0], count_records(&brokers[0], "keep"));
    assert!(kept >= 100);
    broker.run("timeout 60 klamm group reset readers --topic keep --to latest --execute");
    assert_eq!(broker.get("/readyz"), "ok\n");
    broker.run(remedy);
    for _ in 0..8 {
        eventually(|| {
            broker.succeeds(&produce("keep")).then_some(()).ok_or("records are refused".to_owned())
        });
    }
    assert!(count_records(broker, "keep") > kept);
}

#[test]
#[ignore = "needs root: ./test main"]
fn a_single_broker_frees_interleaved_records() {
    // Space must be freed promptly, although regular retention would not run for five minutes, and a default journal file is larger than
    // the disk.
    for (flags, remedy) in
        [(SMALL_FILES, "klamm topic alter junk -c retention.ms=1"), ("", "klamm topic delete junk")]
    {
        let folder = TempDir::new();
        let Some(disk) = SmallDisk::mount(&folder, "disk") else { return };
        let brokers = [Node::new(disk.data(), folder.file("log"), flags).start()];
        create_topics(&brokers[0]);
        fill(&brokers);
        check_recovery(&brokers, remedy);
    }
}

#[test]
#[ignore = "needs root and strace: ./test main"]
fn another_program_fills_a_disk_that_reserves_nothing() {
    let folder = TempDir::new();
    let Some(disk) = SmallDisk::mount(&folder, "disk") else { return };
    if find_program("strace").is_none() {
        return not_run("strace is not installed");
    }
    let node = Node { wrapper: WITHOUT_FALLOCATE, ..Node::new(disk.data(), folder.file("log"), SMALL_FILES) };
    let brokers = [node.start()];
    create_topics(&brokers[0]);
    (0..20).for_each(|_| drop(brokers[0].run(&produce("junk").replace("timeout 3", ""))));
    disk.fill();
    fill(&brokers);
    check_recovery(&brokers, "klamm topic delete junk");
}

#[test]
#[ignore = "needs root: ./test main"]
fn three_full_disks_allow_a_restart_and_a_deletion() {
    for is_foreign in [false, true] {
        let folder = TempDir::new();
        let [Some(a), Some(b), Some(c)] = ["a", "b", "c"].map(|name| SmallDisk::mount(&folder, name)) else {
            return;
        };
        let disks = [a, b, c];
        let (nodes, _) = Node::three(disks.each_ref().map(SmallDisk::data), folder.path(), SMALL_FILES);
        let mut brokers = start_all(&nodes);
        create_topics(&brokers[0]);
        if is_foreign {
            (0..22).for_each(|_| drop(brokers[0].run(&produce("junk").replace("timeout 3", ""))));
            disks.iter().for_each(SmallDisk::fill);
        }
        fill(&brokers);
        brokers.clear();
        brokers = start_all(&nodes);
        wait_until_ready(&brokers[0]);
        check_recovery(&brokers, "klamm topic delete junk");
    }
}

#[test]
#[ignore = "needs root: ./test main"]
fn one_full_disk_of_three_stops_no_producer_and_catches_up_after_a_deletion() {
    for is_foreign in [false, true] {
        let folder = TempDir::new();
        let Some(disk) = SmallDisk::mount(&folder, "c") else { return };
        let (nodes, _) =
            Node::three([folder.file("a"), folder.file("b"), disk.data()], folder.path(), SMALL_FILES);
        let mut brokers = start_all(&nodes);
        create_topics(&brokers[0]);
        for round in 0..60 {
            brokers[0].run(&produce("junk").replace("timeout 3", "timeout 60"));
            if is_foreign && round == 25 {
                disk.fill();
            }
        }
        assert!(nodes[2].log().contains("the disk is full"));
        brokers[0].run("seq 100 | klamm produce keep -q");
        assert_eq!(count_records(&brokers[2], "keep"), 200);

        if !is_foreign {
            // The paused replicas can't catch up, which must not keep a restarted broker unready.
            drop(brokers.pop());
            brokers.push(nodes[2].start());
            wait_until_ready(&brokers[2]);
        }

        brokers[0].run("klamm topic delete junk");
        eventually(|| {
            let topics: serde_json::Value =
                serde_json::from_str(&brokers[0].run("klamm topic describe keep -o json")).unwrap();
            let is_in_sync = |partition: &serde_json::Value| partition["isr"].as_array().unwrap().len() == 3;
            let has_caught_up = topics[0]["partitions"].as_array().unwrap().iter().all(is_in_sync);
            has_caught_up.then_some(()).ok_or_else(|| format!("{topics}\n{}", nodes[2].log()))
        });
        drop(brokers.remove(0));
        brokers[0].run("seq 100 | timeout 60 klamm produce keep -q");
        assert_eq!(count_records(&brokers[1], "keep"), 300);
    }
}

#[test]
#[ignore = "needs root: ./test main"]
fn a_full_directory_stops_only_its_own_replicas() {
    let folder = TempDir::new();
    let [Some(a), Some(b), Some(c)] = ["a", "b", "c"].map(|name| SmallDisk::mount(&folder, name)) else {
        return;
    };
    let disks = [a, b, c];
    let (mut nodes, _) =
        Node::three(["1", "2", "3"].map(|name| folder.file(name)), folder.path(), SMALL_FILES);
    let brokers = start_all(&nodes);
    brokers[0].run("klamm topic create keep -p 1 && seq 100 | klamm produce keep -q");
    drop(brokers);
    for (node, disk) in nodes.iter_mut().zip(&disks) {
        node.flags += &format!(" -c cluster.data.dirs={}", disk.data().display());
    }
    let brokers = start_all(&nodes);
    brokers[0].run("klamm topic create junk -p 12 && seq 1000 | klamm produce junk -q --batch-bytes 100");
    disks.iter().for_each(SmallDisk::fill);
    eventually(|| {
        let is_accepted =
            brokers[0].succeeds("seq 5000 | timeout 3 klamm produce junk -q --batch-bytes 1000");
        let is_stopped = !is_accepted && nodes.iter().all(|node| node.log().contains("the disk is full"));
        is_stopped.then_some(()).ok_or("records are still taken".to_owned())
    });
    brokers[0].run("seq 100 | timeout 60 klamm produce keep -q");
    assert_eq!(count_records(&brokers[1], "keep"), 200);
}

#[test]
#[ignore = "needs root: ./test main"]
fn each_broker_names_the_largest_topic_whoever_leads_it() {
    let folder = TempDir::new();
    let [Some(a), Some(b), Some(c)] = ["a", "b", "c"].map(|name| SmallDisk::mount(&folder, name)) else {
        return;
    };
    let disks = [a, b, c];
    let (nodes, _) = Node::three(disks.each_ref().map(SmallDisk::data), folder.path(), SMALL_FILES);
    let brokers = start_all(&nodes);
    create_topics(&brokers[0]);
    brokers[0].run(&produce("bulk").replace("750000", "3500000").replace("timeout 3", ""));
    disks.iter().for_each(SmallDisk::fill);
    for node in &nodes {
        eventually(|| {
            node.log().contains("largest_topics=\"bulk (4 MiB)").then_some(()).ok_or_else(|| node.log())
        });
    }
}
