//! The registry's authentication, ACLs, audit lines and metrics, over HTTP and on the Kafka listener.

use std::{fs, time::UNIX_EPOCH};

use klamm_testing::{Issuer, eventually};
use serde_json::{Value, json};

use super::{
    Site, call_by_kafka,
    http::{Connection, Response, get},
    schema,
};

/// Basic credentials for `admin:secret`, `alice:wonderland`, `alice:glass` and `alice:wrong`.
const ADMIN: &str = "Basic YWRtaW46c2VjcmV0";
const ALICE: &str = "Basic YWxpY2U6d29uZGVybGFuZA==";
const GLASS: &str = "Basic YWxpY2U6Z2xhc3M=";
const WRONG: &str = "Basic YWxpY2U6d3Jvbmc=";
/// Basic credentials with an empty user and an empty password.
const EMPTY: &str = "Basic Og==";
const FLAGS: [&str; 4] = ["--listen", "SASL_PLAINTEXT://127.0.0.1:0", "-c", "sasl.first.user=admin:secret"];

#[test]
fn empty_credentials_are_anonymous() {
    let site = Site::new();
    let broker = site.launch(1, "--http", &[]).ready();
    let status = |authorization| {
        let mut connection = Connection::open(&broker.http).unwrap();
        connection.authorization = Some(authorization);
        connection.call("POST /subjects/orders-value/versions", &schema(&["price"])).unwrap().status
    };
    assert_eq!([EMPTY, WRONG].map(status), [200, 401]);
}

#[test]
fn subjects_use_the_permissions_of_their_topics() {
    let site = Site::new();
    let issuer = Issuer::default();
    fs::write(site.0.file("keys"), issuer.keys()).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", site.0.file("keys").display());
    let tokens = [
        &keys,
        Issuer::SETTING,
        "sasl.oauthbearer.expected.audience=klamm",
        "sasl.oauthbearer.shared.users=alice",
    ];
    let tokens = tokens.map(|setting| ["-c", setting]);
    let broker = site.launch(1, "--http", &[&FLAGS, tokens.as_flattened()].concat()).ready();
    let connect = |authorization| {
        let mut connection = Connection::open(&broker.http).unwrap();
        connection.authorization = Some(authorization);
        connection
    };
    let call = |authorization, line: &str, body: &Value| connect(authorization).call(line, body).unwrap();
    let administer = |line: &str, body: Value| {
        let response = call(ADMIN, line, &body);
        assert!((200..300).contains(&response.status), "{line}: {response:?}");
    };
    let allow = |operation: &str, resource: &str| {
        let rule = json!({"principal": "User:alice", "permission": "allow", "operation": operation, "resource": resource});
        administer("POST /api/v1/acls", json!([rule]));
    };
    let alice = |line: &str, body: &Value| -> Response { call(ALICE, line, body) };
    let (nothing, order, level) = (Value::Null, schema(&["price"]), json!({"compatibility": "FULL"}));
    administer("PUT /api/v1/users/alice", json!({"password": "wonderland"}));
    administer("POST /subjects/salaries-value/versions", schema(&["salary"]));

    let anonymous = get(&broker.http, "/subjects");
    anonymous.check_error(401, "log in");
    assert_eq!(anonymous.header("www-authenticate"), Some("basic realm=\"klamm\""));
    assert!(call_by_kafka(&broker, None, ("GET", "/subjects"), &nothing).is_err());

    // Alice has no permission on the cluster, but may read the global configuration.
    assert_eq!(alice("GET /config", &nothing).ok()["compatibilityLevel"], "BACKWARD");
    alice("POST /subjects/orders-value/versions", &order).check_error(403, "on topic:orders");
    allow("write", "topic:orders");
    let id = alice("POST /subjects/orders-value/versions", &order).ok()["id"].clone();
    assert_eq!(alice("GET /subjects", &nothing).ok(), json!(["orders-value"]));
    alice("GET /subjects/salaries-value/versions/1", &nothing).check_error(403, "on topic:salaries");
    alice("PUT /config/orders-value", &level).check_error(403, "on topic:orders");
    allow("AlterConfigs", "topic:orders");
    assert_eq!(alice("PUT /config/orders-value", &level).ok()["compatibility"], "FULL");
    alice("PUT /config", &level).check_error(403, "on cluster");
    alice("DELETE /subjects/orders-value", &nothing).check_error(403, "on topic:orders");
    allow("delete", "topic:orders");

    let by_kafka =
        |request, body| call_by_kafka(&broker, Some(("alice", "wonderland")), request, body).unwrap();
    let (status, registered) = by_kafka(("POST", "/subjects/orders-key/versions"), &order);
    assert_eq!((status, &registered["id"]), (200, &id));
    assert_eq!(by_kafka(("POST", "/subjects/salaries-key/versions"), &order).0, 403);
    assert_eq!(alice("DELETE /subjects/orders-value", &nothing).ok(), json!([1]));

    let metrics = call(ADMIN, "GET /metrics", &nothing).text;
    let value = |series: &str| {
        let line = metrics.lines().find(|line| line.starts_with(series));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .unwrap_or_else(|| panic!("no {series} in\n{metrics}"))
    };
    assert_eq!([value("klamm_registry_subjects"), value("klamm_registry_schemas")], [2, 2]);
    assert!(value("klamm_registry_schema_bytes") > 100);
    let requests =
        [200, 401, 403].map(|status| value(&format!("klamm_registry_requests_total{{status=\"{status}\"}}")));
    assert_eq!(requests, [7, 1, 6]);

    for words in [
        &["schema registry changed", "orders-value", "User:alice", "http"][..],
        &["schema registry changed", "orders-key", "User:alice", "billing"],
        &["access denied", "User:alice", "topic:orders"],
    ] {
        let is_logged = |line: &str| words.iter().all(|word| line.contains(word));
        eventually(|| {
            site.log(1).lines().any(is_logged).then_some(()).ok_or_else(|| format!("no line with {words:?}"))
        });
    }

    // A connection caches its login, but only for the same credentials, and only while they are valid.
    let mut kept = Connection::open(&broker.http).unwrap();
    let mut status = |authorization: &str| {
        let header = format!("Authorization: {authorization}");
        kept.send("GET /config", &[&header], "").unwrap().status
    };
    assert_eq!([ALICE, WRONG, "", ALICE, EMPTY].map(&mut status), [200, 401, 401, 200, 401]);
    administer("PUT /api/v1/users/alice", json!({"password": "glass"}));
    assert_eq!([ALICE, GLASS].map(&mut status), [401, 200]);
    administer("DELETE /api/v1/users/alice", Value::Null);
    assert_eq!(status(GLASS), 401);
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let (token, expires) = eventually(|| {
        let expires = now() + 2;
        let claims = json!({"sub": "alice", "aud": "klamm", "iat": now(), "exp": expires});
        let token = format!("Bearer {}", issuer.token(&claims.to_string()));
        (status(&token) == 200).then_some((token, expires)).ok_or_else(|| "no token logs in".to_owned())
    });
    eventually(|| (now() >= expires).then_some(()).ok_or_else(|| "the token is valid".to_owned()));
    assert_eq!(status(&token), 401);
}
