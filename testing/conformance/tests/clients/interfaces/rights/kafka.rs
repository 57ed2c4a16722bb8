//! Rows for Kafka's protocol, one or more for each type of resource. `crates/server/broker/src/tests/authorization.rs` has the rights of all APIs.

use klamm_conformance::{Raw, batch};
use klamm_protocol::create_topics::CreatableTopic;
use klamm_protocol::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_protocol::{
    Blob, CreateTopicsRequest, DeleteGroupsRequest, DescribeGroupsRequest, DescribeLogDirsRequest, ErrorCode,
    InitProducerIdRequest, OffsetCommitRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use super::Fixture;
use super::holders::for_each_holder;

const DENIALS: [ErrorCode; 4] = [
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];

/// A connection that has logged in with `Bearer TOKEN`. None if the login is refused.
pub(super) fn connect(broker: &Fixture, login: &str) -> Option<Raw> {
    let mut raw = Raw::connect(broker.server.addr());
    raw.call(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() });
    let auth_bytes = Blob::Owned(format!("n,,\x01auth={login}\x01\x01").into_bytes());
    let response = raw.try_call(2, &SaslAuthenticateRequest { auth_bytes })?;
    // A challenge is a refusal, too (RFC 7628, 3.2.2).
    (response.error_code.is_ok() && response.auth_bytes.is_empty()).then_some(raw)
}

/// The request that starts a transactional producer.
pub(super) fn init_producer(id: &str) -> InitProducerIdRequest<'_> {
    InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 600_000,
        producer_id: -1,
        producer_epoch: -1,
    }
}

fn create_topic(raw: &mut Raw) -> ErrorCode {
    let topic =
        CreatableTopic { name: "new".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    raw.call(7, &request).topics[0].error_code
}

fn commit(raw: &mut Raw) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let request = OffsetCommitRequest {
        group_id: "billing".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    raw.call(8, &request).topics[0].partitions[0].error_code
}

fn describe_group(raw: &mut Raw) -> ErrorCode {
    let request = DescribeGroupsRequest { groups: vec!["billing".into()], ..Default::default() };
    raw.call(5, &request).groups[0].error_code
}

fn delete_group(raw: &mut Raw) -> ErrorCode {
    raw.call(2, &DeleteGroupsRequest { groups_names: vec!["billing".into()] }).results[0].error_code
}

#[test]
#[ignore = "needs clients: ./test main"]
fn kafka_requests_need_their_rights() {
    for_each_holder(|broker, checker| {
        let mut row = |api: &str, rights: &str, send: fn(&mut Raw) -> ErrorCode| {
            checker.check(api, rights, |login| {
                let Some(mut raw) = connect(broker, login) else { return false };
                let code = send(&mut raw);
                assert!(code.is_ok() || DENIALS.contains(&code), "{api}: {code:?}");
                code.is_ok()
            });
        };
        row("Metadata", "describe:topic", |raw| raw.topic("orders").error_code);
        row("CreateTopics", "create:topic", create_topic);
        row("Produce", "write:topic", |raw| raw.produce("orders", 0, batch(&["ink"])).error_code);
        row("Fetch", "read:topic", |raw| raw.fetch("orders", 0, 0).error_code);
        row("DescribeGroups", "describe:group", describe_group);
        row("OffsetCommit", "read:group read:topic", commit);
        row("DeleteGroups", "delete:group", delete_group);
        row("InitProducerId", "write:transactionalid", |raw| raw.call(4, &init_producer("sink")).error_code);
        row("DescribeLogDirs", "describe:cluster", |raw| {
            raw.call(4, &DescribeLogDirsRequest { topics: None }).error_code
        });
    });
}
