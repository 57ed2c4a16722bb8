//! Share groups (KIP-932): every version of their APIs, and a member for the tests in the submodules.

mod dead_letters;
mod quotas;

use std::ops::Range;

use klamm_conformance::{Raw, Server, run_klamm, unique};
use klamm_protocol::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, Uuid,
    alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup,
    share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
    share_fetch::{FetchPartition, FetchTopic},
};
use klamm_records::{BatchBuilder, Compression};

const ACCEPT: i8 = 1;

/// A group at the start of a topic with one record, and its member `m`.
struct Queue<'a> {
    raw: &'a mut Raw,
    group: String,
    topic: String,
}

impl<'a> Queue<'a> {
    fn new(raw: &'a mut Raw, version: i16) -> Self {
        let (group, topic) = (unique("queue"), unique("jobs"));
        raw.create(&topic, 1, &[]);
        let mut batch = BatchBuilder::new(Compression::default());
        batch.push(-1, None, Some(b"job"), &[]);
        raw.append(&topic, 0, batch.build().expect("it is small"));
        let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
        let topics =
            vec![AlterShareGroupOffsetsRequestTopic { topic_name: topic.clone().into(), partitions }];
        let altered =
            raw.call(version, &AlterShareGroupOffsetsRequest { group_id: group.clone().into(), topics });
        assert_eq!(altered.responses[0].partitions[0].error_code, ErrorCode::NONE);
        Self { raw, group, topic }
    }

    /// The member's epoch.
    fn join(&mut self, version: i16) -> i32 {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone().into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec![self.topic.clone().into()]),
            ..Default::default()
        };
        self.raw.call(version, &request).member_epoch
    }

    /// The acquired ranges with their delivery counts.
    fn fetch(&mut self, version: i16) -> Vec<(i64, i64, i16)> {
        let topic_id = self.raw.topic_id(&self.topic);
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some("m".into()),
            max_wait_ms: 10_000,
            min_bytes: 1,
            max_records: 10,
            batch_size: 10,
            topics: vec![FetchTopic { topic_id, partitions: vec![FetchPartition::default()] }],
            ..Default::default()
        };
        let response = self.raw.call(version, &request);
        let acquired = &response.responses[0].partitions[0].acquired_records;
        acquired.iter().map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
    }

    fn accept(&mut self, version: i16) -> ErrorCode {
        let acknowledgement_batches =
            vec![AcknowledgementBatch { acknowledge_types: vec![ACCEPT], ..Default::default() }];
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some("m".into()),
            share_session_epoch: 1,
            topics: vec![AcknowledgeTopic { topic_id: self.raw.topic_id(&self.topic), partitions }],
            ..Default::default()
        };
        self.raw.call(version, &request).responses[0].partitions[0].error_code
    }

    /// Start offset and lag of each partition.
    fn offsets(&mut self, version: i16) -> Vec<(i64, i64)> {
        let groups =
            vec![DescribeShareGroupOffsetsRequestGroup { group_id: self.group.clone().into(), topics: None }];
        let response = self.raw.call(version, &DescribeShareGroupOffsetsRequest { groups });
        let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| (partition.start_offset, partition.lag)).collect()
    }
}

/// Runs a command of the command line against the server.
fn klamm(server: &Server, line: &str) {
    let words: Vec<_> = line.split(' ').chain(["-b", server.addr()]).collect();
    run_klamm(&words, &[]).expect_success(line);
}

/// The share session of a member of the group `workers` in partition 0 of the topic `jobs`.
struct Worker {
    raw: Raw,
    member: String,
    topic_id: Uuid,
    next_epoch: i32,
}

impl Worker {
    /// Connects with the client id `worker`, and joins the group.
    fn join(server: &Server) -> Self {
        let (mut raw, member) = (Raw::connect(server.addr()), unique("m"));
        let topic_id = raw.topic_id("jobs");
        let request = ShareGroupHeartbeatRequest {
            group_id: "workers".into(),
            member_id: member.clone().into(),
            subscribed_topic_names: Some(vec!["jobs".into()]),
            ..Default::default()
        };
        assert_eq!(raw.call(1, &request).error_code, ErrorCode::NONE);
        "worker".clone_into(&mut raw.client_id);
        Self { raw, member, topic_id, next_epoch: 0 }
    }

    /// Returns the number of acquired records, and the throttle time.
    fn fetch(&mut self, max_wait_ms: i32) -> (i64, i32) {
        let request = ShareFetchRequest {
            group_id: Some("workers".into()),
            member_id: Some(self.member.clone().into()),
            share_session_epoch: self.next_epoch,
            max_wait_ms,
            min_bytes: 1,
            max_records: 100,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions: vec![FetchPartition::default()] }],
            ..Default::default()
        };
        self.next_epoch += 1;
        let response = self.raw.call(1, &request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let acquired = partitions.flat_map(|partition| &partition.acquired_records);
        (acquired.map(|range| range.last_offset + 1 - range.first_offset).sum(), response.throttle_time_ms)
    }

    /// Acknowledges the offsets with one type, and expects a confirmation.
    fn acknowledge(&mut self, offsets: Range<i64>, acknowledge_type: i8) {
        let acknowledgement_batches = vec![AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            acknowledge_types: vec![acknowledge_type],
        }];
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("workers".into()),
            member_id: Some(self.member.clone().into()),
            share_session_epoch: self.next_epoch,
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        self.next_epoch += 1;
        assert_eq!(self.raw.call(1, &request).responses[0].partitions[0].error_code, ErrorCode::NONE);
    }
}

/// Whether the API is one of share groups.
pub(crate) fn exercise(raw: &mut Raw, api: ApiKey, version: i16, what: &str) -> bool {
    match api {
        ApiKey::ShareGroupHeartbeat => assert_eq!(Queue::new(raw, 0).join(version), 2, "{what}"),
        ApiKey::ShareGroupDescribe => {
            let mut queue = Queue::new(raw, 0);
            let epoch = queue.join(1);
            let request =
                ShareGroupDescribeRequest { group_ids: vec![queue.group.into()], ..Default::default() };
            let found = &queue.raw.call(version, &request).groups[0];
            assert_eq!((&*found.group_state, found.members[0].member_epoch), ("Stable", epoch), "{what}");
        }
        ApiKey::ShareFetch => assert_eq!(Queue::new(raw, 0).fetch(version), [(0, 0, 1)], "{what}"),
        ApiKey::ShareAcknowledge => {
            let mut queue = Queue::new(raw, 0);
            queue.fetch(1);
            assert_eq!((queue.accept(version), queue.offsets(1)[0].1), (ErrorCode::NONE, 0), "{what}");
        }
        ApiKey::DescribeShareGroupOffsets => {
            assert_eq!(
                Queue::new(raw, 0).offsets(version),
                [(0, if version >= 1 { 1 } else { -1 })],
                "{what}"
            );
        }
        ApiKey::AlterShareGroupOffsets => assert_eq!(Queue::new(raw, version).offsets(1), [(0, 1)], "{what}"),
        ApiKey::DeleteShareGroupOffsets => {
            let mut queue = Queue::new(raw, 0);
            let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: queue.topic.clone().into() }];
            let request = DeleteShareGroupOffsetsRequest { group_id: queue.group.clone().into(), topics };
            assert_eq!(queue.raw.call(version, &request).responses[0].error_code, ErrorCode::NONE, "{what}");
            assert_eq!(queue.offsets(1), [], "{what}");
        }
        _ => return false,
    }
    true
}
