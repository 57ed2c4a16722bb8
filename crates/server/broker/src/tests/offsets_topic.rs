//! Tests of the derived `__consumer_offsets` topic and of the reserved topic names.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::NewTopic;
use klamm_group::{Command, Committer, NewOffset, Request, Transaction};
use klamm_model::{StorageClass, TopicName};
use klamm_protocol::{
    CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, FetchRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, Uuid,
    create_topics::CreatableTopic,
    fetch::{FetchPartition, FetchTopic, PartitionData},
    metadata::{MetadataRequestTopic, MetadataResponseTopic},
    offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use klamm_records::{RecordIter, single};
use klamm_shard::Ack;
use tokio::time::{sleep, timeout};

use super::{Stores, TOPIC, append, broker, new_topic, send_request, two_records};
use crate::{
    Broker, GroupOrTransaction, NoAclAuthorizer,
    offsets_topic::{ID, NAME},
};

async fn start(stores: &mut Stores) -> Arc<Broker> {
    broker(stores.start().await, Arc::new(NoAclAuthorizer)).await
}

fn commit(partition: i32, offset: i64, transaction: Option<Transaction>) -> Request {
    let topic = TopicName::parse("secret").unwrap();
    let offset =
        NewOffset { topic, topic_id: TOPIC, partition, offset, leader_epoch: -1, metadata: "".into() };
    let (group, committer) = ("g".into(), Committer::Producer);
    Request::Commit { group, committer, retention_ms: None, transaction, offsets: vec![offset] }
}

/// Writes the records of all requests as one journal entry.
async fn write(broker: &Broker, requests: Vec<Request>) {
    let commands = requests
        .into_iter()
        .map(|request| GroupOrTransaction::Group(Command { epoch: None, request }))
        .collect();
    broker.coordinators.coordinator_shard("g").unwrap().shard.submit(commands, Ack::Durable).await.unwrap();
}

/// Returns a request that fetches partition 0 of each topic from the given offset.
fn fetch_request(topics: &[(&'static str, i64)], max_wait_ms: i32) -> FetchRequest<'static> {
    let topic = |&(name, fetch_offset): &(&'static str, i64)| FetchTopic {
        topic: name.into(),
        topic_id: Uuid::ZERO,
        partitions: vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }],
    };
    let topics = topics.iter().map(topic).collect();
    FetchRequest { max_wait_ms, min_bytes: 1, max_bytes: 1 << 20, topics, ..Default::default() }
}

/// Formats fetched records: a commit as `PARTITION=OFFSET`, its tombstone as `-PARTITION`, and a group's tombstone as `-GROUP`.
fn format_records(data: &PartitionData<'_>) -> String {
    let bytes = Bytes::from(data.records.as_ref().unwrap().pieces().collect::<Vec<_>>().concat());
    let Ok(batch) = single(&bytes) else { return String::new() };
    let (payload, mut words) = (batch.payload(), Vec::new());
    for record in RecordIter::new(&payload, batch.header().record_count) {
        let record = record.unwrap();
        let key = record.key.unwrap();
        let partition = key[key.len() - 1];
        words.push(match (key[1], record.value) {
            (1, Some(value)) => format!("{partition}={}", value[9]),
            (1, None) => format!("-{partition}"),
            _ => format!("-{}", String::from_utf8_lossy(&key[4..])),
        });
    }
    words.join(" ")
}

/// Fetches `__consumer_offsets` from `offset`. Returns the formatted records and the high watermark.
async fn read(broker: &Arc<Broker>, offset: i64) -> (String, i64) {
    let response = send_request(broker, 12, &fetch_request(&[(NAME, offset)], 0)).await.unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, ErrorCode::NONE);
    (format_records(data), data.high_watermark)
}

/// Requests a topic's metadata, with automatic topic creation allowed.
async fn describe(broker: &Arc<Broker>, name: &'static str) -> MetadataResponseTopic<'static> {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
    send_request(broker, 12, &MetadataRequest { topics, ..Default::default() })
        .await
        .unwrap()
        .topics
        .remove(0)
}

async fn delete(broker: &Arc<Broker>) -> ErrorCode {
    let request =
        DeleteTopicsRequest { topic_names: vec![NAME.into()], timeout_ms: 1000, ..Default::default() };
    send_request(broker, 5, &request).await.unwrap().responses[0].error_code
}

#[tokio::test]
async fn a_reader_gets_the_latest_commits_and_then_each_change() {
    let broker = start(&mut Stores::default()).await;
    write(&broker, vec![commit(0, 1, None), commit(0, 2, None), commit(1, 3, None)]).await;
    let (records, end) = read(&broker, 0).await;
    assert_eq!(records, "0=2 1=3");
    let deletion = Request::DeleteGroup { group: "g".into() };
    write(&broker, vec![commit(0, 4, None), commit(0, 5, None), deletion]).await;
    assert_eq!(read(&broker, end).await, ("0=4 0=5 -0 -1 -g".to_owned(), end + 5));
    let beyond = send_request(&broker, 12, &fetch_request(&[(NAME, end + 6)], 0)).await.unwrap();
    assert_eq!(beyond.responses[0].partitions[0].error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[tokio::test]
async fn commits_of_transactions_appear_once_committed() {
    let broker = start(&mut Stores::default()).await;
    let (records, end) = read(&broker, 0).await;
    assert_eq!(records, "-__placeholder");
    for (number, commits, expected) in [(1, false, ""), (2, true, "0=7")] {
        let transaction = Transaction { producer: 1, number };
        write(&broker, vec![commit(0, 7, Some(transaction))]).await;
        assert_eq!(read(&broker, end).await.0, "");
        write(&broker, vec![Request::EndTransaction { group: "g".into(), transaction, commit: commits }])
            .await;
        assert_eq!(read(&broker, end).await.0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_grow_across_idle_times_and_restarts() {
    let mut stores = Stores::default();
    let broker = start(&mut stores).await;
    write(&broker, vec![commit(0, 1, None)]).await;
    let (_, end) = read(&broker, 0).await;
    let epoch = describe(&broker, NAME).await.partitions[0].leader_epoch;

    sleep(Duration::from_secs(301)).await;
    write(&broker, vec![commit(0, 2, None), commit(0, 3, None)]).await;
    assert_eq!(read(&broker, end).await, ("0=3".to_owned(), end + 1), "the log was dropped");

    broker.coordinators.coordinator_shard("g").unwrap().shard.stop().await;
    broker.local_shards.cluster().unwrap().stop().await;
    let broker = start(&mut stores).await;
    let (records, later_end) = read(&broker, end + 1).await;
    assert_eq!(records, "0=3");
    let partitions =
        vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch: epoch }];
    let topics = vec![OffsetForLeaderTopic { topic: NAME.into(), partitions }];
    let response = send_request(&broker, 4, &OffsetForLeaderEpochRequest { topics, ..Default::default() })
        .await
        .unwrap();
    let epoch_end = response.topics[0].partitions[0].end_offset;
    assert!(end < epoch_end && epoch_end < later_end, "nothing was truncated");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_fetch_wakes_for_commits_and_for_stored_records() {
    let broker = start(&mut Stores::default()).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    let (_, end) = read(&broker, 0).await;
    let (soon, limit) = (Duration::from_secs(1), Duration::from_secs(10));

    let request = fetch_request(&[("secret", 0), (NAME, end)], 60_000);
    let commits = async {
        sleep(soon).await;
        write(&broker, vec![commit(0, 1, None)]).await;
    };
    let (response, ()) = tokio::join!(timeout(limit, send_request(&broker, 12, &request)), commits);
    assert_eq!(format_records(&response.unwrap().unwrap().responses[1].partitions[0]), "0=1");

    let request = fetch_request(&[(NAME, end + 1), ("secret", 0)], 60_000);
    let produces = async {
        sleep(soon).await;
        append(&broker, -1, None).await
    };
    let (response, _) = tokio::join!(timeout(limit, send_request(&broker, 12, &request)), produces);
    assert_eq!(response.unwrap().unwrap().responses[1].partitions[0].high_watermark, 2);
}

#[tokio::test]
async fn a_session_fetches_by_id() {
    let broker = start(&mut Stores::default()).await;
    let mut request =
        FetchRequest { session_epoch: 0, ..fetch_request(&[("", read(&broker, 0).await.1)], 0) };
    request.topics[0].topic_id = Uuid(ID.0);
    let session_id = send_request(&broker, 16, &request).await.unwrap().session_id;
    let next = |session_epoch| FetchRequest { session_id, session_epoch, ..fetch_request(&[], 0) };
    assert!(send_request(&broker, 16, &next(1)).await.unwrap().responses.is_empty());
    write(&broker, vec![commit(0, 1, None)]).await;
    assert_eq!(
        format_records(&send_request(&broker, 16, &next(2)).await.unwrap().responses[0].partitions[0]),
        "0=1"
    );
}

#[tokio::test]
async fn internal_names_are_neither_created_nor_changed() {
    let broker = start(&mut Stores::default()).await;
    for name in [NAME, "__transaction_state", "__share_group_state", "__cluster_metadata"] {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, validate_only: false };
        let created = send_request(&broker, 7, &request).await.unwrap().topics[0].error_code;
        let expected = match name {
            NAME => (ErrorCode::TOPIC_ALREADY_EXISTS, ErrorCode::NONE),
            _ => (ErrorCode::INVALID_REQUEST, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        assert_eq!((created, describe(&broker, name).await.error_code), expected, "{name}");
    }
    assert_eq!(broker.metadata.topic_count(), 0);
    let mut produce = two_records(-1, None);
    produce.topic_data[0].name = NAME.into();
    let produced =
        send_request(&broker, 9, &produce).await.unwrap().responses[0].partition_responses[0].error_code;
    assert_eq!(produced, ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(delete(&broker).await, ErrorCode::INVALID_REQUEST);
}

#[tokio::test]
async fn a_stored_topic_hides_the_derived_one_until_it_is_deleted() {
    let broker = start(&mut Stores::default()).await;
    let (name, configs) = (TopicName::parse(NAME).unwrap(), Default::default());
    let stored = NewTopic { name, id: TOPIC, partitions: 2, class: StorageClass::Disk, configs };
    broker.controller.create_topic(stored).await.unwrap();
    let topic = describe(&broker, NAME).await;
    assert_eq!((topic.is_internal, topic.partitions.len()), (false, 2));
    assert_eq!(read(&broker, 0).await, (String::new(), 0));
    assert_eq!(delete(&broker).await, ErrorCode::NONE);
    let topic = describe(&broker, NAME).await;
    assert_eq!((topic.is_internal, topic.partitions.len(), topic.partitions[0].leader_id), (true, 1, 1));
}
