//! Names that a request repeats: Kafka responds to each, so a thousand bytes could request a gigabyte. Few get a response,
//! many are closed.

use klamm_conformance::{Raw, batch_of, to_join_streams_group, unique};
use klamm_protocol::describe_configs::DescribeConfigsResource;
use klamm_protocol::describe_producers::TopicRequest;
use klamm_protocol::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use klamm_protocol::join_group::JoinGroupRequestProtocol;
use klamm_protocol::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_protocol::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::sync_group::SyncGroupRequestAssignment;
use klamm_protocol::{
    Blob, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeConfigsRequest,
    DescribeGroupsRequest, DescribeProducersRequest, DescribeShareGroupOffsetsRequest, ErrorCode,
    JoinGroupRequest, OffsetCommitRequest, OffsetFetchRequest, Request, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, StreamsGroupDescribeRequest, SyncGroupRequest,
};

use crate::share_member::{ACCEPT, GROUP, ShareMember, reset};
use crate::{Attacked, MIB};

/// Sends a request that repeats a name twice, and then one that repeats it `count` times. `R` by version.
fn check<R: Request>(
    attacked: &Attacked,
    version: i16,
    request: impl Fn(usize) -> R,
    responses: fn(&R::Response<'_>) -> usize,
    count: usize,
) {
    let few = attacked.connect().call(version, &request(2));
    assert_eq!(responses(&few), 2, "{} tells what is named twice twice", R::API);
    let before = attacked.server.peak_bytes();
    assert!(
        attacked.connect().try_call(version, &request(count)).is_none(),
        "{} v{version}: very many",
        R::API
    );
    let grew = attacked.server.peak_bytes() - before;
    assert!(grew < 16 * MIB, "{} v{version}: {grew} bytes of memory", R::API);
}

#[test]
fn configurations() {
    const BROKER: i8 = 4;
    let attacked = Attacked::start(&["-c", "node.id=1"]);
    let resource = DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    let request = |count| DescribeConfigsRequest {
        resources: vec![resource.clone(); count],
        include_synonyms: true,
        include_documentation: true,
    };
    check(&attacked, 4, request, |response| response.results.len(), 20_000);
    attacked.survived(16 * MIB);
}

#[test]
fn producers() {
    let attacked = Attacked::start(&[]);
    let mut raw = attacked.connect();
    let topic = unique("producers");
    raw.create(&topic, 1, &[]);
    for id in 0..500 {
        raw.append(&topic, 0, batch_of(Some((id, 0, 0)), &["x"]));
    }
    let of = |count| TopicRequest { name: topic.clone().into(), partition_indexes: vec![0; count] };
    let request = |count| DescribeProducersRequest { topics: vec![of(count)] };
    check(&attacked, 0, request, |response| response.topics[0].partitions.len(), 50_000);
    attacked.survived(16 * MIB);
}

/// A stable group of one member, with so much metadata, and an assignment as large.
fn group(raw: &mut Raw, bytes: usize) -> String {
    let group = unique("group");
    let protocols =
        vec![JoinGroupRequestProtocol { name: "p".into(), metadata: Blob::Owned(vec![1; bytes]) }];
    let join = JoinGroupRequest {
        group_id: group.clone().into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols,
        ..Default::default()
    };
    let joined = raw.call(2, &join);
    assert!(joined.error_code.is_ok(), "{joined:?}");
    let assignment = Blob::Owned(vec![2; bytes]);
    let assignments = vec![SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment }];
    let sync = SyncGroupRequest {
        group_id: group.clone().into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        assignments,
        ..Default::default()
    };
    assert!(raw.call(2, &sync).error_code.is_ok());
    group
}

#[test]
fn groups() {
    let attacked = Attacked::start(&["-c", "group.initial.rebalance.delay.ms=0"]);
    let group = group(&mut attacked.connect(), 100_000);
    let request =
        |count| DescribeGroupsRequest { groups: vec![group.clone().into(); count], ..Default::default() };
    check(&attacked, 5, request, |response| response.groups.len(), 5000);
    attacked.survived(16 * MIB);
}

#[test]
fn consumer_groups() {
    let attacked = Attacked::start(&[]);
    let group = unique("group");
    let join = ConsumerGroupHeartbeatRequest {
        group_id: group.clone().into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some((0..500).map(|i: i32| format!("{i:0>200}").into()).collect()),
        topic_partitions: Some(vec![]),
        ..Default::default()
    };
    assert!(attacked.connect().call(1, &join).error_code.is_ok());
    let request = |count| ConsumerGroupDescribeRequest {
        group_ids: vec![group.clone().into(); count],
        ..Default::default()
    };
    check(&attacked, 1, request, |response| response.groups.len(), 5000);
    attacked.survived(16 * MIB);
}

