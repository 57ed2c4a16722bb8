//! `audit.topic`: the brokers write their audit events to a topic in OCSF, and clients can only read it.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_conformance::{batch, records};
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::{DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, WriteTxnMarkersRequest};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use super::secured::{AUDIT_TOPIC, audit_events, cluster, connect, restart, to_create};
use super::{Fixture, basic};

const AUTHENTICATION: u32 = 3002;
const API_ACTIVITY: u32 = 6003;
/// The timestamp with which ListOffsets requests a partition's first offset.
const EARLIEST: i64 = -2;

/// Waits for an event with this message, and with `value` at the JSON pointer.
fn await_event(broker: &Fixture, message: &str, pointer: &str, value: &str) -> Value {
    let is_wanted = |event: &Value| {
        event["message"] == message && event.pointer(pointer).and_then(Value::as_str) == Some(value)
    };
    let found: RefCell<Option<Value>> = RefCell::new(None);
    wait_until(&format!("an event \"{message}\" has {value} at {pointer}"), || {
        found.replace(audit_events(broker).into_iter().find(is_wanted));
        found.borrow().is_some()
    });
    found.into_inner().unwrap()
}

fn await_event_of(broker: &Fixture, message: &str, user: &str) -> Value {
    await_event(broker, message, "/actor/user/name", user)
}

