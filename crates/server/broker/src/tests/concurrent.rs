//! Requests that arrive at the same moment, or before an earlier response is durable.

use std::sync::Arc;

use klamm_group::{Command, Committer, NewOffset, Request};
use klamm_model::{ShardId, StorageClass, TopicId, TopicName};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, OffsetFetchRequest, Uuid,
    delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    delete_topics::DeleteTopicState,
    offset_fetch::OffsetFetchRequestGroup,
};

use super::{Stores, TOPIC, append, ask, broker, new_topic, outbox::Gated};
use crate::{AllowClients, Broker, groups::coordinators::ask_groups};

/// With the topic `secret` of two partitions.
async fn started(mut stores: Stores) -> Arc<Broker> {
    let broker = broker(stores.start().await, Arc::new(AllowClients)).await;
    broker.change(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    broker
}

/// `acks=1` is answered before the sync, and readers see what is durable.
#[tokio::test]
async fn a_record_can_be_deleted_as_soon_as_it_is_acknowledged() {
    let mut stores = Stores::default();
    let gate = Gated::of(&mut stores, ShardId(1));
    let broker = started(stores).await;
    for (offset, start) in [(1, 1), (2, 2), (-1, 6)] {
        let unsynced = gate.permits.acquire().await.unwrap();
        assert_eq!(append(&broker, 1, None).await, ErrorCode::NONE);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "secret".into(), partitions }];
        let delete = DeleteRecordsRequest { topics, timeout_ms: 1000 };
        // It is asked for first, and the sync ends after that.
        let (told, ()) = tokio::join!(ask(&broker, 2, &delete), async { drop(unsynced) });
        let told = told.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((told.error_code, told.low_watermark), (ErrorCode::NONE, start));
    }
}

/// As in Kafka: a topic is looked up by its name or id, and then deleted by its id.
#[tokio::test]
async fn who_deletes_a_topic_second_is_told_that_its_id_is_unknown() {
    let by_id = DeleteTopicState { name: None, topic_id: Uuid(TOPIC.0) };
    let by_name = DeleteTopicState { name: Some("secret".into()), topic_id: Uuid::ZERO };
    for second in [by_id.clone(), by_name] {
        let broker = started(Stores::default()).await;
        let delete =
            |topic| DeleteTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
        let (first, second) = (delete(by_id.clone()), delete(second));
        let (first, second) = tokio::join!(ask(&broker, 6, &first), ask(&broker, 6, &second));
        let codes = [first, second].map(|told| told.unwrap().responses[0].error_code);
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_ID]);
    }
}

/// A commit may reach the groups' shard after the topic was deleted. The offset says nothing of a later topic of the name.
#[tokio::test]
async fn offsets_of_a_deleted_topic_are_not_those_of_its_successor() {
    let broker = started(Stores::default()).await;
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
    ask_groups(&groups.shard, Command { epoch: None, request }).await.unwrap();
    let group = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let all = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    for version in [8, 10] {
        let told = ask(&broker, version, &all).await.unwrap();
        let partitions = told.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        let offsets: Vec<_> = partitions.map(|told| (told.partition_index, told.committed_offset)).collect();
        assert_eq!(offsets, [(1, 7)], "v{version}");
    }
}
