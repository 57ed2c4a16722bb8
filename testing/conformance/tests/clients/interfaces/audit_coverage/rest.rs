//! The routes of `/api/v1/openapi.json`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use klamm_conformance::{Server, run_klamm};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use super::Class::{Change, Elsewhere, Read, Traffic};
use super::{FORWARDED, Table, Trail, USER, start};
use crate::interfaces::secured::{begin_transaction, connect};
use crate::interfaces::{Fixture, LIMIT};

/// The routes of all methods but GET.
const ROUTES: Table = &[
    (Read, &["POST /api/v1/acls/check", "POST /api/v1/mirrors/{name}/verification"]),
    (Traffic, &["POST /api/v1/topics/{topic}/records", "POST /api/v1/topics/{topic}/redrive"]),
    // SQL needs a binary with the feature `sql`. `testing/conformance/sql/test_access.py` checks its events.
    (Elsewhere, &["POST /api/v1/sql"]),
    (Change("login succeeded"), &["POST /api/v1/session"]),
    (Change("logged out"), &["DELETE /api/v1/session"]),
    (Change("broker configuration changed"), &["PATCH /api/v1/configs"]),
    (Change("reload requested"), &["POST /api/v1/reload"]),
    (
        Change("topic created"),
        &["POST /api/v1/topics", "POST /api/v1/topics/{topic}/copy", "POST /api/v1/apply"],
    ),
    (Change("partitions added"), &["PATCH /api/v1/topics/{topic}"]),
    (Change("topic deleted"), &["DELETE /api/v1/topics/{topic}"]),
    (Change("records deleted"), &["POST /api/v1/topics/{topic}/truncate"]),
    (Change("transaction aborted"), &["POST /api/v1/transactions/abort"]),
    (Change("group configuration changed"), &["PATCH /api/v1/groups/{group}/configs"]),
    (Change("committed offsets deleted"), &["DELETE /api/v1/groups/{group}/offsets/{topic}"]),
    (Change("committed offsets reset"), &["POST /api/v1/groups/{group}/reset"]),
    (Change("group deleted"), &["DELETE /api/v1/groups/{group}"]),
    (Change("password changed"), &["PUT /api/v1/users/{user}"]),
    (Change("user deleted"), &["DELETE /api/v1/users/{user}"]),
    (Change("access control list changed"), &["POST /api/v1/acls", "DELETE /api/v1/acls"]),
    (Change("quotas changed"), &["PUT /api/v1/quotas"]),
    (Change("role changed"), &["POST /api/v1/roles/{role}/members", "DELETE /api/v1/roles/{role}/members"]),
    (Change("role changed"), &["DELETE /api/v1/roles/{role}", "PUT /api/v1/teams/{team}/caps"]),
    (Change("mirror changed"), &["PUT /api/v1/mirrors/{name}", "DELETE /api/v1/mirrors/{name}"]),
    (Change("mirror changed"), &["POST /api/v1/mirrors/{name}/promotion"]),
];

const RULES: &str =
    r#"[{"principal":"User:x","permission":"allow","operation":"read","resource":"topic:x"}]"#;

