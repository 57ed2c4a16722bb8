//! Tests of the registry's dedicated port, its rejection of bad HTTP requests, its format level requirement, and in-process access.

use klamm::{Config, Env, Klamm};
use serde_json::{Value, json};

use super::{
    Site, call_by_kafka,
    http::{Connection, MEDIA_TYPE_V1, call, get},
    schema,
};

const REGISTER: &str = "POST /subjects/orders-value/versions";
/// The largest request body that the registry accepts.
const BODY_BYTES_MAX: usize = 4 << 20;

#[test]
fn dedicated_port_serves_the_registry() {
    let site = Site::new();
    let broker = site.launch(1, "--registry", &["--http", ""]).ready();
    let order = schema(&["price"]);
    for probe in ["/livez", "/startupz"] {
        assert_eq!(get(&broker.http, probe).text, "ok\n");
    }
    for other in ["/metrics", "/api/v1/topics"] {
        get(&broker.http, other).check_error(404, "");
    }

    assert_eq!(get(&broker.http, "/subjects").ok(), json!([]));
    let id = call(&broker.http, REGISTER, &order).unwrap().ok()["id"].clone();
    let (status, found) =
        call_by_kafka(&broker, None, ("GET", "/subjects/orders-value/versions/1"), &Value::Null).unwrap();
    assert_eq!((status, &found["id"]), (200, &id));

    let send = |line: &str, headers: &[&str], body: &str| {
        Connection::open(&broker.http).unwrap().send(line, headers, body).unwrap()
    };
    let body = order.to_string();
    for media_type in [
        MEDIA_TYPE_V1,
        "application/vnd.schemaregistry+json",
        "Application/JSON; charset=utf-8",
        "application/octet-stream",
        "",
    ] {
        assert_eq!(
            send(REGISTER, &[&format!("Content-Type: {media_type}")], &body).ok()["id"],
            id,
            "{media_type}"
        );
    }
    assert_eq!(send(REGISTER, &[], &body).ok()["id"], id);
    send(REGISTER, &["Content-Type: application/x-www-form-urlencoded"], &body)
        .check_error(415, MEDIA_TYPE_V1);
    send(REGISTER, &[], &" ".repeat(BODY_BYTES_MAX + 1)).check_error(413, "at most");
    for (accept, media_type) in [
        ("*/*", MEDIA_TYPE_V1),
        ("application/json, text/plain", "application/json"),
        ("json", MEDIA_TYPE_V1),
    ] {
        let response = send("GET /subjects", &[&format!("Accept: {accept}")], "");
        assert_eq!(
            (response.ok(), response.header("content-type")),
            (json!(["orders-value"]), Some(media_type))
        );
    }

    send("GET /subjects", &["Host: rebound.example.com"], "").check_error(403, "http.allowed.hosts");
    let forged = send("DELETE /subjects/orders-value", &["Origin: http://other.example.com"], "");
    forged.check_error(403, "cross-origin");
    assert_eq!(get(&broker.http, "/subjects").ok(), json!(["orders-value"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_client_reaches_the_registry_without_a_socket() {
    let any_port = "127.0.0.1:0".to_owned();
    let config = Config {
        store: "memory:".to_owned(),
        listen: any_port.clone(),
        http: any_port.clone(),
        registry: any_port,
        ..Config::default()
    };
    let klamm = Klamm::start(config, Env::os()).await.unwrap();
    let body = schema(&["price"]).to_string().into();
    let response = klamm.client().call_registry("POST", "/subjects/orders-value/versions", body).await;
    assert_eq!(response.unwrap().map(|(status, _)| status), Some(200));
    let [http, own] =
        [klamm.http_address(), klamm.registry_address()].map(|address| address.unwrap().to_string());
    tokio::task::block_in_place(|| {
        for address in [&http, &own] {
            assert_eq!(get(address, "/subjects").ok(), json!(["orders-value"]));
        }
        let unknown = get(&http, "/api/v1/nothing");
        assert_eq!((unknown.status, &*unknown.text), (404, ""));
    });
    klamm.stop().await;
}

#[test]
fn deeply_nested_pattern_does_not_overflow_the_stack() {
    let site = Site::new();
    let broker = site.launch(1, "--http", &[]).ready();
    for (depth, status) in [(50, 200), (60, 200), (1000, 422)] {
        let pattern = format!("{}a{}", "(b|c".repeat(depth), ")*".repeat(depth));
        let body = json!({"schemaType": "JSON", "schema": json!({"pattern": pattern}).to_string()});
        let response = call(&broker.http, &format!("POST /subjects/s{depth}/versions"), &body).unwrap();
        assert_eq!(response.status, status, "depth {depth}");
    }
}
