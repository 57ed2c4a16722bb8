//! Every client reads every shape of log that compaction, a moved log start, forks, moves and filters leave. Of `klamm` only.

use std::{ops::Range, thread::scope};

use klamm_conformance::{Client, Raw, Record, Server, Tool, records, run_klamm};
use klamm_protocol::{
    DeleteRecordsRequest, IncrementalAlterConfigsRequest,
    delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::wait_until;
use serde_json::json;

const SOURCE: &str = "compacted";
/// The offsets that compaction keeps in [`SOURCE`].
const KEPT: [i64; 5] = [0, 4, 6, 12, 17];
const END: i64 = 19;

/// Forks of [`SOURCE`]: the name, the offsets that it keeps, and whether it moves to another store.
const FORKS: [(&str, Range<i64>, bool); 7] = [
    ("moved", 0..END, true),
    ("begins-in-gap", 10..END, false),
    ("begins-and-ends-in-batches", 5..14, false),
    ("ends-in-batch", 0..6, false),
    ("ends-in-gap", 0..10, false),
    ("ends-in-gap-moved", 0..10, true),
    ("only-gap", 9..10, false),
];

/// Appends one batch. A value equals its key; `-KEY` is a tombstone.
fn append(raw: &mut Raw, topic: &str, keys: &[&str]) -> i64 {
    let mut batch = BatchBuilder::new(Compression::of(Codec::Gzip));
    for key in keys {
        let value = (!key.starts_with('-')).then_some(key.as_bytes());
        batch.push(1_790_000_000_000, Some(key.trim_start_matches('-').as_bytes()), value, &[]);
    }
    raw.append(topic, 0, batch.build().expect("a batch"))
}

fn set_policy(raw: &mut Raw, policy: &'static str) {
    let config =
        AlterableConfig { name: "cleanup.policy".into(), config_operation: 0, value: Some(policy.into()) };
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: SOURCE.into(), configs: vec![config] };
    let response =
        raw.call(1, &IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false });
    assert!(response.responses[0].error_code.is_ok(), "{response:?}");
}

/// Writes [`SOURCE`]. Each compaction ends a segment, and a fetch response ends with its segment.
fn build_source(server: &Server, raw: &mut Raw) {
    raw.create(
        SOURCE,
        1,
        &[("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0"), ("retention.ms", "-1")],
    );
    let mut producer = Client::start(Tool::Confluent, server.addr());
    let mut transact = |key: &str, end: &str| {
        let record =
            Record { key: Some(key.into()), value: Some(key.into()), headers: vec![], timestamp_ms: 1 };
        let how = json!({"member": "a", "transactional_id": "shapes", "end": end});
        producer.transact(SOURCE, &[record], how).expect("the transaction ends");
    };
    let compact = |raw: &mut Raw, end: i64, passes: usize| {
        wait_until("the marker", || raw.end(SOURCE, 0) == end);
        let done = || server.whole_log().matches("partitions compacted").count();
        let before = done();
        set_policy(raw, "compact");
        wait_until("compaction", || done() >= before + passes);
        set_policy(raw, "delete");
    };
    // Ends with an expired marker.
    transact("a", "commit");
    compact(raw, 2, 1);
    // Has no record at all.
    transact("aborted", "abort");
    compact(raw, 4, 1);
    // Ends with a batch that has lost its last record.
    append(raw, SOURCE, &["b", "gone", "c", "gone"]);
    compact(raw, 8, 1);
    // Has empty batches at both ends, and a gap.
    for key in ["gone", "gone", "gone", "gone", "d"] {
        append(raw, SOURCE, &[key]);
    }
    append(raw, SOURCE, &["gone"; 3]);
    compact(raw, 16, 1);
    // The second pass removes the tombstone, and the marker at the end of the log.
    append(raw, SOURCE, &["-gone"]);
    transact("e", "commit");
    compact(raw, END, 2);
    assert_eq!(records(&raw.fetch(SOURCE, 0, 16))[0], (17, "e".to_owned()));
}

/// Returns all topics, each with the offsets of its records.
fn build(server: &Server, raw: &mut Raw) -> Vec<(&'static str, Vec<i64>)> {
    build_source(server, raw);
    let klamm = |words: &[&str]| {
        run_klamm(&[words, &["-b", server.addr()]].concat(), &[]).expect_success(words[1]);
    };
    let mut shapes = vec![(SOURCE, KEPT.to_vec())];
    for (name, offsets, moves) in FORKS {
        klamm(&["topic", "fork", &format!("{SOURCE}@{}", offsets.end), name]);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: offsets.start }];
        let topics = vec![DeleteRecordsTopic { name: name.into(), partitions }];
        let deleted = raw.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, offsets.start, "{name}");
        if moves {
            klamm(&["topic", "move", name, "--class", "memory"]);
        }
        shapes.push((name, KEPT.into_iter().filter(|offset| offsets.contains(offset)).collect()));
    }
    shapes
}

fn check(client: &mut Client, topic: &str, expected: &[i64], committed: bool) {
    let read = client.consume_as(topic, "earliest", expected.len(), committed);
    let offsets: Vec<_> = read.iter().map(|read| read.offset).collect();
    assert_eq!(offsets, expected, "{:?} reads {topic}, committed: {committed}", client.tool());
    assert!(read.iter().all(|read| read.record.value == read.record.key), "{read:?}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn every_client_reads_every_shape() {
    let server = Server::start(&["-c", "log.cleaner.backoff.ms=50", "-c", "klamm.log=info"]);
    let (address, mut raw) = (server.addr(), Raw::connect(server.addr()));
    let mut shapes = build(&server, &mut raw);
    for (topic, offsets) in &mut shapes {
        // kcat must find the end of the log. The others show by one more record that they got there.
        let to_end = ["-C", "-e", "-q", "-o", "beginning", "-f", "%o ", "-X", "fetch.wait.max.ms=10"];
        let read = Tool::Kcat.run(&[&["-b", address, "-t", *topic, "-p", "0"][..], &to_end].concat(), vec![]);
        let expected: String = offsets.iter().map(|offset| format!("{offset} ")).collect();
        assert_eq!(String::from_utf8_lossy(&read), expected, "kcat reads {topic}");
        offsets.push(append(&mut raw, topic, &["last"]));
    }
    let shapes = &shapes;
    scope(|scope| {
        use Tool::{Aiokafka, Confluent, FranzGo, Java, KafkaPython, Kafkajs, Rust, Sarama};
        for tool in [KafkaPython, Confluent, Aiokafka, Kafkajs, Java, FranzGo, Sarama, Rust] {
            scope.spawn(move || {
                let mut client = Client::start(tool, address);
                check(&mut client, SOURCE, &shapes[0].1, false);
                shapes.iter().for_each(|(topic, offsets)| check(&mut client, topic, offsets, true));
                let mut filtered =
                    Client::start_named(tool, address, "some?where=value = 'b' or value = 'last'");
                check(&mut filtered, SOURCE, &[4, END], true);
            });
        }
    });
}