/// Asserts the fields that all events of broker 1 have.
fn assert_common_fields(event: &Value, class: u32, is_success: bool) {
    let (status, status_id) = if is_success { ("Success", 1) } else { ("Failure", 2) };
    assert_eq!(event["class_uid"], class, "{event}");
    assert_eq!(event["status"], status, "{event}");
    assert_eq!(event["status_id"], status_id, "{event}");
    assert_eq!(event["src_endpoint"]["ip"], "127.0.0.1", "{event}");
    assert_eq!(event["dst_endpoint"]["uid"], "1", "{event}");
    assert!(event["unmapped"].is_object(), "{event}");
    // A day's tolerance is enough to distinguish milliseconds from other units.
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!((event["time"].as_u64().unwrap() / 1000).abs_diff(now_s) < 86_400, "{event}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn events_arrive_as_ocsf() {
    let broker = Fixture::secured(&[AUDIT_TOPIC]).with_orders();
    broker.acls("alice", "allow", "create:topic describe:topic");
    let alice = broker.token("alice");
    assert!(broker.http(&alice, r#"POST /api/v1/topics {"name":"invoices"}"#).0 < 300);
    assert_eq!(broker.http(&alice, "DELETE /api/v1/topics/orders").0, 403);
    assert_eq!(broker.http(&basic("mallory:hunter2"), "GET /api/v1/topics").0, 401);

    let login = await_event_of(&broker, "login succeeded", "alice");
    assert_common_fields(&login, AUTHENTICATION, true);
    assert!(login["activity_id"] == 1 && login["user"]["name"] == "alice", "{login}");

    let failure = await_event(&broker, "login failed", "/user/name", "mallory");
    assert_common_fields(&failure, AUTHENTICATION, false);
    assert!(failure["activity_id"] == 1 && !failure.to_string().contains("hunter2"), "{failure}");

    let change = await_event_of(&broker, "topic created", "alice");
    assert_common_fields(&change, API_ACTIVITY, true);
    assert_eq!(change["resources"], json!([{"type": "topic", "name": "invoices"}]), "{change}");
    assert!(change["api"]["operation"].is_string(), "{change}");
    assert_eq!(change["unmapped"]["topic"], "invoices", "{change}");

    let denial = await_event(&broker, "access denied", "/unmapped/resource", "topic:orders");
    assert_common_fields(&denial, API_ACTIVITY, false);
    assert_eq!(denial["resources"], json!([{"type": "topic", "name": "orders"}]), "{denial}");
    assert!(denial["actor"]["user"]["name"] == "alice" && denial["api"]["operation"].is_string(), "{denial}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_super_user_can_only_read() {
    let broker = Fixture::secured(&[AUDIT_TOPIC]).with_orders();
    await_event(&broker, "topic created", "/resources/0/name", "orders");
    let admin = broker.token("admin");
    let mut raw = connect(&broker, &admin);
    let before = records(&raw.fetch("audit", 0, 0));
    assert!(!before.is_empty());
    assert_eq!(raw.topic("audit").partitions.len(), 1);

    let produced = raw.produce("audit", 0, batch(&["forged"])).error_code;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "audit".into(), partitions }];
    let trimmed = raw.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    let topic_names = vec!["audit".into()];
    let deleted = raw.call(5, &DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() });
    let topics = vec![WritableTxnMarkerTopic { name: "audit".into(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id: 1, topics, ..Default::default() }];
    let marked =
        raw.call(1, &WriteTxnMarkersRequest { markers }).markers[0].topics[0].partitions[0].error_code;
    for code in
        [produced, marked, trimmed.topics[0].partitions[0].error_code, deleted.responses[0].error_code]
    {
        assert!(code.is_err() && !code.is_retriable(), "{code}");
    }
    for request in [
        r#"POST /api/v1/topics/audit/records {"records":[{"value":"forged"}]}"#,
        "DELETE /api/v1/topics/audit",
    ] {
        let (status, body) = broker.http(&admin, request);
        assert!((400..500).contains(&status), "{request}: {status} {body}");
    }

    let after = records(&raw.fetch("audit", 0, 0));
    assert!(after.starts_with(&before), "{before:?}\n{after:?}");
    assert!(after.iter().all(|(_, value)| value != "forged"), "{after:?}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn reading_needs_the_right_to_read() {
    let broker = Fixture::secured(&[AUDIT_TOPIC]);
    await_event_of(&broker, "login succeeded", "admin");
    let alice = broker.token("alice");
    let access = || {
        let session: Value = serde_json::from_str(&broker.http(&alice, "GET /api/v1/session").1).unwrap();
        (
            connect(&broker, &alice).fetch("audit", 0, 0).error_code,
            broker.http(&alice, "GET /api/v1/topics/audit/partitions/0/records").0,
            session["audit_topic"].clone(),
        )
    };
    broker.acls("alice", "allow", "describe:cluster describe:topic");
    assert_eq!(access(), (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 403, Value::Null));
    broker.cli("acl allow alice read topic:audit").expect_success("allowing");
    assert_eq!(access(), (ErrorCode::NONE, 200, json!("audit")));
}

/// Logs a new user in at each broker, and waits for the events.
fn assert_each_broker_writes(brokers: &[Fixture; 3], round: &str) {
    for (index, broker) in brokers.iter().enumerate() {
        connect(broker, &broker.token(&format!("{round}-{index}")));
    }
    for (index, id) in ["1", "2", "3"].into_iter().enumerate() {
        let login = await_event_of(&brokers[1], "login succeeded", &format!("{round}-{index}"));
        assert_eq!(login["dst_endpoint"]["uid"], id, "{login}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_broker_writes_its_events_also_after_a_restart() {
    let mut brokers = cluster(&[AUDIT_TOPIC]);
    assert_each_broker_writes(&brokers, "before");
    // The other brokers must find the partition again when its leader restarts.
    let topic = connect(&brokers[1], &brokers[1].token("admin")).topic("audit");
    let leader = usize::try_from(topic.partitions[0].leader_id - 1).unwrap_or(0);
    restart(&mut brokers[leader]);
    assert_each_broker_writes(&brokers, "after");
    await_event_of(&brokers[1], "login succeeded", "before-0");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn only_trusted_proxies_name_the_client() {
    // The trusted proxies, the header, and the address that counts.
    let rows = [
        ("", "127.0.0.7", "127.0.0.1"),
        ("127.0.0.2", "127.0.0.7", "127.0.0.1"),
        ("127.0.0.1", "127.0.0.7", "127.0.0.7"),
        // The client itself may have sent the entries to the left of its own address.
        ("127.0.0.0/30", "127.0.0.9, 127.0.0.7, 127.0.0.2", "127.0.0.7"),
    ];
    for (proxies, forwarded, address) in rows {
        let broker = Fixture::secured(&[AUDIT_TOPIC, &format!("http.trusted.proxies={proxies}")]);
        let rule = json!({
            "principal": "User:alice",
            "permission": "allow",
            "operation": "describe",
            "resource": "cluster",
            "host": "127.0.0.7",
        });
        broker.admin(&format!("POST /api/v1/acls {}", json!([rule])));
        let login = format!("authorization: {}", broker.token("alice"));
        let header = format!("x-forwarded-for: {forwarded}");
        let (status, body) = broker.http_with(&["host: localhost", &login, &header], "GET /api/v1/cluster");
        assert_eq!(status == 200, address == "127.0.0.7", "{proxies}: {status} {body}");
        let event = await_event_of(&broker, "login succeeded", "alice");
        assert_eq!(event["src_endpoint"]["ip"], address, "{proxies}: {event}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_right_on_the_cluster_does_not_create_the_topic() {
    let broker = Fixture::secured(&[AUDIT_TOPIC]);
    let created = connect(&broker, &broker.token("admin")).call(7, &to_create("audit"));
    assert_eq!(created.topics[0].error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn retention_removes_old_events_and_its_change_is_audited() {
    let broker = Fixture::secured(&[AUDIT_TOPIC, "log.retention.check.interval.ms=100"]).with_orders();
    let retain = |ms: &str| {
        broker.admin(&format!("PATCH /api/v1/topics/audit {}", json!({"configs": {"retention.ms": ms}})));
    };
    let old = await_event(&broker, "topic created", "/resources/0/name", "orders");
    let end = connect(&broker, &broker.token("admin")).end("audit", 0);

    retain("1");
    wait_until("the old events are deleted", || {
        connect(&broker, &broker.token("admin")).offset("audit", 0, EARLIEST, -1).offset >= end
    });
    retain("3600000");
    broker.admin(r#"POST /api/v1/topics {"name":"later"}"#);
    await_event(&broker, "topic created", "/resources/0/name", "later");
    assert!(!audit_events(&broker).contains(&old));

    retain("7200000");
    let change =
        await_event(&broker, "topic configuration changed", "/unmapped/configs", "retention.ms=7200000");
    assert_eq!(change["resources"], json!([{"type": "topic", "name": "audit"}]), "{change}");
    assert_eq!(change["actor"]["user"]["name"], "admin", "{change}");
    // The short retention may have deleted the event of its own change, but the log keeps the line.
    let line = "topic configuration changed topic=audit configs=\"retention.ms=1\" principal=User:admin";
    assert!(broker.server.whole_log().contains(line));
}
