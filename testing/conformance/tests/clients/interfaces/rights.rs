//! The table of principals and operations. Each row names the rights that an operation needs. It must succeed with only those, and fail
//! without a login and for whoever has every right but one of those. A route or a call without a row fails the test.
//! Each row is checked with rules for the user, for a group of its token, for its role, and for a role of its group.

mod holders;
mod kafka;
mod prefix;

use std::collections::BTreeSet;

use klamm_conformance::{Raw, Server, run_klamm};
use klamm_protocol::{ErrorCode, GetTelemetrySubscriptionsRequest, PushTelemetryRequest};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use self::holders::{for_each_holder, rules, token_with_groups};
use super::Fixture;
use super::wire::{OK, PERMISSION_DENIED, UNAUTHENTICATED, field};

const RULES: &str =
    r#"[{"principal":"User:x","permission":"allow","operation":"read","resource":"topic:x"}]"#;

const TEAM_RULES: &str =
    r#"[{"principal":"Role:auditors","permission":"allow","operation":"all","resource":"topic:audit-*"}]"#;

const RESOURCES: &str = r#"{"execute":true,"yaml":"{apiVersion: klamm.io/v1alpha1, kind: KlammRole, metadata: {name: r}, spec: {members: ['User:x']}}"}"#;

const COPIER: &str = "read:topic write:topic read:group write:transactionalid";

const NO_TRANSACTION: &str = "has no open transaction";

