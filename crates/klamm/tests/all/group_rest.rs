//! `/api/v1/groups` with share groups, streams groups, groups of the consumer protocol, and groups whose members are not consumers.

use klamm_node::protocol::{
    Blob, JoinGroupRequest, SyncGroupRequest, join_group::JoinGroupRequestProtocol,
    sync_group::SyncGroupRequestAssignment,
};
use klamm_testing::{Broker, TempDir};
use serde_json::{Value, json};

use crate::{
    common::stores::start_over,
    members::{MEMBER, Worker, join_consumer_group},
    streams_member::StreamsMember,
    wire::send_request,
};

fn start(folder: &TempDir) -> Broker {
    let store = format!("file:{}", folder.file("data").display());
    start_over(&[store.clone(), store.clone(), store]).unwrap()
}

/// Calls a path below `/api/v1/groups` and checks the status. Returns the body, or null if there is none.
fn call(broker: &Broker, method: &str, path: &str, body: Option<Value>, status: u16) -> Value {
    let body =
        body.map(|body| format!("-H 'content-type: application/json' -d '{body}'")).unwrap_or_default();
    let url = format!("\"$HTTP/api/v1/groups{path}\"");
    let text = broker.run(&format!("curl -s --noproxy '*' -w '\\n%{{http_code}}' -X {method} {body} {url}"));
    let (body, found) = text.rsplit_once('\n').unwrap();
    assert_eq!(found.parse::<u16>().unwrap(), status, "{method} {path}: {body}");
    serde_json::from_str(body).unwrap_or_default()
}

fn get(broker: &Broker, path: &str) -> Value {
    call(broker, "GET", path, None, 200)
}

#[test]
fn groups_with_members_are_shown_and_refuse_changes() {
    let folder = TempDir::new();
    let broker = start(&folder);
    let _worker = Worker::half_done(&broker);
    broker.run("klamm group reset reports --topic jobs --to earliest --execute");
    let epoch = join_consumer_group(&broker, "billing", "jobs");

    // The members send no heartbeats, so the checks that need them run first, before their sessions expire.
    for (name, kind, assignor) in [("workers", "share", "simple"), ("billing", "consumer", "uniform")] {
        let group = get(&broker, &format!("/{name}"));
        assert_eq!(group["kind"], kind, "{group}");
        assert_eq!(group["assignor"], assignor, "{group}");
        assert_eq!(group["members"][0]["id"], MEMBER, "{group}");
        assert_eq!(group["members"][0]["partitions"], json!(["jobs[0]"]), "{group}");
        let reset = json!({"topic": "jobs", "to": "latest", "execute": true});
        call(&broker, "POST", &format!("/{name}/reset"), Some(reset), 409);
        assert_eq!(call(&broker, "DELETE", &format!("/{name}"), None, 409)["code"], "NON_EMPTY_GROUP");
    }
    assert_eq!(call(&broker, "DELETE", "/workers/offsets/jobs", None, 409)["code"], "NON_EMPTY_GROUP");
    assert_eq!(get(&broker, "/billing")["epoch"], epoch);
    // Of the seven records from the start offset on, two are already accepted.
    let offset = json!({"topic": "jobs", "partition": 0, "committed": 3, "end": 10, "lag": 5});
    assert_eq!(get(&broker, "/workers/offsets"), json!({"lag": 5, "offsets": [offset]}));

    for (kind, name, state) in
        [("share", "workers", "Stable"), ("consumer", "billing", "Stable"), ("classic", "reports", "Empty")]
    {
        let listed = get(&broker, &format!("?kind={kind}"));
        assert_eq!(listed["groups"], json!([{"name": name, "state": state, "kind": kind}]));
    }
    call(&broker, "GET", "?kind=queue", None, 400);
}

