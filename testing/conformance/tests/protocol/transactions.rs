//! Every version of the APIs of transactions (KIP-98, KIP-890, KIP-664), with a transaction of its own for each.

mod deletions;
mod offset_order;
mod refusal_log;

use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, TempDir, batch, run_klamm, to_fetch, to_produce, unique};
use klamm_protocol::add_partitions_to_txn::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use klamm_protocol::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_protocol::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use klamm_protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiKey, DescribeTransactionsRequest, EndTxnRequest,
    ErrorCode, FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, OffsetCommitRequest,
    ProduceRequest, TxnOffsetCommitRequest, Uuid, WriteTxnMarkersRequest,
};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::eventually;

/// The first version in which the broker adds partitions and groups to a transaction by itself.
const ADDS_BY_ITSELF: i16 = 5;
/// The first version of TxnOffsetCommit that names topics by id.
const OFFSETS_BY_ID: i16 = 6;
const LIMIT: Duration = Duration::from_secs(30);

/// A producer with a transactional id, and the topic that it writes to.
struct Transaction {
    id: String,
    producer_id: i64,
    epoch: i16,
    topic: String,
}

/// Sends a request that every version supports, and checks the response. Returns false for an API that has no row here.
pub(crate) fn exercise(raw: &mut Raw, topic: &str, api: ApiKey, version: i16, what: &str) -> bool {
    match api {
        ApiKey::AddPartitionsToTxn => partitions(raw, topic, version, what),
        ApiKey::AddOffsetsToTxn => {
            let me = begin(raw, topic);
            assert_eq!(me.add_group(raw, version, "some group"), ErrorCode::NONE, "{what}");
            assert_eq!(me.end(raw, 4, false), ErrorCode::NONE, "{what}");
        }
        ApiKey::EndTxn => ends(raw, topic, version, what),
        ApiKey::WriteTxnMarkers => markers(raw, topic, version, what),
        ApiKey::TxnOffsetCommit => offsets(raw, topic, version, what),
        ApiKey::DescribeTransactions => {
            let me = begin(raw, topic);
            assert_eq!(me.add(raw), ErrorCode::NONE, "{what}");
            let ids = vec![me.id.as_str().into(), "nobody".into()];
            let response =
                raw.call(version, &DescribeTransactionsRequest { transactional_ids: ids }).transaction_states;
            assert_eq!(
                (&*response[0].transaction_state, response[0].producer_id),
                ("Ongoing", me.producer_id),
                "{what}"
            );
            assert_eq!(
                (&*response[0].topics[0].topic, &response[0].topics[0].partitions),
                (topic, &vec![0]),
                "{what}"
            );
            assert_eq!(response[1].error_code, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND, "{what}");
            me.abort(raw);
        }
        ApiKey::ListTransactions => {
            let me = begin(raw, topic);
            let request = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
            let response = raw.call(version, &request);
            let found = response.transaction_states.iter().find(|one| one.transactional_id == me.id);
            assert_eq!(found.map(|one| &*one.transaction_state), Some("Empty"), "{what}: {response:?}");
            if version >= 1 {
                let listed =
                    raw.call(version, &ListTransactionsRequest { duration_filter: 0, ..Default::default() });
                assert!(
                    listed.transaction_states.iter().any(|one| one.transactional_id == me.id),
                    "{what}: {listed:?}"
                );
            }
            if version >= 2 {
                let quoted = Some(format!(r"{{none}}|[\w-.]{{0}}\Q{}\E", me.id).into());
                let listed = raw.call(
                    version,
                    &ListTransactionsRequest { transactional_id_pattern: quoted, ..request.clone() },
                );
                assert_eq!(listed.transaction_states.len(), 1, "{what}: {listed:?}");
                let unbalanced =
                    ListTransactionsRequest { transactional_id_pattern: Some("a)|(b".into()), ..request };
                assert_eq!(
                    raw.call(version, &unbalanced).error_code,
                    ErrorCode::INVALID_REGULAR_EXPRESSION,
                    "{what}"
                );
            }
        }
        _ => return false,
    }
    true
}

fn begin(raw: &mut Raw, topic: &str) -> Transaction {
    begin_for(raw, topic, 60_000)
}