/// The route, the body, what a success shows, and the rights beyond [`needs_cluster`]. Deletions come last.
#[rustfmt::skip]
const HTTP: &[(&str, &str, &str, &str)] = &[
    ("GET /metrics", "", "orders", "describe:topic"),
    ("GET /metrics", "", "billing", "describe:group"),
    ("GET /metrics", "", "kafka_consumergroup_lag{", "describe:topic describe:group"),
    ("GET /api/v1/cluster", "", "", ""),
    ("GET /api/v1/brokers/{id}/may-stop", "", "blockers", ""),
    ("GET /api/v1/storage", "", "", ""),
    ("GET /api/v1/check", "", r#""partitions":1"#, "describe:topic clusteraction:cluster|alter:cluster"),
    ("GET /api/v1/storage/classes", "", "memory", ""),
    ("GET /api/v1/overview", "", "billing", "describe:group describe:topic"),
    ("GET /api/v1/overview/history", "", r#""restricted":false"#, "describe:group describe:topic"),
    ("GET /api/v1/overview/cost", "", "monthly_dollars", ""),
    ("GET /api/v1/configs/details", "", "", "describeconfigs:cluster"),
    ("GET /api/v1/configs", "", "", "describeconfigs:cluster"),
    ("PATCH /api/v1/configs", r#"{"num.partitions":"2"}"#, "", "alterconfigs:cluster"),
    ("POST /api/v1/reload", "", "", "alterconfigs:cluster"),
    ("GET /api/v1/topics", "", "orders", "describe:topic"),
    ("POST /api/v1/topics/{topic}/truncate", r#"{"partitions":[{"partition":0,"before":0}],"execute":true}"#, "", "delete:topic"),
    ("POST /api/v1/topics", r#"{"name":"new"}"#, "", "create:topic"),
    ("GET /api/v1/topics/{topic}", "", "", "describe:topic"),
    ("PATCH /api/v1/topics/{topic}", r#"{"partitions":2}"#, "", "alter:topic"),
    ("PATCH /api/v1/topics/{topic}", r#"{"configs":{"retention.ms":"-1"}}"#, "", "alterconfigs:topic"),
    ("GET /api/v1/topics/{topic}", "", "retention.ms", "describe:topic describeconfigs:topic"),
    ("POST /api/v1/topics/{topic}/records", r#"{"records":[{"value":"ink"}]}"#, "", "write:topic"),
    ("GET /api/v1/topics/{topic}/partitions/{partition}/records", "", "pen", "read:topic"),
    ("GET /api/v1/topics/{topic}/partitions/{partition}/records/decoded", "", "value_error", "read:topic"),
    ("GET /api/v1/topics/{topic}/partitions/{partition}/offsets/{offset}", "", "", "read:topic"),
    ("GET /api/v1/topics/{topic}/scan", "", "pen", "read:topic"),
    // Without a cursor it reads no record, and only says where the partitions end.
    ("GET /api/v1/topics/{topic}/tail", "", "cursor", "describe:topic"),
    ("GET /api/v1/topics/{topic}/template", "", "json", "describe:topic"),
    ("GET /api/v1/topics/{topic}/configs", "", "retention.ms", "describeconfigs:topic"),
    ("GET /api/v1/topics/{topic}/storage", "", "bytes", "describe:topic"),
    // There is no such transaction, which only a reader of the topic learns.
    ("POST /api/v1/transactions/abort", r#"{"topic":"orders","partition":0,"producer":1,"offset":0}"#, NO_TRANSACTION, "read:topic"),
    ("GET /api/v1/groups/{group}/diagnosis", "", r#""observed":true"#, "describe:group describe:topic"),
    ("GET /api/v1/groups", "", "billing", "describe:group"),
    ("GET /api/v1/groups/{group}", "", "orders", "describe:group describe:topic"),
    ("GET /api/v1/groups/{group}/offsets", "", "orders", "describe:group describe:topic"),
    ("GET /api/v1/groups/{group}/configs", "", "consumer.session.timeout.ms", "describeconfigs:group"),
    ("PATCH /api/v1/groups/{group}/configs", r#"{"consumer.session.timeout.ms":"50000"}"#, "", "alterconfigs:group"),
    // The reset gives the group an offset again.
    ("DELETE /api/v1/groups/{group}/offsets/{topic}", "", "", "delete:group read:topic"),
    ("POST /api/v1/groups/{group}/reset", r#"{"topic":"orders","to":"latest","execute":true}"#, "", "read:group read:topic"),
    ("GET /api/v1/users", "", "admin", ""),
    ("PUT /api/v1/users/{user}", r#"{"password":"wonderland"}"#, "", "alter:cluster"),
    ("GET /api/v1/acls", "", "", ""),
    ("POST /api/v1/acls/check", r#"{"principal":"User:x","operation":"read","resource":"topic:x"}"#, "no_rule", ""),
    ("POST /api/v1/acls", RULES, "", "alter:cluster"),
    ("POST /api/v1/roles/{role}/members", r#"["User:x","Group:y"]"#, "", "alter:cluster"),
    ("GET /api/v1/roles", "", "auditors", ""),
    ("GET /api/v1/roles/{role}", "", "Group:y", ""),
    ("POST /api/v1/acls", TEAM_RULES, "", "alter:cluster"),
    ("PUT /api/v1/teams/{team}/caps", r#"{"partitions":7}"#, "", "alter:cluster"),
    ("GET /api/v1/teams", "", "audit-", ""),
    ("GET /api/v1/export", "", "auditors", "describeconfigs:cluster"),
    ("POST /api/v1/apply", RESOURCES, "changes", "describeconfigs:cluster alter:cluster"),
    ("GET /api/v1/clients", "", "rows", ""),
    ("POST /api/v1/topics/{topic}/copy", r#"{"to":"orders","range":{"until_offset":1},"execute":true}"#, "remaining", COPIER),
    ("POST /api/v1/topics/{topic}/redrive", r#"{"to":"orders","execute":true}"#, "remaining", COPIER),
    ("GET /api/v1/quotas", "", "", "describeconfigs:cluster"),
    ("PUT /api/v1/quotas", r#"{"user":"alice","produce":1000}"#, "", "alterconfigs:cluster"),
    // SOURCE stands for a second broker of the test's.
    ("PUT /api/v1/mirrors/{name}", r#"{"source":{"bootstrap":["SOURCE"]}}"#, "payments", "alter:cluster"),
    ("GET /api/v1/mirrors", "", "standby", "describeconfigs:cluster|alter:cluster"),
    ("GET /api/v1/mirrors/{name}", "", "standby", "describeconfigs:cluster|alter:cluster"),
    ("POST /api/v1/mirrors/{name}/verification", "{}", "differences", "alter:cluster"),
    ("GET /api/v1/mirrors/{name}/verification", "", "differences", "describeconfigs:cluster|alter:cluster"),
    ("POST /api/v1/mirrors/{name}/promotion", r#"{"force":true}"#, "promoted", "alter:cluster"),
    ("DELETE /api/v1/mirrors/{name}", "", "read_only_topics", "alter:cluster"),
    ("DELETE /api/v1/acls", RULES, "", "alter:cluster"),
    ("DELETE /api/v1/roles/{role}/members", r#"["User:x"]"#, "", "alter:cluster"),
    ("DELETE /api/v1/roles/{role}", "", "", "alter:cluster"),
    ("DELETE /api/v1/users/{user}", "", "", "alter:cluster"),
    ("DELETE /api/v1/groups/{group}", "", "", "delete:group"),
    ("DELETE /api/v1/topics/{topic}", "", "", "delete:topic"),
];

/// Whether a route needs `describe:cluster`. The others serve a user who has rights only on some topics and groups.
fn needs_cluster(route: &str) -> bool {
    let paths = ["topics", "groups", "transactions", "storage/classes", "clients"];
    !paths.iter().any(|path| route.contains(&format!(" /api/v1/{path}")))
}

/// All of the OpenAPI description but the health probes, as `METHOD PATH`.
pub(super) fn routes(broker: &Fixture) -> BTreeSet<String> {
    let description: Value = serde_json::from_str(&broker.admin("GET /api/v1/openapi.json")).unwrap();
    let mut routes = BTreeSet::new();
    let paths = description["paths"].as_object().unwrap().iter();
    for (path, methods) in
        paths.filter(|(path, _)| !["/livez", "/startupz", "/readyz", "/stopz"].contains(&path.as_str()))
    {
        routes.extend(
            methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())),
        );
    }
    routes
}

pub(super) fn with_names(route: &str) -> String {
    let names = [
        ("{topic}", "orders"),
        ("{partition}", "0"),
        ("{offset}", "0"),
        ("{id}", "1"),
        ("{group}", "billing"),
        ("{user}", "alice"),
        ("{role}", "auditors"),
        ("{team}", "auditors"),
        ("{name}", "standby"),
    ];
    names.into_iter().fold(route.to_owned(), |route, (parameter, name)| route.replace(parameter, name))
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_http_route_has_a_row() {
    let broker = Fixture::secured(&[]);
    // The console's login needs no right; testing/conformance/console tests it.
    for route in routes(&broker).into_iter().filter(|route| !route.ends_with("/api/v1/session")) {
        let needs_feature = route == "POST /api/v1/sql" || route.starts_with("GET /api/v1/iceberg/");
        assert!(needs_feature || HTTP.iter().any(|row| row.0 == route), "{route} has no row");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_http_route_needs_its_rights() {
    let source = Server::start(&[]);
    let address = source.addr();
    run_klamm(&["topic", "create", "payments", "-b", address], &[]).expect_success("creating a topic");
    for_each_holder(|broker, checker| {
        for &(route, body, shows, rights) in HTTP {
            let body = body.replace("SOURCE", address);
            let cluster = if needs_cluster(route) { "describe:cluster " } else { "" };
            checker.check(route, format!("{cluster}{rights}").trim_end(), |login| {
                let (status, body) = broker.http(login, &format!("{} {body}", with_names(route)));
                let is_denied =
                    matches!(status, 401 | 403) || status == 422 && body.to_lowercase().contains("authoriz");
                assert!(
                    status < 300 || is_denied || body.contains(NO_TRANSACTION),
                    "{route}: {status} {body}"
                );
                !is_denied && body.contains(shows)
            });
        }
    });
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_grpc_call_needs_its_rights() {
    let (orders, billing) = (field(1, "orders"), field(1, "billing"));
    let publish = [orders.clone(), field(2, field(3, "ink"))].concat();
    let from_earliest = [orders.clone(), vec![4 << 3, 1]].concat();
    // The call, its request, what a success shows, and the rights.
    let rows = [
        ("CreateTopic", field(1, "new"), "", "create:topic"),
        ("ListTopics", vec![], "orders", "describe:topic"),
        ("Publish", publish.clone(), "", "write:topic"),
        ("PublishStream", publish, "", "write:topic"),
        ("Register", billing.clone(), "orders", "describe:group describe:topic"),
        ("Subscribe", [field(1, "new"), field(2, "orders")].concat(), "", "read:group read:topic"),
        ("UpdateOffset", [billing, field(2, &orders)].concat(), "", "read:group read:topic"),
        ("GetMetrics", vec![], "orders", "describe:topic"),
        ("GetMetrics", vec![], "billing", "describe:group"),
        ("Consume", from_earliest, "pen", "read:topic"),
        ("Consume", [orders, field(2, "billing")].concat(), "pen", "read:group read:topic"),
        ("DeleteTopic", field(1, "new"), "", "delete:topic"),
    ];
    let proto = include_str!("../../../../../crates/grpc/proto/klamm/v1/broker.proto");
    for (method, _) in proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('(')) {
        assert!(method == "Acknowledge" || rows.iter().any(|row| row.0 == method), "{method} has no row");
    }
    for_each_holder(|broker, checker| {
        let grpc = broker.grpc();
        for &(method, ref request, shows, rights) in &rows {
            checker.check(method, rights, |login| {
                let mut call = grpc.call(login, method, request);
                loop {
                    match call.read() {
                        Ok(bytes) if String::from_utf8_lossy(&bytes).contains(shows) => return true,
                        Ok(_) => {}
                        Err(OK | PERMISSION_DENIED | UNAUTHENTICATED) => return false,
                        Err(status) => panic!("{method}: status {status}"),
                    }
                }
            });
        }
    });
}

#[test]
#[ignore = "needs clients: ./test main"]
fn only_the_user_of_a_stream_acknowledges() {
    let broker = Fixture::secured(&[]).with_orders();
    let grpc = broker.grpc();
    let mut stream = grpc.call(&broker.token("admin"), "Consume", &field(2, "billing"));
    // The first response has only the consumer's name, in the field where a request has it.
    let first = stream.read().unwrap();
    let acknowledge =
        |login: String| grpc.call(&login, "Acknowledge", &first[5..][..usize::from(first[4])]).status();
    let logins = [String::new(), broker.token("bob"), broker.token("admin")];
    assert_eq!(logins.map(acknowledge), [UNAUTHENTICATED, PERMISSION_DENIED, OK]);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_user_acknowledges_with_the_rights_of_a_group() {
    let broker = holders::start().with_orders();
    let acls = rules("Group:finance", "allow", "read:group read:topic");
    broker.admin(&format!("POST /api/v1/acls {}", json!(acls)));
    let grpc = broker.grpc();
    let login = token_with_groups(&broker, "alice", &["finance", "staff"]);
    let mut stream = grpc.call(&login, "Consume", &field(2, "billing"));
    let mut received: Vec<u8> = Vec::new();
    while !String::from_utf8_lossy(&received).contains("pen") {
        received.extend_from_slice(&stream.read().unwrap());
    }
    // The first response has the consumer's name. The position is offset 0 of partition 0, which are the defaults.
    let consumer = received[5..][..usize::from(received[4])].to_vec();
    let request = [consumer, field(2, field(1, "orders"))].concat();
    let acknowledge = |user: &str, groups: &[&str]| {
        grpc.call(&token_with_groups(&broker, user, groups), "Acknowledge", &request).status()
    };
    assert_eq!(acknowledge("bob", &["finance", "staff"]), PERMISSION_DENIED, "another member of the group");
    assert_eq!(acknowledge("alice", &["staff"]), PERMISSION_DENIED, "the user without the group");
    assert_eq!(acknowledge("alice", &["staff", "finance"]), OK, "a new token with the same groups");
    wait_until("the offset is committed", || {
        broker.admin("GET /api/v1/groups/billing/offsets").contains(r#""committed":1"#)
    });
}

#[test]
#[ignore = "needs clients: ./test main"]
fn metrics_of_clients_name_only_visible_topics() {
    let broker = Fixture::open(&["authorization=acls", "super.users=User:ANONYMOUS"]);
    run_klamm(&["config", "set", "--client-metrics", "all", "metrics=*", "-b", broker.server.addr()], &[])
        .expect_success("subscribing");
    // OTLP: a gauge with one point, which has a label and the value 0.
    let label = [field(1, "topic"), field(2, field(1, "orders"))].concat();
    let point = [field(7, label), vec![(4 << 3) | 1], vec![0; 8]].concat();
    let metrics = field(1, field(2, field(2, [field(1, "sent"), field(5, field(1, point))].concat())));
    let mut raw = Raw::connect(broker.server.addr());
    let subscription = raw.call(0, &GetTelemetrySubscriptionsRequest::default());
    let push = PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        metrics: metrics.as_slice().into(),
        ..Default::default()
    };
    assert_eq!(raw.call(0, &push).error_code, ErrorCode::NONE);
    for (right, is_shown) in [("describe:cluster", false), ("describe:topic", true)] {
        broker.acls("alice", "allow", right);
        let (status, body) = broker.http(&broker.token("alice"), "GET /metrics");
        assert_eq!((status, body.contains("orders")), (200, is_shown), "{right}");
    }
}
