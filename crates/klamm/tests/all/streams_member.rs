//! A minimal member of the streams group `counts`. Its subtopology 0 merges `clicks` and `views` into a repartition topic, which the
//! stateful subtopology 1 reads.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use klamm_node::protocol::{
    OffsetCommitRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    streams_group_heartbeat::{Endpoint, Subtopology, TopicInfo, Topology},
};
use klamm_testing::Broker;

use crate::{common::stores::LIMIT, members::MEMBER, wire::send_request};

const GROUP: &str = "counts";
const LEAVE_EPOCH: i32 = -1;

pub(crate) struct StreamsMember<'a> {
    broker: &'a Broker,
    epoch: i32,
    has_tasks: bool,
}

fn topology() -> Topology<'static> {
    let internal = |name: &'static str| vec![TopicInfo { name: name.into(), ..Default::default() }];
    let merge = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["clicks".into(), "views".into()],
        repartition_sink_topics: vec!["counts-repartition".into()],
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("counts-repartition"),
        state_changelog_topics: internal("counts-changelog"),
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![merge, count] }
}

impl<'a> StreamsMember<'a> {
    /// Creates the input topics, and returns a member that has all tasks and has committed offset 7 of 10 in `clicks[0]`.
    pub(crate) fn running(broker: &'a Broker) -> Self {
        broker.run("klamm topic create clicks -p 2 && klamm topic create views -p 1 && seq 10 | klamm produce clicks -p 0 -q");
        broker.run("klamm group config set counts streams.initial.rebalance.delay.ms=0");
        let mut member = Self::join(broker);
        member.wait_for_tasks();
        member.commit(7);
        member
    }

    /// Sends the first heartbeat.
    pub(crate) fn join(broker: &'a Broker) -> Self {
        let mut member = Self { broker, epoch: 0, has_tasks: false };
        member.heartbeat(StreamsGroupHeartbeatRequest {
            rebalance_timeout_ms: 60_000,
            topology: Some(topology()),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some("first".into()),
            user_endpoint: Some(Endpoint { host: "localhost".into(), port: 7070 }),
            client_tags: Some(Vec::new()),
            ..Default::default()
        });
        member
    }

    pub(crate) fn wait_for_tasks(&mut self) {
        let deadline = Instant::now() + LIMIT;
        while !self.has_tasks {
            sleep(Duration::from_millis(20));
            let response = self.heartbeat(StreamsGroupHeartbeatRequest::default());
            assert!(Instant::now() < deadline, "the member gets no tasks: {response:?}");
        }
    }

    pub(crate) fn leave(mut self) {
        self.epoch = LEAVE_EPOCH;
        self.heartbeat(StreamsGroupHeartbeatRequest::default());
    }

    fn heartbeat(
        &mut self,
        fields: StreamsGroupHeartbeatRequest<'static>,
    ) -> StreamsGroupHeartbeatResponse<'static> {
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: MEMBER.into(),
            member_epoch: self.epoch,
            ..fields
        };
        let response = send_request(self.broker, 0, &request).unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        self.epoch = response.member_epoch;
        self.has_tasks |= response.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty());
        response
    }

    fn commit(&self, committed_offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: MEMBER.into(),
            topics: vec![OffsetCommitRequestTopic {
                name: "clicks".into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = send_request(self.broker, 9, &request).unwrap();
        assert!(response.topics[0].partitions[0].error_code.is_ok(), "{response:?}");
    }
}
