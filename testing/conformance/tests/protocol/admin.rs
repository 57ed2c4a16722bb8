//! Admin requests: more partitions, the cluster, producers, topics in pages, sizes, ends of epochs. [`exercise`]
//! has the rows of these APIs for `versions`.

use klamm_conformance::{Broker, Raw, batch, batch_of, unique};
use klamm_protocol::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use klamm_protocol::create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic};
use klamm_protocol::describe_client_quotas::ComponentData;
use klamm_protocol::describe_log_dirs::DescribableLogDirTopic;
use klamm_protocol::describe_producers::TopicRequest as ProducersOf;
use klamm_protocol::describe_quorum::{RequestPartitionData, RequestTopicData};
use klamm_protocol::describe_topic_partitions::{RequestCursor, TopicRequest};
use klamm_protocol::elect_leaders::TopicPartitions as ElectionOf;
use klamm_protocol::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use klamm_protocol::{
    AlterPartitionReassignmentsRequest, ApiKey, CreatePartitionsRequest, DescribeClientQuotasRequest,
    DescribeClusterRequest, DescribeLogDirsRequest, DescribeProducersRequest, DescribeQuorumRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ErrorCode, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, OffsetForLeaderEpochRequest, UnregisterBrokerRequest,
};
use klamm_testing::wait_until;

use crate::{configs, delete_records, log_dirs, pair};

/// Sends a request that every version supports, and checks the response. Returns false for an API that has no row here.
pub(crate) fn exercise(raw: &mut Raw, topic: &str, api: ApiKey, version: i16, what: &str) -> bool {
    match api {
        ApiKey::DeleteRecords => delete_records::every_version(raw, version, what),
        ApiKey::OffsetForLeaderEpoch => ends(raw, topic, version, what),
        ApiKey::DescribeConfigs => configs::describe_every_version(raw, topic, version, what),
        ApiKey::AlterConfigs => configs::alter_every_version(raw, version, what),
        ApiKey::IncrementalAlterConfigs => configs::change_every_version(raw, version, what),
        ApiKey::AlterReplicaLogDirs => log_dirs::every_version(raw, topic, version, what),
        ApiKey::DescribeLogDirs => sizes(raw, topic, version, what),
        ApiKey::DescribeQuorum => quorum(raw, version, what),
        ApiKey::CreatePartitions => grows(raw, version, what),
        ApiKey::AlterPartitionReassignments => reassigns(raw, topic, version, what),
        ApiKey::ListPartitionReassignments => {
            let response = raw.call(version, &ListPartitionReassignmentsRequest::default());
            assert_eq!((response.error_code, response.topics.len()), (ErrorCode::NONE, 0), "{what}");
        }
        ApiKey::ElectLeaders => elects(raw, topic, version, what),
        ApiKey::UnregisterBroker => {
            let response = raw.call(version, &UnregisterBrokerRequest { broker_id: 77 });
            assert_eq!(response.error_code, ErrorCode::BROKER_ID_NOT_REGISTERED, "{what}");
            let live = raw.call(version, &UnregisterBrokerRequest { broker_id: 1 });
            assert_eq!(live.error_code, ErrorCode::INVALID_REQUEST, "{what}");
        }
        ApiKey::DescribeClientQuotas => {
            let response = raw.call(version, &DescribeClientQuotasRequest::default());
            assert_eq!((response.error_code, response.entries), (ErrorCode::NONE, Some(vec![])), "{what}");
        }
        ApiKey::DescribeCluster => cluster(raw, version, what),
        ApiKey::DescribeProducers => producers(raw, topic, version, what),
        ApiKey::ListConfigResources => resources(raw, topic, version, what),
        ApiKey::DescribeTopicPartitions => {
            let (topics, next) = page(raw, &[topic, "not-there"], 100, None);
            assert_eq!((topics.len(), next), (2, None), "{what}: {topics:?}");
        }
        _ => return false,
    }
    true
}

