//! Tests of conditions on the fields of decoded records, through the command line and REST.

use klamm_testing::free_address;
use serde_json::{Value, json};

use super::{Broker, ORDER, with_http};

const AVRO: &str = r#"{"type":"record","name":"Sale","fields":[
    {"name":"id","type":"long"},
    {"name":"status","type":{"type":"enum","name":"Status","symbols":["OPEN","PAID"]}},
    {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
    {"name":"customer","type":["null",{"type":"record","name":"Customer","fields":[{"name":"city","type":"string"}]}],"default":null},
    {"name":"skus","type":{"type":"array","items":"string"},"default":[]}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
    message Sale { int64 id = 1; Status status = 2; double total = 3; google.protobuf.Timestamp at = 4; Customer customer = 5; repeated string skus = 6; }
    enum Status { OPEN = 0; PAID = 1; }
    message Customer { string city = 1; }"#;
const SALES: &str = r#"{"id":9007199254740992,"status":"OPEN","total":250,"at":"2026-01-31T10:00:00Z"}
{"id":9007199254740993,"status":"PAID","total":100.01,"at":"2026-01-31T10:00:00.5Z","customer":{"city":"K\u00f6ln"},"skus":["a","b"]}
{"id":3,"status":"PAID","total":100,"at":"2026-01-30T10:00:00Z","customer":{"city":"Bonn"},"skus":["b"]}
"#;

impl Broker {
    /// Returns the offsets that `klamm consume` prints for a condition.
    fn consumed(&self, topic: &str, condition: &str, flags: &str) -> String {
        self.run_ok(&format!("consume|{topic}|-e|-f|%o|--where|{condition}|{flags}"), "")
    }

    /// Returns the offsets that a route below `/api/v1/topics/` lists for a condition, or else its status and its error.
    fn listed(&self, http: &str, route: &str, condition: &str) -> String {
        let condition: String = condition.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let (status, body) = self.curl(&format!("http://{http}/api/v1/topics/{route}where={condition}"), "");
        let body: Value = serde_json::from_str(&body).unwrap();
        match body["records"].as_array() {
            Some(records) => records.iter().map(|record| record["offset"].to_string()).collect(),
            None => format!("{status} {}", body["error"]),
        }
    }
}

#[test]
fn fields_mean_the_same_in_all_formats() {
    let (broker, http) = with_http(&[]);
    broker.run_ok("produce|plain", SALES);
    for (format, schema) in [("avro", AVRO), ("protobuf", PROTOBUF), ("json", r#"{"type":"object"}"#)] {
        broker.run_ok(&format!("schema|register|{format}-value|-|-t|{format}"), schema);
        broker.run_ok(&format!("produce|{format}|--encode"), SALES);
    }
    for topic in ["plain", "avro", "protobuf", "json"] {
        // Binary data, a record that fits no schema, and a tombstone have no fields.
        let odd = json!({"records": [{"value_base64": "AX9/f39/f39/f39/f39/f39/fwI="}, {"value_base64": "AAAAAAH/"}, {"value": null}]});
        assert_eq!(
            broker.curl(&format!("http://{http}/api/v1/topics/{topic}/records"), &odd.to_string()).0,
            200
        );
        let (page, scan) = (format!("{topic}/partitions/0/records?"), format!("{topic}/scan?"));
        for (condition, offsets) in [
            ("value.status = 'PAID' AND value.total > 100", "1"),
            ("value.status = 'OPEN' or value.skus[0] = 'b'", "02"),
            ("value.id = 9007199254740993 and value.customer.city = 'Köln'", "1"),
            ("value.at > '2026-01-31T11:00:00+01:00'", "1"),
            ("value.customer.\"city\" is null", "0345"),
            ("text(value) like '%\"PAID\"%'", "12"),
        ] {
            assert_eq!(broker.listed(&http, &page, condition), offsets, "{topic}: {condition}");
        }
        assert_eq!(broker.consumed(topic, "value.total <= 100.01", ""), "12", "{topic}");
        // Only the routes that show decoded text search it with a plain `like`.
        let search = "key like '%PAID%' or value like '%PAID%'";
        assert_eq!(broker.listed(&http, &scan, search), "12", "{topic}");
        assert_eq!(broker.listed(&http, &format!("{topic}/tail?cursor=8_0.0.0&"), search), "21", "{topic}");
        let stored = if matches!(topic, "plain" | "json") { "12" } else { "" };
        assert_eq!(broker.listed(&http, &page, search), stored, "{topic}");
    }
}

#[test]
fn ids_are_looked_up_in_the_context_of_the_topic_or_in_the_named_one() {
    let (broker, http) = with_http(&[]);
    broker.run_ok("schema|register|other-value|-|-t|avro", ORDER.replace(r#""n""#, r#""m""#));
    broker.run_ok("schema|register|:.east:orders-value|-|-t|avro", ORDER);
    broker.run_ok("schema|register|:.west:sums|-|-t|avro", ORDER.replace(r#""n""#, r#""sum""#));
    broker.run_ok("produce|orders|--encode|--subject|:.east:orders-value", "{\"n\":1}\n{\"n\":2}\n");
    assert_eq!(broker.consumed("orders", "value.n = 2", "--group|g|--from-beginning"), "1");
    assert_eq!(broker.consumed("orders", "[context=.] value.m = 2", ""), "1");
    assert_eq!(broker.consumed("orders", "value.sum = 2", "--decode|--schema-context|west"), "1");
    assert_eq!(
        broker.listed(&http, "orders/partitions/0/records/decoded?context=.west&", "value.sum = 2"),
        "1"
    );
}

#[test]
fn an_external_registry_is_used_and_its_failure_skips_nothing() {
    let registry_http = free_address();
    let (broker, http) = with_http(&["-c", &format!("registry.url=http://{registry_http}")]);
    let records = "{\"value_base64\":\"AAAAAAEC\"}\n{\"value_base64\":\"AAAAAAEE\"}\n";
    broker.run_ok("produce|orders|--json", records);
    let refusal = broker.listed(&http, "orders/scan?", "value.n = 2");
    assert!(refusal.starts_with("503 ") && refusal.contains("can't be reached"), "{refusal}");

    let registry = Broker::with(&["--http", &registry_http]);
    registry.run_ok("schema|register|orders-value|-|-t|avro", ORDER);
    assert_eq!(broker.consumed("orders", "value.n = 2", ""), "1");

    let unaware = Broker::start();
    unaware.run_ok("produce|orders|--json", records);
    assert_eq!(
        unaware.consumed("orders", "value.n = 2", &format!("--decode|--registry-url|{registry_http}")),
        "1"
    );
}

#[test]
fn fields_need_the_right_to_read_the_schema() {
    let broker =
        Broker::with(&["-c", "sasl.first.user=admin:secret", "--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let admin = |line: &str, input: &str| broker.run_ok(&format!("{line}|--as|admin:secret"), input);
    admin("user|set|alice|--password|wonderland", "");
    admin("acl|allow|alice|read|topic:orders", "");
    admin("schema|register|shop.Order|-|-t|avro", ORDER);
    admin("produce|orders|--encode|--subject|shop.Order", "{\"n\":1}\n{\"n\":2}\n");
    let alice = "--as|alice:wonderland";
    let refusal = broker.run_err(&format!("consume|orders|-e|--where|value.n = 2|{alice}"));
    assert!(refusal.contains("the right to read the records' schemas"), "{refusal}");
    assert_eq!(broker.consumed("orders", "text(value) like '%\"n\"%'", alice), "");
    admin("acl|allow|alice|describe|topic:shop.Order", "");
    assert_eq!(broker.consumed("orders", "value.n = 2", alice), "1");
}
