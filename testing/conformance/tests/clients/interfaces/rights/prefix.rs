//! A user with rights only on the prefix `red.` uses the REST routes of topics and groups, and learns nothing about the prefix `blue.`.

use klamm_conformance::{Raw, to_produce};
use klamm_protocol::add_partitions_to_txn::AddPartitionsToTxnTopic;
use klamm_protocol::join_group::JoinGroupRequestProtocol;
use klamm_protocol::sync_group::SyncGroupRequestAssignment;
use klamm_protocol::{AddPartitionsToTxnRequest, Blob, JoinGroupRequest, ProduceRequest, SyncGroupRequest};
use klamm_records::{BatchBuilder, Codec, Compression};
use serde_json::{Value, json};

use super::holders::{start, token_with_groups};
use super::kafka::{connect, init_producer};
use super::{Fixture, HTTP, NO_TRANSACTION, needs_cluster, with_names};

/// A broker on which each of two teams has a topic and a group, and the login of a member of `red`. Each group reads both topics.
fn two_teams() -> (Fixture, String) {
    let broker = start();
    for topic in ["red.orders", "blue.orders"] {
        broker.admin(&format!("POST /api/v1/topics {}", json!({"name": topic})));
        broker.admin(&format!(r#"POST /api/v1/topics/{topic}/records {{"records":[{{"value":"pen"}}]}}"#));
        let reset = json!({"topic": topic, "to": "earliest", "execute": true});
        for group in ["red.billing", "blue.billing"] {
            broker.admin(&format!("POST /api/v1/groups/{group}/reset {reset}"));
        }
    }
    let rules = ["topic:red.*", "group:red.*", "transactionalid:red.*"].map(|resource| {
        json!({"principal": "Group:red", "permission": "allow", "operation": "all", "resource": resource})
    });
    broker.admin(&format!("POST /api/v1/acls {}", json!(rules)));
    let login = token_with_groups(&broker, "alice", &["red"]);
    (broker, login)
}

/// The request of a row of [`HTTP`]. Its path names this topic and group, and its body names topics of `red`.
fn request(route: &str, body: &str, topic: &str, group: &str) -> String {
    let route = with_names(&route.replace("{topic}", topic).replace("{group}", group));
    format!("{route} {}", body.replace("orders", "red.orders").replace("new", "red.new"))
}

/// The body of a successful `GET`, which must not name the other team.
fn get(broker: &Fixture, login: &str, path: &str) -> Value {
    let (status, body) = broker.http(login, &format!("GET /api/v1/{path}"));
    assert!(status == 200 && !body.contains("blue."), "{path}: {status} {body}");
    serde_json::from_str(&body).unwrap()
}

fn assert_nothing_was_denied(broker: &Fixture) {
    let log = broker.server.whole_log();
    assert!(!log.contains("access denied"), "{log}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_team_uses_its_own_resources_and_is_refused_all_others() {
    let (broker, alice) = two_teams();
    let topics = get(&broker, &alice, "topics?details=true");
    assert!(topics["total"] == 1 && topics["topics"][0]["details"]["bytes"].as_u64() > Some(0), "{topics}");
    let stored = get(&broker, &alice, "topics/red.orders/storage");
    assert!(stored[0]["bytes"].as_u64() > Some(0) && stored[0]["store"] == "", "{stored}");
    let groups = get(&broker, &alice, "groups?details=true");
    assert!(groups["total"] == 1 && groups["groups"][0]["lag"] == 1, "{groups}");

    for &(route, body, shows, _) in HTTP.iter().filter(|row| !needs_cluster(row.0)) {
        let (status, body) = broker.http(&alice, &request(route, body, "red.orders", "red.billing"));
        let is_success = status < 300 || shows == NO_TRANSACTION;
        assert!(is_success && body.contains(shows) && !body.contains("blue."), "{route}: {status} {body}");
    }
    assert_nothing_was_denied(&broker);

    // The last row has deleted the topic, which the body of the reset names.
    broker.admin(r#"POST /api/v1/topics {"name":"red.orders"}"#);
    for &(route, body, ..) in HTTP.iter().filter(|row| row.0.contains("{topic}") || row.0.contains("{group}"))
    {
        let (status, existing) = broker.http(&alice, &request(route, body, "blue.orders", "blue.billing"));
        assert_eq!(status, 403, "{route}: {existing}");
        let (status, missing) = broker.http(&alice, &request(route, body, "gray.orders", "gray.billing"));
        assert_eq!((status, missing.replace("gray.", "blue.")), (403, existing), "{route}");
    }
}

/// Joins the classic group `red.billing`, and takes partition 0 of both topics.
fn join(raw: &mut Raw) {
    let join = JoinGroupRequest {
        group_id: "red.billing".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: Blob::Owned(Vec::new()) }],
        ..Default::default()
    };
    let joined = raw.call(2, &join);
    assert!(joined.error_code.is_ok(), "{joined:?}");
    // Version 0 of ConsumerProtocolAssignment: two topics with one partition each, and no user data.
    let mut assignment: Vec<u8> = vec![0, 0, 0, 0, 0, 2];
    for topic in ["red.orders", "blue.orders"] {
        assignment.extend([0, topic.len() as u8]);
        assignment.extend(topic.bytes());
        assignment.extend([0_u8, 0, 0, 1, 0, 0, 0, 0]);
    }
    assignment.extend([0_u8; 4]);
    let (member_id, assignment) = (joined.member_id.clone(), Blob::Owned(assignment));
    let sync = SyncGroupRequest {
        group_id: "red.billing".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        assignments: vec![SyncGroupRequestAssignment { member_id, assignment }],
        ..Default::default()
    };
    assert!(raw.call(2, &sync).error_code.is_ok());
}

/// Opens a transaction in `red.orders`, and returns the request that aborts it.
fn open_transaction(raw: &mut Raw, id: &str) -> String {
    let producer = raw.call(4, &init_producer(id));
    assert!(producer.error_code.is_ok(), "{producer:?}");
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "red.orders".into(), partitions: vec![0] }],
        ..Default::default()
    };
    raw.call(3, &add);
    let mut batch = BatchBuilder::new(Compression::of(Codec::None));
    batch = batch.producer(producer.producer_id, producer.producer_epoch, 0).transactional();
    batch.push(1_790_000_000_000, None, Some(b"ink"), &[]);
    let produce = ProduceRequest {
        transactional_id: Some(id.into()),
        ..to_produce("red.orders", 0, batch.build().unwrap())
    };
    let written = raw.call(9, &produce).responses.remove(0).partition_responses.remove(0);
    assert!(written.error_code.is_ok(), "{written:?}");
    let (producer, offset) = (producer.producer_id, written.base_offset);
    let abort = json!({"topic": "red.orders", "partition": 0, "producer": producer, "offset": offset});
    format!("POST /api/v1/transactions/abort {abort}")
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_teams_group_names_no_foreign_topic_or_transaction() {
    let (broker, alice) = two_teams();
    let mut admin = connect(&broker, &broker.token("admin")).unwrap();
    join(&mut admin);
    let [abort_foreign, abort_own] = ["blue.writer", "red.writer"].map(|id| open_transaction(&mut admin, id));
    for (path, foreign) in [("", "blue.orders[0]"), ("/diagnosis", "blue.writer")] {
        let body = broker.admin(&format!("GET /api/v1/groups/red.billing{path}"));
        assert!(body.contains(foreign), "{body}");
    }

    let group = get(&broker, &alice, "groups/red.billing");
    assert_eq!(group["members"][0]["partitions"], json!(["red.orders[0]"]));
    let diagnosis = get(&broker, &alice, "groups/red.billing/diagnosis");
    assert!(diagnosis.to_string().contains("red.writer"), "{diagnosis}");
    assert_eq!(broker.http(&alice, &abort_own).0, 204);
    assert_nothing_was_denied(&broker);
    let (status, body) = broker.http(&alice, &abort_foreign);
    assert!(status == 403 && !body.contains("blue."), "{status} {body}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn an_omitted_configuration_is_not_audited_as_a_denial() {
    let broker = start().with_orders();
    broker.acls("alice", "allow", "describe:topic");
    let alice = broker.token("alice");
    assert_eq!(get(&broker, &alice, "topics/orders?defaults=true")["configs"], json!({}));
    let topics = get(&broker, &alice, "topics?details=true&search=orders");
    let details = &topics["topics"][0]["details"];
    assert!(details["cleanup_policy"].is_null() && details["records"] == 1, "{topics}");
    assert_nothing_was_denied(&broker);
}