/// The changes that need no preparation, with their bodies, in the order in which they are made.
const CHANGES: &[(&str, &str)] = &[
    ("POST /api/v1/reload", ""),
    ("POST /api/v1/topics", r#"{"name":"new"}"#),
    ("POST /api/v1/topics/{topic}/copy", r#"{"to":"copied","execute":true}"#),
    (
        "POST /api/v1/apply",
        r#"{"execute":true,"yaml":"{apiVersion: klamm.io/v1alpha1, kind: KlammTopic, metadata: {name: a}, spec: {}}"}"#,
    ),
    ("PATCH /api/v1/configs", r#"{"num.partitions":"2"}"#),
    ("PATCH /api/v1/topics/{topic}", r#"{"partitions":2}"#),
    ("PATCH /api/v1/groups/{group}/configs", r#"{"consumer.session.timeout.ms":"50000"}"#),
    ("DELETE /api/v1/groups/{group}/offsets/{topic}", ""),
    ("POST /api/v1/groups/{group}/reset", r#"{"topic":"orders","to":"earliest","execute":true}"#),
    ("DELETE /api/v1/groups/{group}", ""),
    ("POST /api/v1/topics/{topic}/truncate", r#"{"all":true,"execute":true}"#),
    ("DELETE /api/v1/topics/{topic}", ""),
    ("PUT /api/v1/users/{user}", r#"{"password":"wonderland"}"#),
    ("DELETE /api/v1/users/{user}", ""),
    ("POST /api/v1/acls", RULES),
    ("DELETE /api/v1/acls", RULES),
    ("PUT /api/v1/quotas", r#"{"user":"alice","produce":1000}"#),
    ("POST /api/v1/roles/{role}/members", r#"["User:alice","Group:finance"]"#),
    ("DELETE /api/v1/roles/{role}/members", r#"["User:alice"]"#),
    (
        "POST /api/v1/acls",
        r#"[{"principal":"Role:readers","permission":"allow","operation":"all","resource":"topic:r-*"}]"#,
    ),
    ("PUT /api/v1/teams/{team}/caps", r#"{"partitions":7}"#),
    ("DELETE /api/v1/roles/{role}", ""),
];

fn routes(broker: &Fixture) -> Vec<String> {
    let description: Value = serde_json::from_str(&broker.admin("GET /api/v1/openapi.json")).unwrap();
    let mut routes = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys().filter(|method| method.as_str() != "get");
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    routes
}

fn change(trail: &mut Trail<'_>, route: &str, body: &str) {
    let names = [
        ("{topic}", "orders"),
        ("{group}", "billing"),
        ("{user}", "alice"),
        ("{role}", "readers"),
        ("{team}", "readers"),
        ("{name}", "standby"),
    ];
    let request = names.into_iter().fold(route.to_owned(), |route, (key, name)| route.replace(key, name));
    trail.http(route, &format!("{request} {body}"));
}

/// Logs in as the console does, and returns the whole response.
fn begin_session(broker: &Fixture, proxy: &str, body: &str) -> String {
    let head = format!("POST /api/v1/session HTTP/1.0\r\nhost: localhost\r\n{proxy}");
    let length = body.len();
    let request =
        format!("{head}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}");
    let (mut stream, mut response) = (TcpStream::connect(broker.address("http")).unwrap(), String::new());
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn log_in_and_out(broker: &Fixture, trail: &mut Trail<'_>) {
    broker.admin(&format!("PUT /api/v1/users/{USER} {}", json!({"password": "songs"})));
    let proxy = format!("x-forwarded-for: {FORWARDED}");
    let response = begin_session(broker, &proxy, &json!({"user": USER, "password": "songs"}).to_string());
    trail.expect("POST /api/v1/session", &response);
    let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let cookie = format!("cookie: {}", cookie.expect("the login sets a cookie"));
    let (status, body) = broker.http_with(&["host: localhost", &proxy, &cookie], "DELETE /api/v1/session");
    assert_eq!(status, 204, "{body}");
    trail.expect("DELETE /api/v1/session", &body);
}

fn abort_transaction(broker: &Fixture, trail: &mut Trail<'_>) {
    let mut producer = connect(broker, &broker.token("admin"));
    let open = begin_transaction(&mut producer, "stuck", "orders").unwrap();
    let body =
        json!({"topic": "orders", "partition": 0, "producer": open.producer_id, "offset": open.offset});
    change(trail, "POST /api/v1/transactions/abort", &body.to_string());
}

fn run_mirror(broker: &Fixture, trail: &mut Trail<'_>) {
    let source = Server::start(&[]);
    run_klamm(&["topic", "create", "payments", "-b", source.addr()], &[]).expect_success("creating a topic");
    let settings = json!({"source": {"bootstrap": [source.addr()]}});
    change(trail, "PUT /api/v1/mirrors/{name}", &settings.to_string());
    wait_until("the mirror has created the topic", || {
        broker.http(&broker.token("admin"), "GET /api/v1/topics/payments").0 == 200
    });
    change(trail, "POST /api/v1/mirrors/{name}/promotion", r#"{"force":true}"#);
    change(trail, "DELETE /api/v1/mirrors/{name}", "");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_has_an_event() {
    let broker = start();
    let mut trail = Trail::new(&broker, ROUTES, &routes(&broker), FORWARDED);
    log_in_and_out(&broker, &mut trail);
    abort_transaction(&broker, &mut trail);
    for &(route, body) in CHANGES {
        change(&mut trail, route, body);
    }
    run_mirror(&broker, &mut trail);
    trail.finish();
}