#[test]
fn offsets() {
    let attacked = Attacked::start(&[]);
    let mut raw = attacked.connect();
    let (topic, group) = (unique("offsets"), unique("group"));
    raw.create(&topic, 1, &[]);
    let partition = OffsetCommitRequestPartition {
        committed_metadata: Some("m".repeat(4096).into()),
        ..Default::default()
    };
    let topics = vec![OffsetCommitRequestTopic {
        name: topic.clone().into(),
        partitions: vec![partition],
        ..Default::default()
    }];
    let commit = OffsetCommitRequest {
        group_id: group.clone().into(),
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    };
    assert!(raw.call(8, &commit).topics[0].partitions[0].error_code.is_ok());
    let of =
        |topics| OffsetFetchRequestGroup { group_id: group.clone().into(), topics, ..Default::default() };
    let whole = |count| OffsetFetchRequest { groups: vec![of(None); count], ..Default::default() };
    check(
        &attacked,
        8,
        whole,
        |response| response.groups.iter().map(|group| group.topics.len()).sum(),
        20_000,
    );
    let named = |count| {
        let partition_indexes = vec![0; count];
        let topics = vec![OffsetFetchRequestTopics {
            name: topic.clone().into(),
            partition_indexes,
            ..Default::default()
        }];
        OffsetFetchRequest { groups: vec![of(Some(topics))], ..Default::default() }
    };
    check(&attacked, 8, named, |response| response.groups[0].topics[0].partitions.len(), 50_000);
    attacked.survived(16 * MIB);
}

#[test]
fn streams_groups() {
    let attacked = Attacked::start(&[]);
    let join = to_join_streams_group(GROUP, (0..500).map(|i: i32| format!("{i:0>200}")));
    assert!(attacked.connect().call(1, &join).error_code.is_ok());
    let request =
        |count| StreamsGroupDescribeRequest { group_ids: vec![GROUP.into(); count], ..Default::default() };
    check(&attacked, 1, request, |response| response.groups.len(), 5000);
    attacked.survived(16 * MIB);
}

#[test]
fn share_groups() {
    let attacked = Attacked::start(&[]);
    let join = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        subscribed_topic_names: Some((0..500).map(|i: i32| format!("{i:0>200}").into()).collect()),
        ..Default::default()
    };
    assert!(attacked.connect().call(1, &join).error_code.is_ok());
    let request =
        |count| ShareGroupDescribeRequest { group_ids: vec![GROUP.into(); count], ..Default::default() };
    check(&attacked, 1, request, |response| response.groups.len(), 5000);
    attacked.survived(16 * MIB);
}

#[test]
fn share_offsets() {
    let attacked = Attacked::start(&[]);
    let (topic, mut raw) = (unique("offsets"), attacked.connect());
    raw.create(&topic, 500, &[]);
    assert!(raw.call(0, &reset(&topic, 0..500)).error_code.is_ok());
    let of = |topics| DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics };
    let whole = |count| DescribeShareGroupOffsetsRequest { groups: vec![of(None); count] };
    check(
        &attacked,
        1,
        whole,
        |response| response.groups.iter().map(|group| group.topics.len()).sum(),
        20_000,
    );
    let named = |count| {
        let topics = vec![DescribeShareGroupOffsetsRequestTopic {
            topic_name: topic.clone().into(),
            partitions: vec![0; count],
        }];
        DescribeShareGroupOffsetsRequest { groups: vec![of(Some(topics))] }
    };
    check(&attacked, 1, named, |response| response.groups[0].topics[0].partitions.len(), 50_000);
    attacked.survived(16 * MIB);
}

/// A share session's partition gets one response, however often it is named. Here its record is acknowledged each time.
#[test]
fn share_acknowledgements() {
    let attacked = Attacked::start(&[]);
    let mut member = ShareMember::start(&attacked);
    let partitions = vec![(0, vec![(0, 0, vec![ACCEPT])]); 30_000];
    let before = attacked.server.peak_bytes();
    let request = member.acknowledge(partitions.clone());
    let response = member.raw.call(2, &request);
    let codes: Vec<_> = response.responses[0].partitions.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [ErrorCode::INVALID_RECORD_STATE]);
    let request = member.fetch(partitions);
    let response = member.raw.call(2, &request);
    let codes: Vec<_> =
        response.responses[0].partitions.iter().map(|one| one.acknowledge_error_code).collect();
    assert_eq!(codes, [ErrorCode::INVALID_RECORD_STATE]);
    let grew = attacked.server.peak_bytes().saturating_sub(before);
    assert!(grew < 32 * MIB, "{grew} bytes of memory");
    attacked.survived(16 * MIB);
}
