//! Tests that the bytes of deleted records are erased from every file of the store, without any further write.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::Path,
};

use klamm_node::protocol::{
    DeleteRecordsRequest,
    delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    encode_request_frame,
};
use klamm_testing::{
    Broker, Launched, TempDir, command, eventually, free_address, not_run,
    servers::{Server, environment, free_port},
    wait_until,
};

use crate::common::serve;

/// Produces live records next to the deleted ones, so that an ordinary segment merge would not be worthwhile. They fill more files than the
/// Raft log retains.
const FILL: &str = "head -c 6000000 /dev/zero | tr '\\0' x | fold -w 10000 | klamm produce filler -q";

/// Starts one broker for each string of arguments. Compaction, retention and erasure run every `interval_ms`.
fn start(brokers: &[String], interval_ms: u32) -> Vec<Broker> {
    let launch = |arguments: &String| {
        let intervals =
            ["log.cleaner.backoff.ms", "log.retention.check.interval.ms", "klamm.erase.interval.ms"];
        serve()
            .set(["klamm.log=warn"])
            .flags(arguments)
            .set(["klamm.journal.file.bytes=1MiB", "remote.log.manager.task.interval.ms=200"])
            .set(intervals.map(|key| format!("{key}={interval_ms}")))
            .envs(environment())
            .launch()
    };
    let launched: Vec<_> = brokers.iter().map(launch).collect();
    launched.into_iter().map(Launched::ready).collect()
}

/// Polls until `pending` returns an empty string.
fn wait_until_empty(description: &str, pending: impl Fn() -> String) {
    eventually(|| {
        let pending = pending();
        if pending.is_empty() { Ok(()) } else { Err(format!("{description}: {pending}")) }
    });
}

/// Returns every `SECRET-…` string in the files below `folder`, each with its file name.
fn secrets_in(folder: &Path) -> String {
    let found = command("grep").env("LC_ALL", "C").args(["-raos", "SECRET-[a-z]*"]).arg(folder).output();
    String::from_utf8_lossy(&found.expect("grep runs").stdout).into_owned()
}

/// Sends a DeleteRecords request for the topic's first record. It has an effect only if `broker` is the leader.
fn delete_first_record(broker: &Broker, topic: &str) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let frame = encode_request_frame(1, 1, None, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    let mut stream = TcpStream::connect(&broker.address).unwrap();
    stream.write_all(&frame.unwrap().concat()).unwrap();
    stream.read_exact(&mut [0; 4]).unwrap();
}

fn check_erasure(arguments: &[String], store: &Path) {
    let secrets_of = |broker: &Broker, topic: &str| {
        let read = broker.run(&format!("klamm consume {topic} --from-beginning -e 2> /dev/null"));
        if read.contains("SECRET") { read } else { String::new() }
    };
    let brokers = start(arguments, 3_600_000);
    for line in [
        "klamm topic create users -c cleanup.policy=compact -c max.compaction.lag.ms=500 -c delete.retention.ms=3000 \
         -c min.cleanable.dirty.ratio=1",
        "klamm topic create expiring -c retention.ms=1",
        "echo SECRET-expired | klamm produce expiring -q",
        "echo SECRET-dropped | klamm produce dropped -q",
        "echo SECRET-truncated | klamm produce truncated -q && echo stays | klamm produce truncated -q",
        "echo SECRET-key:SECRET-deleted | klamm produce users -q -K :",
        FILL,
        "printf 'user:SECRET-replaced\\nuser:stays\\nSECRET-key:\\n' | klamm produce users -q -K : -Z",
    ] {
        brokers[0].run(line);
    }
    drop(brokers); // kills the brokers
    let stored = secrets_in(store);
    for secret in ["expired", "dropped", "truncated", "key", "deleted", "replaced"] {
        assert!(stored.contains(&format!("SECRET-{secret}")), "the search finds {secret}: {stored}");
    }

    let brokers = start(arguments, 300);
    wait_until_empty("compaction", || secrets_of(&brokers[0], "users"));
    drop(brokers); // after the restart, the new owner has to find the tombstone

    let brokers = start(arguments, 300);
    brokers[0].run("echo SECRET-unsealed | klamm produce dropped -q && klamm topic delete dropped");
    wait_until_empty("DeleteRecords", || {
        brokers.iter().for_each(|broker| delete_first_record(broker, "truncated"));
        secrets_of(&brokers[0], "truncated")
    });
    wait_until_empty("erasure", || secrets_in(store));
    for topic in ["users", "truncated"] {
        assert_eq!(
            brokers[0].run(&format!("klamm consume {topic} --from-beginning -e 2> /dev/null")),
            "stays\n"
        );
    }
    assert_eq!(brokers[0].run("klamm consume filler --from-beginning -e 2> /dev/null | wc -l").trim(), "600");
}

