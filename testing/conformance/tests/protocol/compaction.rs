//! Compacted logs have gaps, also where the log begins and between files.

use std::fs;
use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, TempDir, records, run_klamm};
use klamm_protocol::DeleteRecordsRequest;
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_records::{BatchBuilder, Codec, Compression};

const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_log_that_begins_with_a_gap_moves() {
    let settings = ["klamm.journal.file.bytes=1MiB", "log.cleaner.backoff.ms=1h"];
    let server = Server::start(&["-c", settings[0], "-c", settings[1]]);
    let mut raw = Raw::connect(server.addr());
    let configs =
        [("cleanup.policy", "compact,delete"), ("retention.ms", "-1"), ("min.cleanable.dirty.ratio", "0.01")];
    raw.create("gaps", 1, &configs);
    for value in 0..50 {
        let mut batch = BatchBuilder::new(Compression::of(Codec::None));
        batch.push(1_790_000_000_000, Some(b"same"), Some(&[value]), &[]);
        raw.append("gaps", 0, batch.build().expect("a batch"));
    }
    let klamm = |words: &[&str]| {
        let done = run_klamm(&[words, &["-b", server.addr()]].concat(), &[]);
        assert!(done.status.success(), "{words:?}: {}", done.stderr);
        done.stdout.iter().filter(|byte| **byte == b'\n').count()
    };
    let (folder, count) = (TempDir::new(), 3000);
    let file = folder.file("filler").display().to_string();
    let filler: String = (0..count).map(|key| format!("{key}:{}\n", "x".repeat(1000))).collect();
    fs::write(&file, filler).expect("space");
    klamm(&["produce", "gaps", &file, "-q", "-K", ":"]);
    // The new value also ends the pause that is under way.
    klamm(&["config", "set", "log.cleaner.backoff.ms=100"]);
    let first = |raw: &mut Raw, from| records(&raw.fetch("gaps", 0, from)).first().map(|(offset, _)| *offset);
    let deadline = Instant::now() + LIMIT;
    // The first batch stays, without records.
    while first(&mut raw, 1) != Some(49) {
        assert!(Instant::now() < deadline, "it is compacted");
    }
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 10 }];
    let topics = vec![DeleteRecordsTopic { name: "gaps".into(), partitions }];
    let response = raw.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    assert_eq!(response.topics[0].partitions[0].low_watermark, 10);
    for class in ["memory", "disk"] {
        klamm(&["topic", "move", "gaps", "--class", class]);
        assert_eq!(first(&mut raw, 10), Some(49), "{class}");
        assert_eq!(klamm(&["consume", "gaps", "-e"]), count + 1, "{class}");
    }
}
