//! Exercises every version of the APIs of streams groups (KIP-1071).

use klamm_conformance::{Raw, to_join_streams_group, unique};
use klamm_protocol::{
    ApiKey, ErrorCode, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest,
};

const LEAVE_EPOCH: i32 = -1;

/// Exercises one version of an API for [`crate::versions`]. Returns false if the API is not one of streams groups.
pub(crate) fn exercise(raw: &mut Raw, topic: &str, api: ApiKey, version: i16, what: &str) -> bool {
    let group = unique("streams");
    match api {
        ApiKey::StreamsGroupHeartbeat => heartbeats(raw, &group, topic, version, what),
        ApiKey::StreamsGroupDescribe => describes(raw, &group, topic, version, what),
        // Kafka refuses this API too, unless it has a plugin that stores the descriptions.
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            let request = StreamsGroupTopologyDescriptionUpdateRequest {
                group_id: group.into(),
                member_id: "m".into(),
                ..Default::default()
            };
            assert_eq!(raw.call(version, &request).error_code, ErrorCode::UNSUPPORTED_VERSION, "{what}");
        }
        _ => return false,
    }
    true
}

fn heartbeats(raw: &mut Raw, group: &str, topic: &str, version: i16, what: &str) {
    let joined = raw.call(version, &to_join_streams_group(group, [topic.to_owned()]));
    assert_eq!((joined.error_code, &*joined.member_id), (ErrorCode::NONE, "m"), "{what}");
    assert_eq!(joined.acceptable_recovery_lag_v1, if version >= 1 { 10_000 } else { -1 }, "{what}");
    let tasks = joined.active_tasks.iter().flatten();
    let tasks: Vec<_> = tasks.map(|task| (&*task.subtopology_id, task.partitions.clone())).collect();
    assert_eq!(tasks, [("0", vec![0])], "{what}");
    let epoch = joined.member_epoch;
    for (member_epoch, code) in [
        (epoch, ErrorCode::NONE),
        (epoch + 1, ErrorCode::FENCED_MEMBER_EPOCH),
        (LEAVE_EPOCH, ErrorCode::NONE),
        (epoch, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.to_owned().into(),
            member_id: "m".into(),
            member_epoch,
            ..Default::default()
        };
        assert_eq!(raw.call(version, &request).error_code, code, "{what}, epoch {member_epoch}");
    }
}

fn describes(raw: &mut Raw, group: &str, topic: &str, version: i16, what: &str) {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    assert_eq!(raw.call(version, &request).groups[0].error_code, ErrorCode::GROUP_ID_NOT_FOUND, "{what}");
    let epoch = raw.call(1, &to_join_streams_group(group, [topic.to_owned()])).member_epoch;
    let found = &raw.call(version, &request).groups[0];
    assert_eq!((found.error_code, &*found.group_state), (ErrorCode::NONE, "Stable"), "{what}");
    assert_eq!((found.group_epoch, found.assignment_epoch), (epoch, epoch), "{what}");
    assert_eq!(found.assignor_name.as_deref(), (version >= 1).then_some("sticky"), "{what}");
    assert_eq!(found.members[0].assignment.active_tasks[0].partitions, [0], "{what}");
}
