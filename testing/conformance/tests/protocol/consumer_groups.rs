//! Groups of the consumer protocol (KIP-848): every version of both APIs, what a pattern may match, and the downgrade.

use std::thread;
use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, unique};
use klamm_protocol::create_acls::AclCreation;
use klamm_protocol::join_group::JoinGroupRequestProtocol;
use klamm_protocol::{
    ApiKey, Blob, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, CreateAclsRequest, ErrorCode, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, Uuid,
};

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The first heartbeat of the member `m`.
fn join(group: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest<'static> {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|&topic| topic.to_owned().into()).collect()),
        topic_partitions: Some(vec![]),
        ..heartbeat(group, 0)
    }
}

fn heartbeat(group: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest<'static> {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: "m".into(),
        member_epoch,
        ..Default::default()
    }
}

fn assigned(response: &ConsumerGroupHeartbeatResponse<'_>) -> Vec<(Uuid, Vec<i32>)> {
    let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.map(|topic| (topic.topic_id, topic.partitions.clone())).collect()
}

/// The row of an API for [`crate::versions`]; false if it is not one of the consumer protocol.
pub(crate) fn exercise(raw: &mut Raw, topic: &str, api: ApiKey, version: i16, what: &str) -> bool {
    let group = unique("group");
    match api {
        ApiKey::ConsumerGroupHeartbeat => heartbeats(raw, &group, topic, version, what),
        ApiKey::ConsumerGroupDescribe => describes(raw, &group, topic, version, what),
        _ => return false,
    }
    true
}

fn heartbeats(raw: &mut Raw, group: &str, topic: &str, version: i16, what: &str) {
    let joined = raw.call(version, &join(group, &[topic]));
    assert_eq!((joined.error_code, joined.member_id.as_deref()), (ErrorCode::NONE, Some("m")), "{what}");
    assert!(joined.member_epoch > 0 && joined.heartbeat_interval_ms > 0, "{what}: {joined:?}");
    assert_eq!(assigned(&joined), [(raw.topic_id(topic), vec![0])], "{what}");
    let epoch = joined.member_epoch;
    let again = raw.call(version, &heartbeat(group, epoch));
    assert_eq!((again.error_code, again.member_epoch), (ErrorCode::NONE, epoch), "{what}");
    assert!(again.assignment.is_none(), "{what}: an unchanged assignment is not repeated");
    for (epoch, code) in [
        (epoch + 1, ErrorCode::FENCED_MEMBER_EPOCH),
        (LEAVE_EPOCH, ErrorCode::NONE),
        (epoch, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        assert_eq!(raw.call(version, &heartbeat(group, epoch)).error_code, code, "{what}, epoch {epoch}");
    }

    // From version 1 on, the client makes its member id.
    let nameless = ConsumerGroupHeartbeatRequest { member_id: "".into(), ..join(group, &[topic]) };
    let response = raw.call(version, &nameless);
    match version {
        0 => assert!(response.member_id.is_some_and(|id| !id.is_empty()), "{what}"),
        _ => assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST, "{what}"),
    }
}

fn describes(raw: &mut Raw, group: &str, topic: &str, version: i16, what: &str) {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    assert_eq!(raw.call(version, &request).groups[0].error_code, ErrorCode::GROUP_ID_NOT_FOUND, "{what}");
    let epoch = raw.call(1, &join(group, &[topic])).member_epoch;
    let found = &raw.call(version, &request).groups[0];
    assert_eq!((found.error_code, &*found.group_state), (ErrorCode::NONE, "Stable"), "{what}");
    assert_eq!((found.group_epoch, found.assignment_epoch), (epoch, epoch), "{what}");
    assert_eq!(&*found.assignor_name, "uniform", "{what}");
    let member = &found.members[0];
    assert_eq!((&*member.member_id, member.member_epoch), ("m", epoch), "{what}");
    assert_eq!((&*member.client_id, &*member.client_host), ("conformance", "/127.0.0.1"), "{what}");
    assert_eq!(member.member_type, if version >= 1 { 1 } else { -1 }, "{what}");
    let owned = &member.assignment.topic_partitions[0];
    assert_eq!((&*owned.topic_name, &owned.partitions), (topic, &vec![0]), "{what}");
    assert_eq!(member.assignment, member.target_assignment, "{what}");
}