#[test]
fn share_offsets_are_reset_and_deleted() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm topic create jobs -p 1 && seq 10 | klamm produce jobs -q");
    let reset = |group: &str, offset: i64, share: bool, execute: bool, status: u16| {
        let body = json!({"topic": "jobs", "to": {"offset": offset}, "share": share, "execute": execute});
        call(&broker, "POST", &format!("/{group}/reset"), Some(body), status)
    };
    assert_eq!(reset("idle", 4, true, false, 200)["executed"], false);
    call(&broker, "GET", "/idle", None, 404);
    reset("idle", 4, true, true, 200);
    assert_eq!(get(&broker, "/idle")["kind"], "share");
    // An existing share group does not need `share` in the request.
    let moved = json!([{"topic": "jobs", "partition": 0, "current": 4, "new": 7}]);
    assert_eq!(reset("idle", 7, false, true, 200)["offsets"], moved);
    reset("reports", 0, false, true, 200);
    reset("reports", 0, true, true, 409);

    call(&broker, "DELETE", "/idle/offsets/jobs?partition=0", None, 400);
    assert_eq!(get(&broker, "/idle/offsets")["offsets"][0]["committed"], 7);
    call(&broker, "DELETE", "/idle/offsets/jobs", None, 204);
    assert_eq!(get(&broker, "/idle/offsets"), json!({"lag": 0, "offsets": []}));
    call(&broker, "DELETE", "/idle", None, 204);
    call(&broker, "GET", "/idle", None, 404);
}

#[test]
fn assignments_of_other_protocol_types_are_not_decoded() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm group list");
    let join = JoinGroupRequest {
        group_id: "workers".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "connect".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "sessioned".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = send_request(&broker, 3, &join).unwrap();
    let member_id = joined.member_id.to_string();
    let assignment = SyncGroupRequestAssignment {
        member_id: member_id.clone().into(),
        assignment: Blob::Borrowed(b"tasks"),
    };
    let sync = SyncGroupRequest {
        group_id: "workers".into(),
        generation_id: joined.generation_id,
        member_id: member_id.clone().into(),
        assignments: vec![assignment],
        ..Default::default()
    };
    assert!(send_request(&broker, 2, &sync).unwrap().error_code.is_ok(), "{joined:?}");
    assert_eq!(get(&broker, "/workers")["members"][0]["partitions"], json!([]));
    assert!(broker.run("klamm group describe workers -o json").contains(&member_id));
}

#[test]
fn a_streams_group_shows_its_tasks_and_topology() {
    let folder = TempDir::new();
    let broker = start(&folder);
    StreamsMember::running(&broker);

    let listed = json!([{"name": "counts", "state": "Stable", "kind": "streams", "members": 1, "lag": 3}]);
    assert_eq!(get(&broker, "?kind=streams&details=true")["groups"], listed);
    let group = get(&broker, "/counts");
    let streams = json!({
        "process": "first", "endpoint": "localhost:7070", "topology_epoch": 0,
        "active": ["0_0", "0_1", "1_0", "1_1"], "standby": [], "warmup": [],
    });
    assert_eq!(group["members"][0]["streams"], streams);
    // The task 0_1 has no partition in `views`.
    let partitions = ["clicks[0]", "clicks[1]", "counts-repartition[0]", "counts-repartition[1]", "views[0]"];
    assert_eq!(group["members"][0]["partitions"], json!(partitions));
    let stateful = json!({
        "id": "1", "sources": [], "repartition_sources": ["counts-repartition"], "repartition_sinks": [], "changelogs": ["counts-changelog"],
    });
    assert_eq!(group["topology"]["subtopologies"][1], stateful);
    assert_eq!(get(&broker, "/counts/diagnosis")["findings"], json!([]));
}

#[test]
fn the_diagnosis_names_the_missing_source_topic_of_a_streams_group() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm topic create clicks -p 2 && klamm group list");
    StreamsMember::join(&broker);

    let diagnosis = get(&broker, "/counts/diagnosis");
    assert_eq!(diagnosis["findings"][0]["cause"], "not_ready", "{diagnosis}");
    assert_eq!(diagnosis["findings"][0]["evidence"][1], "Source topic views does not exist.");
}
