//! Helpers for brokers that authenticate clients: clusters, restarts, Kafka logins and the audit topic.

use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_conformance::{Raw, to_produce};
use klamm_protocol::add_partitions_to_txn::AddPartitionsToTxnTopic;
use klamm_protocol::create_topics::CreatableTopic;
use klamm_protocol::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_protocol::{
    AddPartitionsToTxnRequest, CreateTopicsRequest, ErrorCode, InitProducerIdRequest, OffsetCommitRequest,
    ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::{free_address, wait_until};
use serde_json::{Value, json};

use super::{Fixture, basic};

/// The setting that turns on the topic which [`audit_events`] reads.
pub(super) const AUDIT_TOPIC: &str = "audit.topic=audit";

/// [`Fixture::secured`] on a port that stays free during a [`restart`].
pub(super) fn restartable(settings: &[&str]) -> Fixture {
    Fixture::start(&format!("SASL_PLAINTEXT://{}", free_address()), settings)
}

/// Three brokers on their own disks, with the ids 1 to 3. Each broker accepts only its own fixture's tokens.
pub(super) fn cluster(settings: &[&str]) -> [Fixture; 3] {
    let peers = format!("cluster.brokers={}", [(); 3].map(|()| free_address()).join(","));
    let start = |id: i32| {
        let node = format!("node.id={id}");
        let own = [node.as_str(), peers.as_str(), "cluster.secret=the-secret-of-three-brokers"];
        restartable(&[&own[..], settings].concat())
    };
    let brokers = thread::scope(|scope| {
        let starting = [1, 2, 3].map(|id| scope.spawn(move || start(id)));
        starting.map(|broker| broker.join().expect("the broker starts"))
    });
    brokers.iter().for_each(await_logins);
    brokers
}

/// Stops a [`restartable`] broker, and starts it with the same address and data.
pub(super) fn restart(broker: &mut Fixture) {
    let listen = format!("SASL_PLAINTEXT://{}", broker.server.addr());
    broker.server.restart_on(&listen);
    await_logins(broker);
}

fn await_logins(broker: &Fixture) {
    for login in [broker.token("admin"), basic("admin:secret")] {
        wait_until("admin can log in", || broker.http(&login, "GET /api/v1/cluster").0 == 200);
    }
}

/// [`Fixture::token`] with the claim `groups`.
pub(super) fn token_with_groups(broker: &Fixture, user: &str, groups: &[&str]) -> String {
    let expires = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 3600;
    let claims = json!({"sub": user, "aud": "klamm", "exp": expires, "groups": groups});
    format!("Bearer {}", broker.issuer.token(&claims.to_string()))
}

/// A Kafka connection that has logged in with `Bearer TOKEN`.
pub(super) fn connect(broker: &Fixture, token: &str) -> Raw {
    let mut raw = Raw::connect(broker.server.addr());
    raw.call(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() });
    let auth_bytes = format!("n,,\x01auth={token}\x01\x01").into_bytes();
    let response = raw.call(2, &SaslAuthenticateRequest { auth_bytes: auth_bytes.into() });
    // A refused token gets a challenge with the reason, and no error code yet (RFC 7628).
    assert!(response.error_code.is_ok() && response.auth_bytes.is_empty(), "{response:?}");
    raw
}

/// The request for a topic with one partition and the default replication factor.
pub(super) fn to_create(name: &str) -> CreateTopicsRequest<'_> {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: -1, ..Default::default() };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only: false }
}

/// The commit of a non-member for partition 0 of `orders`.
pub(super) fn to_commit(group: &str, committed_offset: i64) -> OffsetCommitRequest<'_> {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }];
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    }
}

pub(super) fn to_result(code: ErrorCode) -> Result<(), ErrorCode> {
    if code.is_ok() { Ok(()) } else { Err(code) }
}

/// An open transaction with one record.
pub(super) struct Transaction {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) offset: i64,
}

/// Begins a transaction, and produces a record to partition 0 in it.
pub(super) fn begin_transaction(raw: &mut Raw, id: &str, topic: &str) -> Result<Transaction, ErrorCode> {
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let producer = raw.call(4, &init);
    to_result(producer.error_code)?;
    let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![0] }],
        ..Default::default()
    };
    let added = raw.call(3, &add);
    to_result(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)?;
    let mut builder = BatchBuilder::new(Compression::of(Codec::None))
        .producer(producer_id, producer_epoch, 0)
        .transactional();
    builder.push(1_790_000_000_000, None, Some("in a transaction".as_bytes()), &[]);
    let produce = ProduceRequest {
        transactional_id: Some(id.into()),
        ..to_produce(topic, 0, builder.build().unwrap())
    };
    let produced = raw.call(9, &produce).responses.remove(0).partition_responses.remove(0);
    to_result(produced.error_code)?;
    Ok(Transaction { producer_id, producer_epoch, offset: produced.base_offset })
}

/// The events in the audit topic; none while the topic does not exist.
pub(super) fn audit_events(broker: &Fixture) -> Vec<Value> {
    let output = String::from_utf8(broker.cli("consume audit -e").stdout).unwrap();
    output.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}"))).collect()
}
