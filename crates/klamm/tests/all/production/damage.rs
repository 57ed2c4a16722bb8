//! A damaged replica is repaired from the other replicas, and the damage is not copied to new ones.

use std::{fs, os::unix::fs::FileExt as _, path::Path};

use klamm_testing::{Broker, TempDir, eventually};

use super::{Node, count_records, start_all};

const RECORDS: usize = 1200;
const SMALL_FILES: &str = "-c klamm.journal.file.bytes=1MiB";

fn cluster(folder: &TempDir, flags: &str) -> (Vec<Node>, String, Vec<Broker>) {
    let (nodes, peers) = Node::three(["a", "b", "c"].map(|name| folder.file(name)), folder.path(), flags);
    let brokers = start_all(&nodes);
    brokers[0].run(&format!("seq -f '<%06g>' {RECORDS} | awk '{{ printf \"%s%10000s\\n\", $0, \"\" }}' | klamm produce ledger -q --batch-bytes 100000"));
    (nodes, peers, brokers)
}

/// Corrupts a byte of a record in each file below `folder` that contains it. Returns the number of such files.
fn damage(folder: &Path, record: &str) -> usize {
    damage_at(folder, record, 100)
}

/// Like `damage`, but corrupts the byte at `distance` from the start of the record's value.
fn damage_at(folder: &Path, record: &str, distance: i64) -> usize {
    let mut count = 0;
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            count += damage_at(&path, record, distance);
        } else if let Some(at) = String::from_utf8_lossy(&ascii(&path)).find(record) {
            let file = fs::OpenOptions::new().write(true).open(&path);
            count += usize::from(
                file.and_then(|file| file.write_all_at(b"!", (at as i64 + distance) as u64)).is_ok(),
            );
        }
    }
    count
}

/// Reads a file with the high bits cleared, so that positions in the text match byte offsets. Empty if the broker has deleted the file.
fn ascii(path: &Path) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap_or_default();
    bytes.iter_mut().for_each(|byte| *byte &= 0x7f);
    bytes
}

/// Waits until the first file is trimmed from the replicas' log, so that a restart does not read it.
fn await_trim(node: &Node) {
    eventually(|| {
        node.data.join("replicas/log/head").exists().then_some(()).ok_or("the log is whole".to_owned())
    });
}

#[test]
fn replacing_disks_does_not_spread_the_leaders_damage() {
    replace_disks_after_damage("<000020>", 100);
}

#[test]
fn replacing_disks_does_not_spread_a_wrong_base_offset() {
    // The first record's value follows a batch header of 61 bytes and 10 bytes of its own.
    replace_disks_after_damage("<000001>", -67);
}

fn replace_disks_after_damage(record: &str, distance: i64) {
    let folder = TempDir::new();
    let (nodes, peers, mut brokers) = cluster(&folder, SMALL_FILES);
    let topics: serde_json::Value =
        serde_json::from_str(&brokers[0].run("klamm topic describe ledger -o json")).unwrap();
    let leader = topics[0]["partitions"][0]["leader"].as_u64().unwrap() as usize - 1;
    nodes.iter().for_each(await_trim);
    assert!(damage_at(&nodes[leader].data, record, distance) > 0);
    for index in (0..3).filter(|index| *index != leader) {
        drop(brokers.remove(index));
        fs::remove_dir_all(&nodes[index].data).unwrap();
        let launched = nodes[index].launch();
        brokers[0].run(&format!("timeout 120 klamm cluster replace-disk {} --seeds {peers}", index + 1));
        brokers.insert(index, launched.ready());
    }
    // Restart the brokers, because their in-memory tails still have the records.
    brokers.clear();
    assert_eq!(count_records(&start_all(&nodes)[0], "ledger"), RECORDS);
}

#[test]
fn the_last_intact_copy_is_not_given_up() {
    let folder = TempDir::new();
    let (nodes, peers, mut brokers) = cluster(&folder, SMALL_FILES);
    for node in &nodes[..2] {
        await_trim(node);
        assert!(damage(&node.data, "<000020>") > 0);
    }
    brokers.pop();
    for command in ["replace-disk", "remove"] {
        let output = brokers[0].run(&format!("! timeout 120 klamm cluster {command} 3 --seeds {peers} 2>&1"));
        assert!(output.contains("no running broker has an intact copy"), "{output}");
    }
    let last = nodes[2].start();
    brokers[0].run(&format!("timeout 120 klamm cluster remove 3 --seeds {peers}"));
    drop(last);
    assert!(brokers[0].run("klamm cluster check").contains("all records are intact"));
}

#[test]
fn the_scrub_repairs_unread_records() {
    let folder = TempDir::new();
    let flags = format!("{SMALL_FILES} -c klamm.scrub.interval.ms=500 -c klamm.scrub.bytes.per.second=1GiB");
    let (nodes, _, brokers) = cluster(&folder, &flags);
    // Two replicas of one segment are damaged in different places.
    for (node, record) in nodes.iter().zip(["<000020>", "<000021>"]) {
        await_trim(node);
        assert!(damage(&node.data, record) > 0);
    }
    for node in &nodes[..2] {
        let is_repaired = || {
            node.log()
                .split_once("gets another broker's copy")
                .is_some_and(|(_, later)| later.contains("damaged=0"))
        };
        eventually(|| is_repaired().then_some(()).ok_or_else(|| node.log()));
    }
    assert!(brokers[0].run("klamm cluster check").contains("all records are intact"));
    assert!(brokers[1].get("/api/v1/check").contains(r#""findings":[]"#));
    let intact = nodes[2].log();
    assert!(
        intact.contains("were scrubbed") && !intact.contains("is damaged") && !intact.contains("or damaged"),
        "{intact}"
    );
}

#[test]
fn damage_without_another_copy_is_reported_by_topic_and_offsets() {
    let folder = TempDir::new();
    let flags = format!("{SMALL_FILES} -c klamm.scrub.interval.ms=200 -c klamm.scrub.bytes.per.second=1GiB");
    let node = Node::new(folder.file("data"), folder.file("log"), &flags);
    let broker = node.start();
    broker.run("seq -f '<%06g>' 400 | awk '{ printf \"%s%10000s\\n\", $0, \"\" }' | klamm produce ledger -q --batch-bytes 1");
    assert!(broker.run("klamm cluster check --topic ledger").starts_with("checked 1 partition and 3 MiB"));
    assert!(damage(&node.data, "<000020>") > 0 && damage(&node.data, "<000021>") > 0);
    eventually(|| {
        let overview = broker.get("/api/v1/overview");
        overview.contains("ledger[0] has damage in the offsets 19 to 20").then_some(()).ok_or(overview)
    });
    assert!(!broker.succeeds("klamm cluster check"));
    let expected = serde_json::json!([{
        "topic": "ledger", "partition": 0, "first_offset": 19, "last_offset": 20, "kind": "damaged", "message": "no copy matches its checksum",
    }]);
    for report in [broker.run("klamm cluster check -o json || true"), broker.get("/api/v1/check")] {
        assert_eq!(serde_json::from_str::<serde_json::Value>(&report).unwrap()["findings"], expected);
    }
    assert!(broker.get("/api/v1/check?after=ledger:0:21:400").contains(r#""findings":[]"#));
    assert!(broker.get("/api/v1/check?after=ledger").contains("earlier page"));
    assert!(!broker.succeeds("klamm cluster check --topic absent"));
}
