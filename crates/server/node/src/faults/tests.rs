//! Tests of which requests the faults match, and that every version of each supported API can return an error.

use klamm_protocol::{Request, encode_request_frame};
use serde_json::json;

use super::*;

fn add(faults: &Faults, spec: serde_json::Value) -> Result<u64, FaultError> {
    faults.add(&serde_json::from_value(spec).unwrap())
}

fn frame(version: i16, request: &impl Request) -> Vec<u8> {
    encode_request_frame(version, 7, Some("test"), request).unwrap().concat().split_off(4)
}

#[test]
fn bad_faults_are_refused() {
    for (spec, error) in [
        (json!({"api": "Consume", "delay_ms": 1}), FaultError::UnknownApi("Consume".into())),
        (json!({"api": "Produce", "error": "NONE"}), FaultError::UnknownError("NONE".into())),
        (json!({"api": "Produce"}), FaultError::NoEffect),
        (json!({"api": "Produce", "disconnect": true, "count": 0}), FaultError::ZeroCount),
        (json!({"api": "Produce", "delay_ms": DELAY_MS_MAX + 1}), FaultError::LongDelay),
        (
            json!({"api": "Fetch", "error": "CORRUPT_MESSAGE", "disconnect": true}),
            FaultError::ErrorAndDisconnect,
        ),
        (
            json!({"api": "CreateAcls", "error": "INVALID_REQUEST"}),
            FaultError::NoErrorResponse(ApiKey::CreateAcls),
        ),
    ] {
        assert_eq!(add(&Faults::default(), spec), Err(error));
    }
}

#[test]
fn faults_apply_in_order_to_their_broker() {
    let faults = Faults::default();
    add(&faults, json!({"api": "Heartbeat", "delay_ms": 5, "count": 2, "broker": 2})).unwrap();
    add(&faults, json!({"api": "Heartbeat", "delay_ms": 9})).unwrap();
    let heartbeat = frame(4, &klamm_protocol::HeartbeatRequest::default());
    assert!(faults.match_request(2, &frame(4, &klamm_protocol::SyncGroupRequest::default())).is_none());
    let delays = [2, 1, 1, 2, 2]
        .map(|broker| faults.match_request(broker, &heartbeat).map(|(delay, _)| delay.as_millis()));
    assert_eq!(delays, [Some(5), Some(9), None, Some(5), None]);
}

#[test]
fn incremental_fetch_does_not_consume_a_fault() {
    let faults = Faults::default();
    add(&faults, json!({"api": "Fetch", "error": "NOT_LEADER_OR_FOLLOWER"})).unwrap();
    let fetch = klamm_protocol::FetchRequest { session_id: 3, session_epoch: 4, ..Default::default() };
    assert!(matches!(faults.match_request(1, &frame(12, &fetch)), Some((_, Injection::EndFetchSession(_)))));
    assert_eq!(faults.list()[0].remaining, 1);
}

#[test]
fn every_version_can_return_an_error() {
    let mut checked = Vec::new();
    macro_rules! check {
        ($($request:ident $({ $($field:ident: $value:expr),* })?),*) => {$(
            let request = klamm_protocol::$request { $($($field: $value,)*)? ..Default::default() };
            let api = <klamm_protocol::$request<'_> as klamm_protocol::Message>::API;
            for version in api.versions() {
                let faults = Faults::default();
                add(&faults, json!({"api": api.name(), "error": "REQUEST_TIMED_OUT"})).unwrap();
                let matched = faults.match_request(1, &frame(version, &request));
                let fails = matches!(matched, Some((_, Injection::Respond(_) | Injection::FailTopics { .. })));
                assert!(fails, "{api} v{version}: {matched:?}");
            }
            checked.push(api);
        )*};
    }
    check!(
        ProduceRequest { acks: -1, topic_data: vec![Default::default()] },
        FetchRequest { topics: vec![Default::default()] },
        ListOffsetsRequest { topics: vec![Default::default()] },
        MetadataRequest { topics: Some(vec![Default::default()]) },
        OffsetCommitRequest { topics: vec![Default::default()] },
        OffsetFetchRequest,
        FindCoordinatorRequest,
        JoinGroupRequest,
        HeartbeatRequest,
        LeaveGroupRequest,
        SyncGroupRequest,
        ListGroupsRequest,
        CreateTopicsRequest { topics: vec![Default::default()] },
        DeleteTopicsRequest,
        InitProducerIdRequest,
        AddPartitionsToTxnRequest,
        AddOffsetsToTxnRequest,
        EndTxnRequest,
        TxnOffsetCommitRequest { topics: vec![Default::default()] },
        ConsumerGroupHeartbeatRequest,
        ShareGroupHeartbeatRequest,
        ShareFetchRequest,
        ShareAcknowledgeRequest,
        StreamsGroupHeartbeatRequest
    );
    assert_eq!(checked, error_response::FAILABLE_APIS);
}
