//! Share sessions: what a leader adds to the machine's rules.

use std::{net::SocketAddr, sync::Arc};

use klamm_model::{FormatLevel, StorageClass};
use klamm_protocol::{
    AlterShareGroupOffsetsRequest, ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, Uuid,
    alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    share_fetch::{FetchPartition, FetchTopic},
};

use super::{Stores, TOPIC, ask, broker, call, frame, new_topic, read, two_records};
use crate::{AllowClients, Answer, Broker, Session};

/// The group `g` at the start of two partitions, which have four batches each.
async fn backlog() -> Arc<Broker> {
    let parts = Stores::default().start().await;
    parts
        .cluster()
        .unwrap()
        .ask(klamm_cluster::Command::RaiseFormatLevel(FormatLevel::SHARE_GROUPS))
        .await
        .unwrap();
    let broker = broker(parts, Arc::new(AllowClients)).await;
    broker.change(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    for number in 0..8 {
        let mut request = two_records(-1, None);
        request.topic_data[0].partition_data[0].index = number % 2;
        ask(&broker, 9, &request).await.unwrap();
    }
    let partitions = [0, 1]
        .map(|partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 });
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: "secret".into(),
        partitions: partitions.into(),
    }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    assert_eq!(ask(&broker, 0, &reset).await.unwrap().error_code, ErrorCode::NONE);
    broker
}

fn connect(broker: &Arc<Broker>) -> Session {
    let end = |port| SocketAddr::from(([127, 0, 0, 1], port));
    Session::open(Arc::clone(broker), Arc::default(), end(9092), end(50_000))
}

fn fetch(share_session_epoch: i32, indexes: std::ops::Range<i32>) -> ShareFetchRequest<'static> {
    let partitions =
        indexes.map(|partition_index| FetchPartition { partition_index, ..Default::default() }).collect();
    let topics = vec![FetchTopic { topic_id: Uuid(TOPIC.0), partitions }];
    let (group_id, member_id) = (Some("g".into()), Some("a".into()));
    ShareFetchRequest {
        group_id,
        member_id,
        share_session_epoch,
        max_records: 2,
        topics,
        ..Default::default()
    }
}

/// The partitions that gave records.
async fn served(connection: &mut Session, request: &ShareFetchRequest<'_>) -> Vec<i32> {
    let Answer::Frame(segments) = connection.call(frame(2, request)).1.await else { panic!("no response") };
    let bytes = segments.concat();
    let partitions =
        read::<ShareFetchRequest<'_>>(2, &bytes).responses.into_iter().flat_map(|topic| topic.partitions);
    partitions.filter(|one| !one.acquired_records.is_empty()).map(|one| one.partition_index).collect()
}

#[tokio::test]
async fn partitions_take_turns_also_between_acknowledgements() {
    let broker = backlog().await;
    let (mut connection, mut all) = (connect(&broker), Vec::new());
    for epoch in [0, 2] {
        all.extend(served(&mut connection, &fetch(epoch, 0..2)).await);
        let (group_id, member_id) = (Some("g".into()), Some("a".into()));
        let nothing = ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch: epoch + 1,
            ..Default::default()
        };
        assert_eq!(ask(&broker, 2, &nothing).await.unwrap().error_code, ErrorCode::NONE);
    }
    all.sort_unstable();
    assert_eq!(all, [0, 1]);
}

#[tokio::test]
async fn a_refused_request_leaves_no_partitions_in_the_session() {
    let broker = backlog().await;
    let mut connection = connect(&broker);
    assert_eq!(served(&mut connection, &fetch(0, 0..1)).await, [0]);
    assert!(matches!(call(&broker, frame(2, &fetch(1, 2..20_000))).await, Answer::Close(_)));
    assert_eq!(served(&mut connection, &fetch(2, 0..0)).await, [0]);
}