fn begin_for(raw: &mut Raw, topic: &str, transaction_timeout_ms: i32) -> Transaction {
    let id = unique("transaction");
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone().into()),
        transaction_timeout_ms,
        ..Default::default()
    };
    let find = FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![id.clone().into()],
        ..Default::default()
    };
    let (producer_id, epoch) = eventually(|| {
        raw.call(4, &find); // Makes a new Kafka create the topic that its coordinators need.
        match raw.call(4, &request) {
            response if response.error_code.is_ok() => Ok((response.producer_id, response.producer_epoch)),
            response => Err(format!("{response:?}")),
        }
    });
    Transaction { id, producer_id, epoch, topic: topic.to_owned() }
}

impl Transaction {
    fn topics(&self) -> Vec<AddPartitionsToTxnTopic<'static>> {
        vec![AddPartitionsToTxnTopic { name: self.topic.clone().into(), partitions: vec![0] }]
    }

    /// Adds the partition, as clients do that don't leave it to the broker.
    fn add_as(&self, raw: &mut Raw, version: i16) -> ErrorCode {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone().into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: self.topics(),
            ..Default::default()
        };
        let response = raw.call(version, &request);
        response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    }

    fn add(&self, raw: &mut Raw) -> ErrorCode {
        self.add_as(raw, 3)
    }

    fn add_group(&self, raw: &mut Raw, version: i16, group: &str) -> ErrorCode {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            group_id: group.to_owned().into(),
        };
        raw.call(version, &request).error_code
    }

    fn write(&self, raw: &mut Raw) -> i64 {
        let (error_code, base_offset) = self.try_write(raw, 9, 0);
        assert_eq!(error_code, ErrorCode::NONE);
        base_offset
    }

    /// Produces one record, and returns the error code and the offset.
    fn try_write(&self, raw: &mut Raw, version: i16, sequence: i32) -> (ErrorCode, i64) {
        let mut batch = BatchBuilder::new(Compression::of(Codec::None));
        batch = batch.producer(self.producer_id, self.epoch, sequence).transactional();
        batch.push(1_790_000_000_000, Some(b"key"), Some(b"transacted"), &[]);
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone().into()),
            ..to_produce(&self.topic, 0, batch.build().expect("a batch"))
        };
        let response = raw.call(version, &request).responses.remove(0).partition_responses.remove(0);
        (response.error_code, response.base_offset)
    }

    fn end(&self, raw: &mut Raw, version: i16, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.id.clone().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = raw.call(version, &request);
        if version >= ADDS_BY_ITSELF && response.error_code.is_ok() {
            let next = (response.producer_id, response.producer_epoch);
            assert_eq!(next, (self.producer_id, self.epoch + 1), "every transaction has an epoch of its own");
        }
        response.error_code
    }

    fn abort(&self, raw: &mut Raw) {
        assert_eq!(self.end(raw, 4, false), ErrorCode::NONE);
        wait_for_end(raw, &self.topic);
    }
}

/// Waits until no transaction holds back the readers of the topic.
fn wait_for_end(raw: &mut Raw, topic: &str) {
    eventually(|| {
        let end = raw.end(topic, 0);
        let read = raw.fetch(topic, 0, end);
        if read.last_stable_offset == read.high_watermark { Ok(()) } else { Err(format!("{read:?}")) }
    });
}

fn partitions(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let me = begin(raw, topic);
    if version < 4 {
        assert_eq!(me.add_as(raw, version), ErrorCode::NONE, "{what}");
        return me.abort(raw);
    }
    let call = |raw: &mut Raw, verify_only| {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: me.id.clone().into(),
            producer_id: me.producer_id,
            producer_epoch: me.epoch,
            verify_only,
            topics: me.topics(),
        };
        let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        let response = raw.call(version, &request);
        response.error_code.is_ok().then(|| {
            let of_topic = &response.results_by_transaction[0].topic_results[0];
            of_topic.results_by_partition[0].partition_error_code
        })
    };
    // These versions are for brokers. Without ACLs, Kafka takes everybody for one, and Klamm nobody.
    let Some(code) = call(raw, true) else { return };
    assert!(code.is_err(), "{what}: it does not take part yet");
    assert_eq!(call(raw, false), Some(ErrorCode::NONE), "{what}");
    assert_eq!(call(raw, true), Some(ErrorCode::NONE), "{what}: it takes part");
    me.abort(raw);
}

