//! Keys of the broker that tools and applications rely on take effect. Of `klamm` only.

use klamm_conformance::{Raw, Server, unique};
use klamm_protocol::{DeleteTopicsRequest, DescribeTransactionsRequest, ErrorCode, InitProducerIdRequest};
use klamm_testing::wait_until;

use crate::configs::value;

fn start(settings: &[&str]) -> (Server, Raw) {
    let arguments: Vec<&str> = settings.iter().flat_map(|setting| ["-c", *setting]).collect();
    let server = Server::start(&arguments);
    let mut raw = Raw::connect(server.addr());
    raw.wait_for_coordinators();
    (server, raw)
}

fn init_transactions(raw: &mut Raw, transaction_timeout_ms: i32) -> ErrorCode {
    let request = InitProducerIdRequest {
        transactional_id: Some("sink".into()),
        transaction_timeout_ms,
        producer_id: -1,
        producer_epoch: -1,
    };
    raw.call(4, &request).error_code
}

#[test]
fn a_transaction_may_take_as_long_as_the_broker_allows() {
    let (_server, mut raw) = start(&["transaction.max.timeout.ms=1h"]);
    assert_eq!(init_transactions(&mut raw, 3_600_000), ErrorCode::NONE);
    assert_eq!(init_transactions(&mut raw, 3_600_001), ErrorCode::INVALID_TRANSACTION_TIMEOUT);
}

#[test]
fn an_unused_transactional_id_expires() {
    let (_server, mut raw) = start(&["transactional.id.expiration.ms=100"]);
    assert_eq!(init_transactions(&mut raw, 60_000), ErrorCode::NONE);
    let request = DescribeTransactionsRequest { transactional_ids: vec!["sink".into()] };
    wait_until("the transactional id expires", || {
        raw.call(0, &request).transaction_states[0].error_code == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND
    });
}

#[test]
fn deletion_of_topics_can_be_disabled() {
    let (_server, mut raw) = start(&["delete.topic.enable=false"]);
    let name = unique("kept");
    raw.create(&name, 1, &[]);
    let request = DeleteTopicsRequest {
        topic_names: vec![name.as_str().into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    for (version, code) in [(2, ErrorCode::INVALID_REQUEST), (3, ErrorCode::TOPIC_DELETION_DISABLED)] {
        assert_eq!(raw.call(version, &request).responses[0].error_code, code);
    }
    assert_eq!(raw.topic(&name).error_code, ErrorCode::NONE);
}

#[test]
fn topics_inherit_the_defaults_of_compaction() {
    let (_server, mut raw) = start(&[
        "log.cleaner.delete.retention.ms=1s",
        "log.cleaner.min.cleanable.ratio=0.01",
        "log.cleaner.min.compaction.lag.ms=5",
        "log.cleaner.max.compaction.lag.ms=6",
    ]);
    let name = unique("compacted");
    raw.create(&name, 1, &[]);
    let keys = [
        "delete.retention.ms",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
        "max.compaction.lag.ms",
    ];
    assert_eq!(keys.map(|key| value(&mut raw, &name, key)), ["1000", "0.01", "5", "6"]);
}
