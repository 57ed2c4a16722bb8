//! Tests of share sessions: the behavior that a partition's leader adds to the state machine's rules.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use futures_util::future::join_all;
use klamm_model::{ShardId, StorageClass};
use klamm_protocol::{
    AlterShareGroupOffsetsRequest, ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, Uuid,
    alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
    share_fetch::{FetchPartition, FetchTopic},
};

use super::{
    Stores, TOPIC, append, broker, call, frame, new_topic, outbox::GatedJournal, read, send_request,
    two_records,
};
use crate::{Broker, NoAclAuthorizer, ResponseAction, Session};

/// Starts a broker on which the share group `g` is at the start of two partitions with four batches each.
async fn broker_with_backlog() -> Arc<Broker> {
    broker_with_backlog_in(Stores::default()).await
}

async fn broker_with_backlog_in(mut stores: Stores) -> Arc<Broker> {
    let parts = stores.start().await;
    let broker = broker(parts, Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    for number in 0..8 {
        let mut request = two_records(-1, None);
        request.topic_data[0].partition_data[0].index = number % 2;
        send_request(&broker, 9, &request).await.unwrap();
    }
    let partitions = [0, 1]
        .map(|partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 });
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: "secret".into(),
        partitions: partitions.into(),
    }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    assert_eq!(send_request(&broker, 0, &reset).await.unwrap().error_code, ErrorCode::NONE);
    broker
}

fn connect(broker: &Arc<Broker>) -> Session {
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    Session::open(Arc::clone(broker), Arc::default(), address(9092), address(50_000))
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

/// Sends a ShareFetch request, and returns the partitions in which it acquired records.
async fn acquired_partitions(connection: &mut Session, request: &ShareFetchRequest<'_>) -> Vec<i32> {
    let ResponseAction::Frame(segments) = connection.call(frame(2, request)).1.await else {
        panic!("no response")
    };
    let bytes = segments.concat();
    let partitions =
        read::<ShareFetchRequest<'_>>(2, &bytes).responses.into_iter().flat_map(|topic| topic.partitions);
    partitions.filter(|one| !one.acquired_records.is_empty()).map(|one| one.partition_index).collect()
}

#[tokio::test]
async fn fetches_rotate_partitions_despite_interleaved_acknowledgements() {
    let broker = broker_with_backlog().await;
    let (mut connection, mut all) = (connect(&broker), Vec::new());
    for epoch in [0, 2] {
        all.extend(acquired_partitions(&mut connection, &fetch(epoch, 0..2)).await);
        let (group_id, member_id) = (Some("g".into()), Some("a".into()));
        let nothing = ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch: epoch + 1,
            ..Default::default()
        };
        assert_eq!(send_request(&broker, 2, &nothing).await.unwrap().error_code, ErrorCode::NONE);
    }
    all.sort_unstable();
    assert_eq!(all, [0, 1]);
}

#[tokio::test]
async fn a_refused_request_leaves_no_partitions_in_the_session() {
    let broker = broker_with_backlog().await;
    let mut connection = connect(&broker);
    assert_eq!(acquired_partitions(&mut connection, &fetch(0, 0..1)).await, [0]);
    assert!(matches!(call(&broker, frame(2, &fetch(1, 2..20_000))).await, ResponseAction::Close(_)));
    assert_eq!(acquired_partitions(&mut connection, &fetch(2, 0..0)).await, [0]);
}

/// Returns a request with which the member `m{number}` accepts the two records that it holds.
fn accept(number: i64) -> ShareAcknowledgeRequest<'static> {
    const ACCEPT: i8 = 1;
    let batch = AcknowledgementBatch {
        first_offset: 2 * number,
        last_offset: 2 * number + 1,
        acknowledge_types: vec![ACCEPT],
    };
    let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }];
    ShareAcknowledgeRequest {
        group_id: Some("g".into()),
        member_id: Some(format!("m{number}").into()),
        share_session_epoch: 1,
        is_renew_ack: false,
        topics: vec![AcknowledgeTopic { topic_id: Uuid(TOPIC.0), partitions }],
    }
}

/// The journal takes one entry at a time. All acknowledgements that arrive during a write go into the next entry.
#[tokio::test]
async fn acknowledgements_share_journal_entries() {
    const MEMBERS: i64 = 32;
    const GROUPS: ShardId = ShardId(3);
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, GROUPS);
    stores.0.get_mut(&GROUPS).unwrap().pace.in_flight_max = 1;
    let broker = broker_with_backlog_in(stores).await;
    let mut connections = Vec::new();
    for number in 0..MEMBERS {
        assert_eq!(append(&broker, -1, None).await, ErrorCode::NONE);
        let request = ShareFetchRequest { member_id: Some(format!("m{number}").into()), ..fetch(0, 0..1) };
        let mut connection = connect(&broker);
        assert_eq!(acquired_partitions(&mut connection, &request).await, [0]);
        connections.push(connection);
    }

    let requests: Vec<_> = (0..MEMBERS).map(accept).collect();
    let unsynced = gate.permits.acquire().await.unwrap();
    let before = gate.entries.load(Ordering::Relaxed);
    let sync = async {
        // The runtime has one thread, so each yield lets the requests and the shard make progress.
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        drop(unsynced);
    };
    let (responses, ()) =
        tokio::join!(join_all(requests.iter().map(|request| send_request(&broker, 2, request))), sync);
    for response in responses {
        assert_eq!(response.unwrap().responses[0].partitions[0].error_code, ErrorCode::NONE);
    }
    let entries = gate.entries.load(Ordering::Relaxed) - before;
    assert!((1..=4).contains(&entries), "{entries} entries for {MEMBERS} acknowledgements");
}
