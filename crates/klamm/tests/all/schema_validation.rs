//! Tests of topics that validate their records against the schema registry.

use std::time::{Duration, Instant};

use klamm_node::{
    Env,
    client::{Client, Options},
    protocol::{
        ErrorCode, ProduceRequest,
        produce::{PartitionProduceData, TopicProduceData},
    },
};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::{Broker, SETTLE_LIMIT, TempDir};
use serde_json::{Value, json};

use crate::{common::stores::start_over, wire::send_request};

pub(crate) const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"count","type":"int"},{"name":"item","type":"string"}]}"#;
/// Avro encodings for the `ORDER` schema: a valid order with count 1 and item `ab`, and below it one whose item is truncated.
pub(crate) const VALID_ORDER: &[u8] = b"\x02\x04ab";
const TRUNCATED_ORDER: &[u8] = b"\x02\x04a";

/// Calls the registry, and retries until the status is below 500. Returns the status and the JSON body.
pub(crate) async fn call(broker: &Broker, method: &str, target: &str, body: &str) -> (u16, Value) {
    let options = Options { bootstrap: vec![broker.address.clone()], ..Options::default() };
    let (client, started) = (Client::new(Env::os(), options), Instant::now());
    loop {
        match client.call_registry(method, target, body.to_owned().into()).await {
            Ok(Some((status @ ..500, body))) => return (status, serde_json::from_slice(&body).unwrap()),
            other => assert!(started.elapsed() < SETTLE_LIMIT, "{method} {target}: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Registers a schema under `subject`, and returns the schema's id.
pub(crate) async fn register(broker: &Broker, subject: &str, kind: &str, schema: &str) -> i32 {
    let body = json!({"schemaType": kind, "schema": schema}).to_string();
    let (status, response) = call(broker, "POST", &format!("/subjects/{subject}/versions"), &body).await;
    assert_eq!(status, 200, "{response}");
    response["id"].as_i64().unwrap() as i32
}

pub(crate) fn framed(id: i32, body: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), body].concat()
}

fn start(folder: &TempDir) -> Broker {
    let store = format!("file:{}", folder.file("data").display());
    start_over(&[store.clone(), store.clone(), store]).unwrap()
}

#[derive(Clone, Default)]
struct Record {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    /// The value of the record header `__value_schema_id`.
    header: Option<Vec<u8>>,
}

fn value(bytes: Vec<u8>) -> Record {
    Record { value: Some(bytes), ..Record::default() }
}

/// Produces a batch, and asserts which records are rejected. `rejected` lists the index of each such record and a part of its error
/// message.
#[track_caller]
fn check(broker: &Broker, topic: &str, codec: Codec, records: &[Record], rejected: &[(i32, &str)]) {
    let mut batch = BatchBuilder::new(Compression::of(codec));
    for Record { key, value, header } in records {
        let headers: Vec<_> = header.iter().map(|id| (&b"__value_schema_id"[..], Some(&id[..]))).collect();
        batch.push(-1, key.as_deref(), value.as_deref(), &headers);
    }
    let partition = PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into()) };
    let data = TopicProduceData { name: topic.into(), partition_data: vec![partition], ..Default::default() };
    let request =
        ProduceRequest { acks: 1, timeout_ms: 60_000, topic_data: vec![data], ..Default::default() };
    let response = send_request(broker, 9, &request).unwrap();
    let found = &response.responses[0].partition_responses[0];
    let code = if rejected.is_empty() { ErrorCode::NONE } else { ErrorCode::INVALID_RECORD };
    assert_eq!((found.error_code, found.record_errors.len()), (code, rejected.len()), "{codec}: {found:?}");
    for (error, (index, words)) in found.record_errors.iter().zip(rejected) {
        let message = error.batch_index_error_message.as_deref().unwrap();
        assert!(error.batch_index == *index && message.contains(words), "{codec}: {found:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_id_must_be_registered_under_the_subject() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm topic create orders -p 1 -c klamm.value.schema.validation=id -c klamm.validate.compressed=false");
    let id = register(&broker, "orders-value", "AVRO", ORDER).await;
    let foreign = register(&broker, "other-value", "AVRO", r#""string""#).await;
    let good = value(framed(id, VALID_ORDER));
    let mixed = [
        good.clone(),
        value(framed(foreign, VALID_ORDER)),
        Record { key: Some(b"a tombstone".to_vec()), ..Record::default() },
        value(framed(999, VALID_ORDER)),
        value(b"{}".to_vec()),
        value(Vec::new()),
        value(framed(id, TRUNCATED_ORDER)),
    ];
    let rejected =
        [(1, "not registered under the subject orders-value"), (3, "schema 999"), (4, "begin"), (5, "begin")];
    for codec in Codec::ALL {
        check(&broker, "orders", codec, &mixed, &rejected);
        check(&broker, "orders", codec, &[good.clone(), mixed[2].clone(), mixed[6].clone()], &[]);
    }
    let large = value(framed(id, &vec![0; 500_000]));
    check(&broker, "orders", Codec::Zstd, &[large, mixed[3].clone()], &[(1, "schema 999")]);
    let stored = broker.run("klamm consume orders -e -f '%o\\n' 2> /dev/null");
    assert_eq!(stored.lines().count(), 3 * Codec::ALL.len());
    let series =
        format!("klamm_topic_invalid_records_total{{topic=\"orders\"}} {}\n", 4 * Codec::ALL.len() + 1);
    assert!(broker.run("curl -s --noproxy '*' $HTTP/metrics").contains(&series));

    // A schema id in a header takes precedence over the prefix of the value.
    let (_, version) = call(&broker, "GET", "/subjects/orders-value/versions/1", "").await;
    let guid = u128::from_str_radix(&version["guid"].as_str().unwrap().replace('-', ""), 16).unwrap();
    let named = |header: Vec<u8>, body: &[u8]| Record { header: Some(header), ..value(body.to_vec()) };
    let by_headers = [
        good.clone(),
        named([&[1][..], &guid.to_be_bytes()].concat(), VALID_ORDER),
        named(framed(id, b""), VALID_ORDER),
        named(framed(foreign, b""), &framed(id, VALID_ORDER)),
        named(vec![1; 17], VALID_ORDER),
    ];
    check(&broker, "orders", Codec::None, &by_headers, &[(3, "not registered"), (4, "not registered")]);

    assert_eq!(call(&broker, "DELETE", "/subjects/orders-value", "").await.0, 200);
    check(&broker, "orders", Codec::None, &[good], &[(0, "not registered")]);
    broker.run("klamm topic alter orders -c klamm.value.schema.validation=off");
    check(&broker, "orders", Codec::None, &mixed, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_are_validated_and_strategies_choose_the_subject() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm topic create orders -p 1 -c klamm.value.schema.validation=payload -c klamm.key.schema.validation=payload");
    let id = register(&broker, "orders-value", "AVRO", ORDER).await;
    let key_schema = r#"{"type":"object","properties":{"shop":{"type":"integer"}}}"#;
    let key_id = register(&broker, "orders-key", "JSON", key_schema).await;
    let good = value(framed(id, VALID_ORDER));
    let keyed = |key: &[u8]| Record { key: Some(framed(key_id, key)), ..good.clone() };
    let records = [
        good.clone(),
        value(framed(id, TRUNCATED_ORDER)),
        keyed(br#"{"shop":1}"#),
        keyed(br#"{"shop":"x"}"#),
    ];
    for codec in [Codec::None, Codec::Lz4] {
        check(&broker, "orders", codec, &records, &[(1, "field item"), (3, "the key does not fit")]);
    }
    check(&broker, "orders", Codec::Gzip, &[records[0].clone(), records[2].clone()], &[]);
    let split = |at: usize| Record {
        header: Some(framed(id, &VALID_ORDER[..at])),
        ..value(VALID_ORDER[at..].to_vec())
    };
    check(&broker, "orders", Codec::None, &[split(0), split(2)], &[(1, "extra bytes")]);

    let output = broker.run("! (echo text | klamm produce orders --allow plain) 2>&1");
    assert!(output.contains("the value needs a registered schema"), "{output}");
    let post = r#"curl -s --noproxy '*' -H 'content-type: application/json' -d '{"records":[{"value":"text"}],"allow":["plain"]}'"#;
    let output = broker.run(&format!("{post} $HTTP/api/v1/topics/orders/records"));
    assert!(output.contains("the value needs a registered schema"), "{output}");

    broker.run("klamm topic create events -p 1 -c klamm.value.schema.validation=id -c klamm.value.subject.strategy=record");
    let file =
        r#"syntax = "proto3"; package shop; message Paid { int32 n = 1; } message Sent { int32 n = 1; }"#;
    let file_id = register(&broker, "shop.Paid", "PROTOBUF", file).await;
    // The payloads are the Protobuf message indexes of the file's first and second message.
    let events = [value(framed(file_id, b"\0")), value(framed(file_id, b"\x02\x02")), good];
    check(&broker, "events", Codec::None, &events, &[(1, "not registered"), (2, "not registered")]);
    register(&broker, "shop.Sent", "PROTOBUF", file).await;
    register(&broker, "shop.Order", "AVRO", ORDER).await;
    check(&broker, "events", Codec::None, &events, &[]);
    broker.run("klamm topic alter events -c klamm.value.subject.strategy=topic-record");
    register(&broker, "events-shop.Order", "AVRO", ORDER).await;
    check(&broker, "events", Codec::None, &events, &[(0, "not registered"), (1, "not registered")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subjects_of_all_contexts_count() {
    let folder = TempDir::new();
    let broker = start(&folder);
    broker.run("klamm topic create orders -p 1 -c klamm.value.schema.validation=payload");
    broker.run("klamm topic create events -p 1 -c klamm.value.schema.validation=id -c klamm.value.subject.strategy=record");
    let number = register(&broker, "orders-value", "AVRO", r#""int""#).await;
    let order = register(&broker, ":.east:orders-value", "AVRO", ORDER).await;
    assert_eq!(number, order, "each context has its own ids");
    let foreign = register(&broker, ":.east:other-value", "AVRO", r#""string""#).await;

    let valid = [
        value(framed(order, VALID_ORDER)),
        value(framed(number, b"\x02")),
        value(framed(order, VALID_ORDER)),
    ];
    check(&broker, "orders", Codec::None, &valid, &[]);
    let invalid = [value(framed(order, TRUNCATED_ORDER)), value(framed(foreign, b"\0"))];
    check(&broker, "orders", Codec::None, &invalid, &[(0, "does not fit"), (1, "not registered")]);

    check(&broker, "events", Codec::None, &valid[..1], &[(0, "not registered")]);
    register(&broker, ":.west:shop.Order", "AVRO", ORDER).await;
    check(&broker, "events", Codec::None, &valid[..1], &[]);
}
