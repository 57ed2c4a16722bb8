//! Builds the request with which a test joins a streams group.

use klamm_protocol::StreamsGroupHeartbeatRequest;
use klamm_protocol::streams_group_heartbeat::{Subtopology, Topology};

/// Returns the first heartbeat of the member `m`. Its only subtopology, `0`, reads `topics`.
pub fn to_join_streams_group(
    group: &str,
    topics: impl IntoIterator<Item = String>,
) -> StreamsGroupHeartbeatRequest<'static> {
    let source_topics = topics.into_iter().map(Into::into).collect();
    let subtopology = Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() };
    StreamsGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("process".into()),
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(vec![]),
        standby_tasks: Some(vec![]),
        warmup_tasks: Some(vec![]),
        ..Default::default()
    }
}