fn ends(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    for committed in [true, false] {
        let me = begin(raw, topic);
        assert_eq!(me.add(raw), ErrorCode::NONE, "{what}");
        let offset = me.write(raw);
        assert_eq!(raw.fetch(topic, 0, offset).last_stable_offset, offset, "{what}: it is open");
        assert_eq!(me.end(raw, version, committed), ErrorCode::NONE, "{what}");
        wait_for_end(raw, topic);
        assert_eq!(raw.end(topic, 0), offset + 2, "{what}: a record and a marker");
    }
}

/// An operator ends what hangs.
fn markers(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let me = begin(raw, topic);
    assert_eq!(me.add(raw), ErrorCode::NONE, "{what}");
    let offset = me.write(raw);
    let topics = [(topic, ErrorCode::NONE), ("not-there", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)];
    let marker = WritableTxnMarker {
        producer_id: me.producer_id,
        producer_epoch: me.epoch,
        topics: topics
            .iter()
            .map(|(name, _)| WritableTxnMarkerTopic { name: (*name).into(), partition_indexes: vec![0] })
            .collect(),
        ..Default::default()
    };
    let response = raw.call(version, &WriteTxnMarkersRequest { markers: vec![marker] });
    let reported = &response.markers[0];
    assert_eq!(reported.producer_id, me.producer_id, "{what}");
    for (name, code) in topics {
        let of_topic = reported.topics.iter().find(|one| one.name == name).expect("the topic's answer");
        assert_eq!(of_topic.partitions[0].error_code, code, "{what}: {name}");
    }
    assert_eq!(raw.fetch(topic, 0, offset).last_stable_offset, offset + 2, "{what}");
    me.abort(raw);
}

fn offsets(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let (me, group) = (begin(raw, topic), unique("group"));
    if version < ADDS_BY_ITSELF {
        assert_eq!(me.add_group(raw, 3, &group), ErrorCode::NONE, "{what}");
    }
    let partition = TxnOffsetCommitRequestPartition { committed_offset: 5, ..Default::default() };
    let topic_id = raw.topic_id(topic);
    let request = TxnOffsetCommitRequest {
        transactional_id: me.id.clone().into(),
        group_id: group.into(),
        producer_id: me.producer_id,
        producer_epoch: me.epoch,
        generation_id: -1,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: topic.to_owned().into(),
            topic_id,
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    let by_id = version >= OFFSETS_BY_ID;
    if version >= 3 {
        let of_member = TxnOffsetCommitRequest { generation_id: 3, member_id: "m".into(), ..request.clone() };
        let expected = if by_id { ErrorCode::GROUP_ID_NOT_FOUND } else { ErrorCode::ILLEGAL_GENERATION };
        assert_eq!(raw.call(version, &of_member).topics[0].partitions[0].error_code, expected, "{what}");
    }
    if by_id {
        for id in [Uuid::ZERO, Uuid([7; 16])] {
            let mut unknown = request.clone();
            unknown.topics[0].topic_id = id;
            let code = raw.call(version, &unknown).topics[0].partitions[0].error_code;
            assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_ID, "{what}: {id}");
        }
    }
    let response = raw.call(version, &request);
    let named = (&*response.topics[0].name, response.topics[0].topic_id);
    assert_eq!(named, if by_id { ("", topic_id) } else { (topic, Uuid::ZERO) }, "{what}");
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NONE, "{what}");
    assert_eq!(me.end(raw, 4, true), ErrorCode::NONE, "{what}");
}

