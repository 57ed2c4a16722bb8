//! Tests of requests that arrive at the same time, or before an earlier write is durable.

use std::sync::Arc;

use klamm_group::{Command, Committer, NewOffset, Request};
use klamm_model::{ShardId, StorageClass, TopicId, TopicName};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, OffsetFetchRequest, Uuid,
    delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    delete_topics::DeleteTopicState,
    offset_fetch::OffsetFetchRequestGroup,
};

use super::{Stores, TOPIC, append, broker, new_topic, outbox::GatedJournal, send_request};
use crate::{Broker, NoAclAuthorizer, groups::coordinators::submit_group_command};

/// Starts a broker that has the topic `secret` with two partitions.
async fn start_broker(mut stores: Stores) -> Arc<Broker> {
    let broker = broker(stores.start().await, Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    broker
}

/// With `acks=1` the response is sent before the sync, while readers see only durable records.
#[tokio::test]
async fn a_record_can_be_deleted_as_soon_as_it_is_acknowledged() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId(1));
    let broker = start_broker(stores).await;
    for (offset, start) in [(1, 1), (2, 2), (-1, 6)] {
        let unsynced = gate.permits.acquire().await.unwrap();
        assert_eq!(append(&broker, 1, None).await, ErrorCode::NONE);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "secret".into(), partitions }];
        let delete = DeleteRecordsRequest { topics, timeout_ms: 1000 };
        // The delete request starts first, and the sync completes afterwards.
        let (response, ()) = tokio::join!(send_request(&broker, 2, &delete), async { drop(unsynced) });
        let response = response.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((response.error_code, response.low_watermark), (ErrorCode::NONE, start));
    }
}

/// As in Kafka, a topic is looked up by its name or id, and then deleted by its id.
#[tokio::test]
async fn second_concurrent_delete_gets_unknown_topic_id() {
    let by_id = DeleteTopicState { name: None, topic_id: Uuid(TOPIC.0) };
    let by_name = DeleteTopicState { name: Some("secret".into()), topic_id: Uuid::ZERO };
    for second in [by_id.clone(), by_name] {
        let broker = start_broker(Stores::default()).await;
        let delete =
            |topic| DeleteTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
        let (first, second) = (delete(by_id.clone()), delete(second));
        let (first, second) =
            tokio::join!(send_request(&broker, 6, &first), send_request(&broker, 6, &second));
        let codes = [first, second].map(|response| response.unwrap().responses[0].error_code);
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_ID]);
    }
}

/// A commit may reach the group shard after its topic was deleted. That offset does not apply to a later topic with the same name.
#[tokio::test]
async fn recreated_topic_does_not_inherit_committed_offsets() {
    let broker = start_broker(Stores::default()).await;
    let offset = |topic_id, partition, offset| NewOffset {
        topic: TopicName::parse("secret").unwrap(),
        topic_id,
        partition,
        offset,
        leader_epoch: -1,
        metadata: "".into(),
    };
    let request = Request::Commit {
        group: "g".into(),
        committer: Committer::Simple,
        retention_ms: None,
        transaction: None,
        offsets: vec![offset(TopicId([9; 16]), 0, 500), offset(TOPIC, 1, 7)],
    };
    let groups = broker.local_shards.groups().values().next().unwrap().clone();
    submit_group_command(&groups.shard, Command { epoch: None, request }).await.unwrap();
    let group = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let all = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    for version in [8, 10] {
        let response = send_request(&broker, version, &all).await.unwrap();
        let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        let offsets: Vec<_> =
            partitions.map(|response| (response.partition_index, response.committed_offset)).collect();
        assert_eq!(offsets, [(1, 7)], "v{version}");
    }
}