#[test]
fn a_pattern_matches_only_topics_that_may_be_described() {
    const TOPIC: i8 = 2;
    const LITERAL: i8 = 3;
    const DESCRIBE: i8 = 8;
    const ALLOW: i8 = 3;
    let server = Server::start(&["-c", "authorization=acls", "-c", "allow.everyone.if.no.acl.found=true"]);
    let mut raw = Raw::connect(server.addr());
    let open = raw.create("logs-open", 1, &[]).topic_id;
    raw.create("logs-secret", 1, &[]);
    // With a rule for another user, the topic is no longer open to everyone.
    let rule = AclCreation {
        resource_type: TOPIC,
        resource_name: "logs-secret".into(),
        resource_pattern_type: LITERAL,
        principal: "User:other".into(),
        host: "*".into(),
        operation: DESCRIBE,
        permission_type: ALLOW,
    };
    assert!(raw.call(3, &CreateAclsRequest { creations: vec![rule] }).results[0].error_code.is_ok());
    let by_name = raw.call(1, &join("by-name", &["logs-open", "logs-secret"]));
    assert_eq!(by_name.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);

    assert_eq!(assigned(&subscribe(&mut raw, "logs-.*")), [(open, vec![0])]);
}

#[test]
fn a_pattern_matches_the_offsets_topic() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    assert_eq!(assigned(&subscribe(&mut raw, "__consumer_.*")).len(), 1);
}

#[test]
fn a_pattern_is_read_as_re2_reads_it() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    assert_eq!(assigned(&subscribe(&mut raw, r"{env}\.orders|\_\_consumer[\w-.]\pL+")).len(), 1);
}

/// Joins a group with a pattern, and returns the first response with partitions.
fn subscribe(raw: &mut Raw, pattern: &'static str) -> ConsumerGroupHeartbeatResponse<'static> {
    let pattern = Some(pattern.into());
    let request =
        ConsumerGroupHeartbeatRequest { subscribed_topic_regex: pattern, ..join("by-pattern", &[]) };
    let mut response = raw.call(1, &request);
    // A coordinator may resolve the pattern after it has responded.
    let deadline = Instant::now() + Duration::from_secs(30);
    while assigned(&response).is_empty() {
        assert!(response.error_code.is_ok() && Instant::now() < deadline, "{response:?}");
        thread::sleep(Duration::from_millis(20));
        response = raw.call(1, &heartbeat("by-pattern", response.member_epoch));
    }
    response
}

/// Joins the group `g` as a static member of the classic protocol.
fn join_classic(
    raw: &mut Raw,
    instance: &str,
    member: &str,
    subscription: &'static [u8],
) -> JoinGroupResponse<'static> {
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        member_id: member.to_owned().into(),
        group_instance_id: Some(instance.to_owned().into()),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Blob::Borrowed(subscription),
        }],
        ..Default::default()
    };
    let response = raw.call(9, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    response
}

fn classic_heartbeat(raw: &mut Raw, joined: &JoinGroupResponse<'_>) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.to_string().into(),
        ..Default::default()
    };
    raw.call(4, &request).error_code
}

#[test]
fn a_downgrade_fences_no_member() {
    const TOPIC_T: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
    const TOPICS_T_AND_U: &[u8] = b"\0\0\0\0\0\x02\0\x01t\0\x01u\xff\xff\xff\xff";
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("t", 2, &[]);
    let as_static = |request| ConsumerGroupHeartbeatRequest { instance_id: Some("b".into()), ..request };
    assert_eq!(raw.call(1, &as_static(join("g", &["t"]))).error_code, ErrorCode::NONE);
    let bystander = join_classic(&mut raw, "a", "", TOPIC_T);
    assert_eq!(raw.call(1, &as_static(heartbeat("g", STATIC_LEAVE_EPOCH))).error_code, ErrorCode::NONE);

    // The new subscription raises the group's epoch above the bystander's.
    let replacement = join_classic(&mut raw, "b", "", TOPICS_T_AND_U);
    assert_eq!(classic_heartbeat(&mut raw, &bystander), ErrorCode::REBALANCE_IN_PROGRESS);
    let bystander = join_classic(&mut raw, "a", &bystander.member_id, TOPIC_T);
    let describe = ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    assert_eq!(
        raw.call(1, &describe).groups[0].error_code,
        ErrorCode::GROUP_ID_NOT_FOUND,
        "the group is classic"
    );
    for member in [bystander, replacement] {
        assert_eq!(classic_heartbeat(&mut raw, &member), ErrorCode::REBALANCE_IN_PROGRESS);
    }
}