fn ends(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let (end, epoch) = (raw.end(topic, 0), raw.topic(topic).partitions[0].leader_epoch);
    let found = end_of_epoch(raw, version, topic, epoch, -1);
    assert_eq!(
        (found.error_code, found.leader_epoch, found.end_offset),
        (ErrorCode::NONE, epoch, end),
        "{what}"
    );
    let unknown = end_of_epoch(raw, version, "not-there", 0, -1);
    assert_eq!(unknown.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{what}");
}

fn sizes(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let base = raw.append(topic, 0, batch(&["sized"]));
    let response = raw.call(version, &DescribeLogDirsRequest { topics: None });
    assert!(base >= 0 && response.error_code.is_ok() && response.results.len() == 1, "{what}: {response:?}");
    let folder = &response.results[0];
    let of = folder.topics.iter().find(|t| t.name == topic).expect("the topic");
    assert!(folder.error_code.is_ok() && of.partitions[0].partition_size > 0, "{what}: {of:?}");
    let known = folder.total_bytes > 0 && folder.total_bytes >= folder.usable_bytes;
    assert_eq!(known, version >= 4, "{what}: {folder:?}");
    assert!(!folder.is_cordoned, "{what}");
}

fn quorum(raw: &mut Raw, version: i16, what: &str) {
    let quorum = |raw: &mut Raw, name: &'static str| {
        let partitions = vec![RequestPartitionData { partition_index: 0 }];
        let topics = vec![RequestTopicData { topic_name: name.into(), partitions }];
        raw.call(version, &DescribeQuorumRequest { topics })
    };
    let response = quorum(raw, "__cluster_metadata");
    let reported = &response.topics[0].partitions[0];
    let voter = &reported.current_voters[0];
    assert_eq!((response.error_code, reported.error_code), (ErrorCode::NONE, ErrorCode::NONE), "{what}");
    assert_eq!((reported.leader_id, reported.current_voters.len()), (voter.replica_id, 1), "{what}");
    assert!(
        reported.high_watermark > 0 && voter.log_end_offset >= reported.high_watermark,
        "{what}: {reported:?}"
    );
    assert_eq!(voter.last_fetch_timestamp > 0, version >= 1, "{what}");
    assert_eq!(response.nodes.len(), usize::from(version >= 2), "{what}");
    raw.create(&unique("goes-on"), 1, &[]);
    let later = quorum(raw, "__cluster_metadata").topics[0].partitions[0].high_watermark;
    assert!(later > reported.high_watermark, "{what}: the metadata grew");
    let other = &quorum(raw, "not-there").topics[0].partitions[0];
    assert_eq!(other.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{what}");
}

fn grows(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("grows");
    raw.create(&name, 1, &[]);
    assert_eq!(grow(raw, version, to(&name, 3), true).0, ErrorCode::NONE, "{what}");
    assert_eq!(raw.topic(&name).partitions.len(), 1, "{what}: only validated");
    assert_eq!(grow(raw, version, to(&name, 3), false).0, ErrorCode::NONE, "{what}");
    let (code, why) = grow(raw, version, to(&name, 1), false);
    assert_eq!((code, why.is_some()), (ErrorCode::INVALID_PARTITIONS, true), "{what}");
}

/// One broker leads everything already.
fn reassigns(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let to = |replicas: Option<&[i32]>| {
        let partition = ReassignablePartition { partition_index: 0, replicas: replicas.map(<[i32]>::to_vec) };
        let topics = vec![ReassignableTopic { name: topic.into(), partitions: vec![partition] }];
        AlterPartitionReassignmentsRequest { topics, ..Default::default() }
    };
    let cases = [
        (Some(&[1][..]), ErrorCode::NONE),
        (Some(&[77]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
        (None, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
    ];
    for (replicas, expected) in cases {
        let response = raw.call(version, &to(replicas));
        assert_eq!(response.responses[0].partitions[0].error_code, expected, "{what}: {replicas:?}");
    }
}

fn elects(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let partitions = |topic: &str| ElectionOf { topic: topic.to_owned().into(), partitions: vec![0, 99] };
    let requested = vec![partitions(topic), partitions("not-there")];
    let request = ElectLeadersRequest { topic_partitions: Some(requested), ..Default::default() };
    let response = raw.call(version, &request);
    let codes: Vec<ErrorCode> = response
        .replica_election_results
        .iter()
        .flat_map(|topic| topic.partition_result.iter().map(|one| one.error_code))
        .collect();
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(codes, [ErrorCode::ELECTION_NOT_NEEDED, unknown, unknown, unknown], "{what}");
    let all = raw.call(version, &ElectLeadersRequest { topic_partitions: None, ..Default::default() });
    let nothing = all.replica_election_results.iter().all(|topic| topic.partition_result.is_empty());
    assert!(all.error_code.is_ok() && nothing, "{what}: {all:?}");
}

fn cluster(raw: &mut Raw, version: i16, what: &str) {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type: 1,
        ..Default::default()
    };
    let response = raw.call(version, &request);
    assert_eq!((response.error_code, response.brokers.len()), (ErrorCode::NONE, 1), "{what}");
    assert_eq!(response.controller_id, response.brokers[0].broker_id, "{what}");
    assert!(response.cluster_authorized_operations > 0 && !response.cluster_id.is_empty(), "{what}");
}

fn producers(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let of = |name: &str| ProducersOf { name: name.to_owned().into(), partition_indexes: vec![0] };
    let topics = vec![of(topic), of("not-there")];
    let response = raw.call(version, &DescribeProducersRequest { topics });
    let code = |i: usize| response.topics[i].partitions[0].error_code;
    assert_eq!((code(0), code(1)), (ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), "{what}");
}

fn resources(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let response = raw.call(version, &ListConfigResourcesRequest::default());
    let found = response.config_resources.iter().any(|r| (r.resource_type, &*r.resource_name) == (2, topic));
    assert_eq!((response.error_code, found), (ErrorCode::NONE, version >= 1), "{what}: {response:?}");
    if version >= 1 {
        let odd = raw.call(version, &ListConfigResourcesRequest { resource_types: vec![99] });
        assert_eq!(odd.error_code, ErrorCode::UNSUPPORTED_VERSION, "{what}");
    }
}

fn to(name: &str, count: i32) -> CreatePartitionsTopic<'static> {
    CreatePartitionsTopic { name: name.to_owned().into(), count, assignments: None }
}

fn grow(
    raw: &mut Raw,
    version: i16,
    topic: CreatePartitionsTopic<'_>,
    validate_only: bool,
) -> (ErrorCode, Option<String>) {
    let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only };
    let result = raw.call(version, &request).results.remove(0);
    (result.error_code, result.error_message.map(Into::into))
}

fn end_of_epoch(raw: &mut Raw, version: i16, topic: &str, leader_epoch: i32, current: i32) -> EpochEndOffset {
    let partitions =
        vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch: current, leader_epoch }];
    let topics = vec![OffsetForLeaderTopic { topic: topic.to_owned().into(), partitions }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
    raw.call(version, &request).topics.remove(0).partitions.remove(0)
}

