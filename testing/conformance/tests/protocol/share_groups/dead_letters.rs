//! A rejected record gets its dead letter even if the log has removed it, and dead letters follow the configuration of their topic.

use bytes::Bytes;
use klamm_conformance::{Raw, Server, batch, records};
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::{DeleteRecordsRequest, ErrorCode};
use klamm_records::{BatchBuilder, Codec, Compression, TimestampType, batches};
use klamm_testing::wait_until;

use super::{Worker, klamm};

const REJECT: i8 = 3;
const DEAD_LETTERS: &str = "dlq.jobs";

type Configs<'a> = &'a [(&'static str, &'a str)];

fn start(copies_records: bool, source: Configs<'_>, destination: Configs<'_>) -> (Server, Raw) {
    let server = Server::start(&["-c", "klamm.journal.file.bytes=1MiB", "-c", "log.cleaner.backoff.ms=100"]);
    let mut raw = Raw::connect(server.addr());
    raw.create("jobs", 1, source);
    raw.create(DEAD_LETTERS, 1, &[destination, &[("errors.deadletterqueue.group.enable", "true")]].concat());
    raw.wait_for_coordinators();
    let topic = format!("errors.deadletterqueue.topic.name={DEAD_LETTERS}");
    let copy = format!("errors.deadletterqueue.copy.record.enable={copies_records}");
    klamm(&server, &format!("group config set workers share.auto.offset.reset=earliest {topic} {copy}"));
    (server, raw)
}

/// Acquires the first `count` records, calls `meanwhile`, and rejects them. Returns the values of their dead letters.
fn reject(server: &Server, raw: &mut Raw, count: i64, meanwhile: impl FnOnce(&mut Raw)) -> Vec<String> {
    let mut worker = Worker::join(server);
    assert_eq!(worker.fetch(10_000).0, count);
    meanwhile(raw);
    worker.acknowledge(0..count, REJECT);
    wait_until("the dead letters are written", || raw.end(DEAD_LETTERS, 0) >= count);
    records(&raw.fetch(DEAD_LETTERS, 0, 0)).into_iter().map(|(_, value)| value).collect()
}

#[test]
fn deleted_records_get_dead_letters() {
    for (copies_records, expected) in [(false, ["", "", ""]), (true, ["", "", "c"])] {
        let (server, mut raw) = start(copies_records, &[], &[]);
        raw.append("jobs", 0, batch(&["a", "b", "c"]));
        let values = reject(&server, &mut raw, 3, |raw| {
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
            let topics = vec![DeleteRecordsTopic { name: "jobs".into(), partitions }];
            let deleted = raw.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
            assert_eq!(deleted.topics[0].partitions[0].error_code, ErrorCode::NONE);
        });
        assert_eq!(values, expected);
    }
}

#[test]
fn compacted_records_get_dead_letters() {
    // Each letter of `keys` is the key of one record. Its value is the letter, `length` times.
    let keyed = |keys: &str, length: usize| {
        let mut batch = BatchBuilder::new(Compression::default());
        for key in keys.bytes() {
            batch.push(1_790_000_000_000, Some(&[key]), Some(&vec![key; length]), &[]);
        }
        batch.build().expect("a batch")
    };
    let compacted = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")];
    let (server, mut raw) = start(true, &compacted, &[]);
    for keys in ["abcde", "f", "g", "h"] {
        raw.append("jobs", 0, keyed(keys, 1));
    }
    let values = reject(&server, &mut raw, 8, |raw| {
        raw.append("jobs", 0, keyed("acefh", 1));
        // These records fill journal files, because only sealed ones are compacted.
        for keys in ["u", "v", "w", "x", "y", "z"] {
            raw.append("jobs", 0, keyed(keys, 500_000));
        }
        let is_compacted = |raw: &mut Raw| records(&raw.fetch("jobs", 0, 0))[0].0 == 1;
        wait_until("the topic is compacted", || is_compacted(raw));
    });
    assert_eq!(values, ["", "b", "", "d", "", "", "g", ""]);
}

#[test]
fn dead_letters_follow_the_configuration_of_their_topic() {
    let configs = [
        ("message.timestamp.type", "LogAppendTime"),
        ("compression.type", "zstd"),
        ("max.message.bytes", "2000"),
    ];
    let (server, mut raw) = start(true, &[], &configs);
    let values = [500, 500, 500, 3_000].map(|length| "v".repeat(length));
    raw.append("jobs", 0, batch(&values));
    assert_eq!(reject(&server, &mut raw, 4, |_| ()), values);
    let fetched = raw.fetch(DEAD_LETTERS, 0, 0).records.expect("records");
    let bytes = Bytes::from(fetched.pieces().collect::<Vec<_>>().concat());
    let mut record_counts = Vec::new();
    for stored in batches(&bytes) {
        let header = *stored.expect("a batch").header();
        assert_eq!(header.attributes.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(header.attributes.codec().expect("a codec"), Codec::Zstd);
        record_counts.push(header.record_count);
    }
    assert_eq!(record_counts, [2, 1, 1], "only a single dead letter may exceed max.message.bytes");
}