/// Returns the output of `klamm consume`, whose `flags` choose the isolation level.
fn seen(server: &Server, topic: &str, flags: &[&str]) -> String {
    let done = run_klamm(&[&["consume", topic, "-e", "-b", server.addr()], flags].concat(), &[]);
    assert!(done.status.success(), "{}", done.stderr);
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// The coordinator has other things to do all the time, and still looks at the clock.
#[test]
fn a_busy_coordinator_aborts_timed_out_transactions() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("late", 1, &[]);
    let me = begin_for(&mut raw, "late", 1_000);
    assert_eq!(me.add(&mut raw), ErrorCode::NONE);
    me.write(&mut raw);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut raw = Raw::connect(server.addr());
            for offset in 0.. {
                if is_over.load(Relaxed) {
                    return;
                }
                let partitions =
                    vec![OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
                let topics =
                    vec![OffsetCommitRequestTopic { name: "late".into(), partitions, ..Default::default() }];
                let group_id = "busy".into();
                let generation_id_or_member_epoch = -1;
                let request = OffsetCommitRequest {
                    group_id,
                    generation_id_or_member_epoch,
                    topics,
                    ..Default::default()
                };
                assert_eq!(raw.call(8, &request).topics[0].partitions[0].error_code, ErrorCode::NONE);
            }
        });
        let waited = panic::catch_unwind(AssertUnwindSafe(|| wait_for_end(&mut raw, "late")));
        is_over.store(true, Relaxed);
        waited.expect("it is aborted");
    });
}

/// A fork has no marker that would hide the first part of an aborted transaction.
#[test]
fn forks_end_before_an_aborted_transaction() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("source", 1, &[]);
    raw.append("source", 0, batch(&["first"]));
    let me = begin(&mut raw, "source");
    assert_eq!(me.add(&mut raw), ErrorCode::NONE);
    me.write(&mut raw);
    me.abort(&mut raw);
    let done = run_klamm(&["topic", "fork", "source@2", "fork", "-b", server.addr()], &[]);
    assert!(done.status.success(), "{}", done.stderr);
    assert_eq!(seen(&server, "fork", &[]), "first\n");
}

/// The newest records are in memory, too, where compaction removes nothing.
#[test]
fn compaction_shows_no_aborted_records() {
    let settings = ["klamm.journal.file.bytes=1MiB", "log.cleaner.backoff.ms=100"];
    let server = Server::start(&["-c", settings[0], "-c", settings[1]]);
    let mut raw = Raw::connect(server.addr());
    raw.create("compacted", 1, &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")]);
    let me = begin(&mut raw, "compacted");
    assert_eq!(me.add(&mut raw), ErrorCode::NONE);
    me.write(&mut raw);
    me.abort(&mut raw);
    let filler: String = (0..3000).map(|key| format!("{key}:{}\n", "x".repeat(1000))).collect();
    let folder = TempDir::new();
    let file = folder.file("filler").display().to_string();
    fs::write(&file, filler).expect("space");
    let words = ["produce", "compacted", &file, "-q", "-K", ":", "-b", server.addr()];
    assert!(run_klamm(&words, &[]).status.success());
    let deadline = Instant::now() + LIMIT;
    while seen(&server, "compacted", &["--read-uncommitted"]).contains("transacted") {
        assert!(!seen(&server, "compacted", &[]).contains("transacted"), "it was aborted");
        assert!(Instant::now() < deadline, "it is compacted");
    }
    assert!(!seen(&server, "compacted", &[]).contains("transacted"), "it was aborted");
}

/// Whoever has read all that is decided waits, also if an open transaction lies in the middle of a segment.
#[test]
fn readers_wait_behind_an_open_transaction() {
    let server = Server::start(&["-c", "klamm.journal.file.bytes=1MiB"]);
    let mut raw = Raw::connect(server.addr());
    raw.create("held", 1, &[]);
    let me = begin(&mut raw, "held");
    assert_eq!(me.add(&mut raw), ErrorCode::NONE);
    raw.append("held", 0, batch(&["before"]));
    let first = me.write(&mut raw);
    for _ in 0..40 {
        raw.append("held", 0, batch(&["x".repeat(100_000)]));
    }
    thread::sleep(Duration::from_millis(500)); // files are sealed
    let mut request = to_fetch("held", 0, first);
    (request.isolation_level, request.max_wait_ms, request.min_bytes) = (1, 400, 1);
    let began = Instant::now();
    let response = raw.call(11, &request);
    assert_eq!(response.responses[0].partitions[0].last_stable_offset, first);
    assert!(began.elapsed() >= Duration::from_millis(390), "{:?}", began.elapsed());
}