#[test]
fn erases_from_a_disk() {
    let folder = TempDir::new();
    check_erasure(&[format!("--data {}", folder.file("data").display())], folder.path());
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn erases_from_an_object_store() {
    match Server::s3() {
        Ok(server) => check_erasure(
            &[format!("--store {} -c klamm.put.interval.ms=5", server.url())],
            &server.bucket_folder(),
        ),
        Err(reason) => not_run(&format!("erasure from S3: {reason}")),
    }
}

#[test]
fn erases_from_all_replicas() {
    let (folder, list) = (TempDir::new(), [(); 3].map(|()| free_address()).join(","));
    let broker =
        |id: u32| format!("--cluster {list} -c node.id={id} --data {}/{id}", folder.path().display());
    check_erasure(&[1, 2, 3].map(broker), folder.path());
}

#[test]
fn erases_from_a_replica_that_a_snapshot_has_filled() {
    let (folder, list) = (TempDir::new(), [(); 3].map(|()| free_address()).join(","));
    let arguments = [1, 2, 3]
        .map(|id| format!("--cluster {list} -c node.id={id} --data {}/{id}", folder.path().display()));
    let mut brokers = start(&arguments, 300);
    brokers[0].run("klamm topic create dropped -p 6 && klamm topic create kept -p 6 -c retention.ms=-1");
    drop(brokers.pop());
    brokers[0].run("klamm topic create early -p 6 && seq 600 | klamm produce early -q --batch-bytes 100");
    for (topic, text) in [("dropped", "SECRET-dropped"), ("kept", "stays")] {
        brokers[0].run(&format!("seq -f '{text}-%0500g' 600 | klamm produce {topic} -q --batch-bytes 2000"));
    }
    // This deletion divides the segments into parts, and its erasure purges the entries that the third broker lacks.
    brokers[0].run("echo EARLY-SECRET | klamm produce early -q && klamm topic delete early");
    wait_until("the first erasure", || {
        !brokers[0].succeeds(&format!("grep -rqs EARLY-SECRET {}", folder.path().display()))
    });
    brokers.extend(start(&arguments[2..], 300));
    wait_until("the copy", || brokers[0].succeeds("klamm cluster may-stop 1"));
    assert!(secrets_in(&folder.file("3")).contains(".value:"));
    brokers[0].run("klamm topic delete dropped");
    wait_until("the erasure", || secrets_in(folder.path()).is_empty());
    drop(brokers.remove(0));
    assert_eq!(brokers[1].run("klamm consume kept --from-beginning -e 2> /dev/null | wc -l").trim(), "600");
}

#[test]
fn erases_from_both_tiers() {
    let folder = TempDir::new();
    fs::create_dir(folder.file("far")).expect("it is new");
    let (path, port) = (folder.path().display(), free_port());
    let stores = format!("--store tiered+file:{path}/far --data {path}/data");
    check_erasure(&[format!("{stores} --bootstrap-expect 1 -c peer.listen=127.0.0.1:{port}")], folder.path());
}
