//! A member of a share group with an open session, for the tests that send bad acknowledgements.

use klamm_conformance::Raw;
use klamm_protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
use klamm_protocol::share_fetch::{self, FetchPartition, FetchTopic};
use klamm_protocol::{AlterShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest, Uuid};

use crate::Attacked;

pub(crate) const GROUP: &str = "workers";
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;

/// First offset, last offset and types.
pub(crate) type Batches = Vec<(i64, i64, Vec<i8>)>;

/// Sets the start offsets of these partitions to 0.
pub(crate) fn reset(
    topic: &str,
    indexes: impl Iterator<Item = i32>,
) -> AlterShareGroupOffsetsRequest<'static> {
    let at_start =
        |partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 };
    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.to_owned().into(),
        partitions: indexes.map(at_start).collect(),
    };
    AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: vec![topic] }
}

/// It has acquired offset 0, the only record of the server's topic.
pub(crate) struct ShareMember {
    /// The session ends with this connection.
    pub(crate) raw: Raw,
    topic_id: Uuid,
    next_epoch: i32,
}

impl ShareMember {
    pub(crate) fn start(attacked: &Attacked) -> Self {
        let mut raw = attacked.connect();
        assert!(raw.call(0, &reset(&attacked.name, 0..1)).error_code.is_ok());
        let topic_id = raw.topic_id(&attacked.name);
        let mut member = Self { raw, topic_id, next_epoch: 0 };
        let request =
            ShareFetchRequest { max_wait_ms: 20_000, max_records: 1, ..member.fetch(vec![(0, vec![])]) };
        let response = member.raw.call(2, &request);
        assert_eq!(response.responses[0].partitions[0].acquired_records.len(), 1, "{response:?}");
        member
    }

    /// The session's next request, as a ShareFetch that takes no records.
    pub(crate) fn fetch(&mut self, partitions: Vec<(i32, Batches)>) -> ShareFetchRequest<'static> {
        let batch = |(first_offset, last_offset, acknowledge_types)| share_fetch::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types,
        };
        let partition = |(partition_index, batches): (i32, Batches)| FetchPartition {
            partition_index,
            acknowledgement_batches: batches.into_iter().map(batch).collect(),
        };
        let partitions = partitions.into_iter().map(partition).collect();
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("m".into()),
            share_session_epoch: self.take_epoch(),
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        }
    }

    /// The session's next request, as a ShareAcknowledge.
    pub(crate) fn acknowledge(
        &mut self,
        partitions: Vec<(i32, Batches)>,
    ) -> ShareAcknowledgeRequest<'static> {
        let batch = |(first_offset, last_offset, acknowledge_types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types,
        };
        let partition = |(partition_index, batches): (i32, Batches)| AcknowledgePartition {
            partition_index,
            acknowledgement_batches: batches.into_iter().map(batch).collect(),
        };
        let partitions = partitions.into_iter().map(partition).collect();
        ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("m".into()),
            share_session_epoch: self.take_epoch(),
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }],
        }
    }

    fn take_epoch(&mut self) -> i32 {
        self.next_epoch += 1;
        self.next_epoch - 1
    }
}
