//! Tests of requests that name a resource twice, spell it in two ways, or name one that does not exist.

use std::sync::Arc;

use klamm_model::StorageClass;
use klamm_protocol::{
    DescribeConfigsRequest, DescribeProducersRequest, ErrorCode, FetchRequest, ListOffsetsRequest,
    OffsetCommitRequest, OffsetFetchRequest, describe_configs::DescribeConfigsResource, describe_producers,
    fetch, list_offsets, offset_commit, offset_fetch,
};

use super::{Stores, TOPIC, broker, new_topic, send_request};
use crate::{Broker, NoAclAuthorizer, config::entries};

/// Starts a broker that has the topic `secret` with two partitions.
async fn start_broker() -> Arc<Broker> {
    let broker = broker(Stores::default().start().await, Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    broker
}

fn describe_producers(indexes: impl Iterator<Item = i32>) -> DescribeProducersRequest<'static> {
    let partition_indexes = indexes.collect();
    let topic = describe_producers::TopicRequest { name: "secret".into(), partition_indexes };
    DescribeProducersRequest { topics: vec![topic] }
}

fn fetch_offsets(indexes: impl Iterator<Item = i32>) -> OffsetFetchRequest<'static> {
    let partition_indexes = indexes.collect();
    let topic = offset_fetch::OffsetFetchRequestTopic { name: "secret".into(), partition_indexes };
    OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() }
}

fn fetch(indexes: impl Iterator<Item = i32>) -> FetchRequest<'static> {
    let partitions = indexes.map(|partition| fetch::FetchPartition { partition, ..Default::default() });
    let topic =
        fetch::FetchTopic { topic: "secret".into(), partitions: partitions.collect(), ..Default::default() };
    FetchRequest { replica_id: -1, session_epoch: -1, topics: vec![topic], ..Default::default() }
}

/// The response for an unknown partition is far larger than its entry in the request, so their number is limited.
#[tokio::test]
async fn too_many_unknown_partitions_close_the_connection() {
    let broker = start_broker().await;
    // The two existing partitions do not count toward the limit.
    assert!(send_request(&broker, 12, &fetch(0..10_002)).await.is_some());
    assert!(send_request(&broker, 12, &fetch(0..10_003)).await.is_none());
    assert!(send_request(&broker, 7, &fetch_offsets(0..10_002)).await.is_some());
    assert!(send_request(&broker, 7, &fetch_offsets(0..10_003)).await.is_none());
    assert!(send_request(&broker, 0, &describe_producers(0..10_002)).await.is_some());
    assert!(send_request(&broker, 0, &describe_producers(0..10_003)).await.is_none());
}

/// Each repetition of a partition gets its own result in the response, even if that result has no error message.
#[tokio::test]
async fn errors_without_messages_are_bounded_too() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    // The outbox is not woken, so the topic is in the metadata but not yet in its shard.
    parts.cluster().unwrap().submit_one(new_topic(StorageClass::Disk, 1)).await.unwrap();
    let response = send_request(&broker, 0, &describe_producers([0; 100].into_iter())).await.unwrap();
    assert!(response.topics[0].partitions.iter().all(|p| p.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert!(send_request(&broker, 0, &describe_producers([0; 30_000].into_iter())).await.is_none());
}

#[tokio::test]
async fn different_spellings_of_a_broker_id_count_as_duplicates() {
    let broker = start_broker().await;
    let request = |names: &mut dyn Iterator<Item = String>| {
        let of = |name: String| DescribeConfigsResource {
            resource_type: entries::BROKER,
            resource_name: name.into(),
            configuration_keys: None,
        };
        DescribeConfigsRequest { resources: names.map(of).collect(), ..Default::default() }
    };
    let spelled = |zeros: usize| format!("{}1", "0".repeat(zeros));
    let few = send_request(&broker, 4, &request(&mut (0..3).map(spelled))).await.unwrap();
    assert!(few.results.iter().all(|response| response.error_code.is_ok() && !response.configs.is_empty()));
    assert!(send_request(&broker, 4, &request(&mut (0..500).map(spelled))).await.is_none());
}

#[tokio::test]
async fn duplicate_topic_entries_are_merged() {
    let broker = start_broker().await;
    let topic = |indexes: &[i32]| {
        let at = |&partition_index: &i32| list_offsets::ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: -1,
        };
        list_offsets::ListOffsetsTopic { name: "secret".into(), partitions: indexes.iter().map(at).collect() }
    };
    let topics = vec![topic(&[0]), topic(&[1, 0])];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response = send_request(&broker, 6, &request).await.unwrap();
    let [topic] = &response.topics[..] else { panic!("{response:?}") };
    let codes: Vec<_> = topic.partitions.iter().map(|p| (p.partition_index, p.error_code)).collect();
    assert_eq!(codes, [(0, ErrorCode::INVALID_REQUEST), (1, ErrorCode::NONE)]);
}

#[tokio::test]
async fn last_offset_wins_for_a_duplicate_partition() {
    let broker = start_broker().await;
    let of = |partition_index, committed_offset, bytes: usize| offset_commit::OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_metadata: Some("m".repeat(bytes).into()),
        ..Default::default()
    };
    let topic = |partitions| offset_commit::OffsetCommitRequestTopic {
        name: "secret".into(),
        partitions,
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic(vec![of(0, 5, 0), of(1, 6, 10_000)]), topic(vec![of(1, 7, 0), of(0, 8, 10_000)])],
        ..Default::default()
    };
    let response = send_request(&broker, 8, &commit).await.unwrap();
    let codes: Vec<_> =
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code).collect();
    let too_large = ErrorCode::OFFSET_METADATA_TOO_LARGE;
    assert_eq!(codes, [too_large, ErrorCode::NONE, ErrorCode::NONE, too_large]);
    let committed = send_request(&broker, 7, &fetch_offsets(0..2)).await.unwrap();
    let committed: Vec<_> = committed.topics[0].partitions.iter().map(|p| p.committed_offset).collect();
    assert_eq!(committed, [-1, 7]);
}
