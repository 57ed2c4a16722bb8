//! Minimal members of share groups and consumer groups, which send one request at a time to a single broker. They send only the first
//! heartbeat.

use std::net::TcpStream;

use klamm_node::protocol::{
    AlterShareGroupOffsetsRequest, ConsumerGroupHeartbeatRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, Uuid,
    alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
    share_fetch::{FetchPartition, FetchTopic},
};
use klamm_testing::Broker;

use crate::wire::{send_request, send_request_on};

pub(crate) const MEMBER: &str = "only";
const ACCEPT: i8 = 1;

/// Joins a group by the consumer protocol. Returns the member's epoch.
pub(crate) fn join_consumer_group(broker: &Broker, group: &str, topic: &str) -> i32 {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: MEMBER.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = send_request(broker, 1, &request).unwrap();
    assert!(response.error_code.is_ok(), "{response:?}");
    response.member_epoch
}

/// The member of the share group `workers`, which subscribes to the topic `jobs`.
pub(crate) struct Worker {
    /// The member's connection. It stays open, because the share session closes with it.
    stream: TcpStream,
    topic_id: Uuid,
    session_epoch: i32,
}

impl Worker {
    /// Creates the topic with ten records, and returns a worker that has accepted the offsets 0 to 2, 5 and 6, and holds the others.
    pub(crate) fn half_done(broker: &Broker) -> Self {
        broker.run("klamm topic create jobs -p 1 && seq 10 | klamm produce jobs -q");
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
        let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "jobs".into(), partitions }];
        let response =
            send_request(broker, 0, &AlterShareGroupOffsetsRequest { group_id: "workers".into(), topics })
                .unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        let mut worker = Self::join(broker);
        assert_eq!(worker.take(0), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        worker.accept(0, 2);
        worker.accept(5, 6);
        worker
    }

    pub(crate) fn join(broker: &Broker) -> Self {
        let request = ShareGroupHeartbeatRequest {
            group_id: "workers".into(),
            member_id: MEMBER.into(),
            subscribed_topic_names: Some(vec!["jobs".into()]),
            ..Default::default()
        };
        let response = send_request(broker, 1, &request).unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        let topic_id =
            response.assignment.expect("it gets its partitions at once").topic_partitions[0].topic_id;
        Self { stream: TcpStream::connect(&broker.address).unwrap(), topic_id, session_epoch: 0 }
    }

    /// Adds a partition to the session, and returns the offsets that one fetch acquires.
    pub(crate) fn take(&mut self, partition_index: i32) -> Vec<i64> {
        let partitions = vec![FetchPartition { partition_index, acknowledgement_batches: Vec::new() }];
        let request = ShareFetchRequest {
            group_id: Some("workers".into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 20_000,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        self.session_epoch += 1;
        let response = send_request_on(&mut self.stream, 1, &request).unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        let mut offsets = Vec::new();
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            assert!(partition.error_code.is_ok(), "{partition:?}");
            for acquired in &partition.acquired_records {
                offsets.extend(acquired.first_offset..=acquired.last_offset);
            }
        }
        offsets
    }

    /// Accepts an inclusive range of offsets in partition 0.
    fn accept(&mut self, first_offset: i64, last_offset: i64) {
        let batch = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![ACCEPT] };
        let partitions =
            vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("workers".into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: self.session_epoch,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }],
        };
        self.session_epoch += 1;
        let response = send_request_on(&mut self.stream, 1, &request).unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        assert!(response.responses[0].partitions[0].error_code.is_ok(), "{response:?}");
    }
}