/// Name, code and partitions of each topic, and where the next page begins.
type Page = (Vec<(String, ErrorCode, Vec<i32>)>, Option<(String, i32)>);

fn page(raw: &mut Raw, names: &[&str], limit: i32, from: Option<(&str, i32)>) -> Page {
    let request = DescribeTopicPartitionsRequest {
        topics: names.iter().map(|&name| TopicRequest { name: name.into() }).collect(),
        response_partition_limit: limit,
        cursor: from
            .map(|(name, partition_index)| RequestCursor { topic_name: name.into(), partition_index }),
    };
    let response = raw.call(0, &request);
    let topic =
        |topic: klamm_protocol::describe_topic_partitions::DescribeTopicPartitionsResponseTopic<'_>| {
            let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
            (topic.name.unwrap_or_default().into_owned(), topic.error_code, partitions)
        };
    let next = response.next_cursor.map(|cursor| (cursor.topic_name.into_owned(), cursor.partition_index));
    (response.topics.into_iter().map(topic).collect(), next)
}

#[test]
fn a_topic_grows() {
    let (_broker, mut raw) = pair();
    let name = unique("grows");
    let id = raw.create(&name, 2, &[]).partitions[0].leader_id;
    raw.append(&name, 1, batch(&["kept"]));
    let refused = |raw: &mut Raw, topic| grow(raw, 3, topic, false).0;
    assert_eq!(refused(&mut raw, to("not-there", 3)), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    for count in [2, 1, 0, -1] {
        assert_eq!(refused(&mut raw, to(&name, count)), ErrorCode::INVALID_PARTITIONS, "{count}");
    }
    let assigned = |brokers: &[i32]| {
        let of = |id: &i32| CreatePartitionsAssignment { broker_ids: vec![*id] };
        let assignments = Some(brokers.iter().map(of).collect());
        CreatePartitionsTopic { assignments, ..to(&name, 4) }
    };
    assert_eq!(refused(&mut raw, assigned(&[id])), ErrorCode::INVALID_REPLICA_ASSIGNMENT, "too few");
    assert_eq!(
        refused(&mut raw, assigned(&[id, 99])),
        ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        "no such broker"
    );
    assert_eq!(refused(&mut raw, assigned(&[id, id])), ErrorCode::NONE);
    let twice = CreatePartitionsRequest {
        topics: vec![to(&name, 5), to(&name, 6)],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert!(raw.call(3, &twice).results.iter().all(|r| r.error_code == ErrorCode::INVALID_REQUEST));
    wait_until("the new partition exists", || raw.topic(&name).partitions.len() == 4);
    wait_until("the new partition exists", || raw.produce(&name, 3, batch(&["new"])).error_code.is_ok());
    assert_eq!((raw.end(&name, 1), raw.end(&name, 2)), (1, 0));
}

#[test]
fn ends_of_epochs() {
    let (broker, mut raw) = pair();
    let name = unique("epochs");
    let first = raw.create(&name, 1, &[]).partitions[0].leader_epoch;
    let ends = |raw: &mut Raw, wanted, current| {
        let found = end_of_epoch(raw, 4, &name, wanted, current);
        (found.error_code, found.leader_epoch, found.end_offset)
    };
    assert_eq!(ends(&mut raw, first, -1), (ErrorCode::NONE, first, 0), "of an empty partition");
    raw.append(&name, 0, batch(&["a", "b"]));
    assert_eq!(ends(&mut raw, first, first), (ErrorCode::NONE, first, 2));
    assert_eq!(ends(&mut raw, first + 1, -1), (ErrorCode::NONE, -1, -1), "not yet");
    assert_eq!(ends(&mut raw, -1, -1), (ErrorCode::NONE, -1, -1));
    assert_eq!(ends(&mut raw, first, first + 1).0, ErrorCode::UNKNOWN_LEADER_EPOCH);
    if first > 0 {
        assert_eq!(ends(&mut raw, first, first - 1).0, ErrorCode::FENCED_LEADER_EPOCH);
    }
    drop(broker);
}

#[test]
fn active_producers_are_described() {
    let (_broker, mut raw) = pair();
    let name = unique("producers");
    raw.create(&name, 1, &[]);
    let (id, epoch) = raw.producer();
    raw.append(&name, 0, batch_of(Some((id, epoch, 0)), &["a", "b", "c"]));
    let topics = vec![ProducersOf { name: name.as_str().into(), partition_indexes: vec![0, 9] }];
    let response = raw.call(0, &DescribeProducersRequest { topics });
    let partitions = &response.topics[0].partitions;
    let producer = &partitions[0].active_producers[0];
    assert_eq!((producer.producer_id, producer.producer_epoch), (id, i32::from(epoch)));
    assert_eq!((producer.last_sequence, producer.current_txn_start_offset), (2, -1));
    assert!(producer.last_timestamp > 0, "{producer:?}");
    assert_eq!(partitions[1].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn topic_descriptions_are_paginated() {
    let (_broker, mut raw) = pair();
    let (a, b) = (unique("pages-a"), unique("pages-b"));
    raw.create(&a, 3, &[]);
    raw.create(&b, 2, &[]);
    let of = |name: &str, partitions: &[i32]| (name.to_owned(), ErrorCode::NONE, partitions.to_vec());
    let (topics, next) = page(&mut raw, &[&b, &a], 2, None);
    assert_eq!((topics, next), (vec![of(&a, &[0, 1])], Some((a.clone(), 2))), "sorted, and cut");
    let (topics, next) = page(&mut raw, &[&a, &b], 2, Some((&a, 2)));
    assert_eq!((topics, next), (vec![of(&a, &[2]), of(&b, &[0])], Some((b.clone(), 1))));
    let (topics, next) = page(&mut raw, &[&a, &b], 2, Some((&b, 1)));
    assert_eq!((topics, next), (vec![of(&b, &[1])], None));
    let (all, _) = page(&mut raw, &[], 2000, None);
    assert!(all.contains(&of(&a, &[0, 1, 2])) && all.contains(&of(&b, &[0, 1])), "{all:?}");
    let (odd, _) = page(&mut raw, &["not-there"], 10, None);
    assert_eq!(odd[0].1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    for cursor in [(&*a, -1), ("not-asked-for", 0)] {
        let (odd, _) = page(&mut raw, &[&a], 10, Some(cursor));
        assert_eq!(odd[0].1, ErrorCode::INVALID_REQUEST, "{cursor:?}");
    }
}

#[test]
fn filters_of_quotas_are_checked() {
    let (_broker, mut raw) = pair();
    let mut code = |entity_type: &'static str, match_type, name: Option<&'static str>| {
        let component =
            ComponentData { entity_type: entity_type.into(), match_type, r#match: name.map(Into::into) };
        let request = DescribeClientQuotasRequest { components: vec![component], strict: false };
        raw.call(1, &request).error_code
    };
    assert_eq!(code("user", 2, None), ErrorCode::NONE);
    assert_eq!(code("user", 0, Some("somebody")), ErrorCode::NONE);
    assert_eq!(code("user", 0, None), ErrorCode::INVALID_REQUEST);
    assert_eq!(code("user", 9, None), ErrorCode::INVALID_REQUEST);
    assert_eq!(code("", 2, None), ErrorCode::INVALID_REQUEST);
    assert_eq!(code("tenant", 2, None), ErrorCode::UNSUPPORTED_VERSION);
}

#[test]
fn sizes_of_partitions() {
    let (broker, mut raw) = pair();
    let (name, other) = (unique("sized"), unique("sized"));
    raw.create(&name, 2, &[]);
    raw.create(&other, 1, &[]);
    let bytes = batch(&["x".repeat(1000)]);
    raw.append(&name, 1, bytes.clone());
    let topic = |name: &str, partitions| DescribableLogDirTopic { topic: name.to_owned().into(), partitions };
    let mut sizes = |topics| {
        let response = raw.call(4, &DescribeLogDirsRequest { topics: Some(topics) });
        assert_eq!(response.results.len(), 1, "{response:?}");
        let partitions = |t: &klamm_protocol::describe_log_dirs::DescribeLogDirsTopic<'_>| {
            t.partitions.iter().map(|p| (p.partition_index, p.partition_size)).collect::<Vec<_>>()
        };
        let mut all: Vec<_> = response.results[0].topics.iter().flat_map(partitions).collect();
        all.sort_unstable();
        all
    };
    let size = i64::try_from(bytes.len()).expect("small");
    assert_eq!(sizes(vec![topic(&name, vec![0, 1, 7])]), [(0, 0), (1, size)]);
    assert_eq!(sizes(vec![topic(&name, vec![1])]), [(1, size)]);
    assert_eq!(sizes(vec![topic("not-there", vec![0])]), []);
    drop(broker);
}

#[test]
fn the_cluster() {
    let (broker, mut raw) = pair();
    let controllers = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    assert_eq!(raw.call(2, &controllers).error_code, ErrorCode::MISMATCHED_ENDPOINT_TYPE);
    let neither = DescribeClusterRequest { endpoint_type: 3, ..Default::default() };
    assert_eq!(raw.call(2, &neither).error_code, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE);
    let plain = DescribeClusterRequest { endpoint_type: 1, ..Default::default() };
    let response = raw.call(2, &plain);
    assert_eq!(response.cluster_authorized_operations, i32::MIN);
    let node = &response.brokers[0];
    assert!(!node.is_fenced, "{node:?}");
    assert!(matches!(broker, Broker::External(_)) || broker.addr().ends_with(&format!(":{}", node.port)));
}
