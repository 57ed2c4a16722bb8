//! The schema registry is restored with its ids, and no release drops it silently.

use std::{fs, io::Write as _, net::TcpStream};

use klamm::client::{Compression, Error, ErrorCode, Record, TopicPartition};
use klamm_testing::Broker;
use serde_json::Value;

use super::{BackupFixture, assert_noted, client, fails, in_memory, read_frame};
use crate::schema_validation::{ORDER, VALID_ORDER, call, framed, register};

/// Returns the responses that must be the same in the original and the restored registry.
async fn state(broker: &Broker) -> Vec<(u16, Value)> {
    let mut responses = Vec::new();
    for target in [
        "/subjects",
        "/subjects?deleted=true",
        "/subjects/orders-value/versions/1",
        "/subjects/soft/versions/1?deleted=true",
        "/config/orders-value",
    ] {
        responses.push(call(broker, "GET", target, "").await);
    }
    responses
}

/// Fills a registry. Returns the ids of the order schema and of the newest schema, which is permanently deleted.
async fn fill(broker: &Broker) -> (i32, i32) {
    register(broker, "soft", "AVRO", r#""int""#).await;
    let order = register(broker, "orders-value", "AVRO", ORDER).await;
    let gone = register(broker, "gone", "AVRO", r#""long""#).await;
    for target in ["/subjects/soft", "/subjects/gone", "/subjects/gone?permanent=true"] {
        assert_eq!(call(broker, "DELETE", target, "").await.0, 200, "{target}");
    }
    assert_eq!(call(broker, "PUT", "/config/orders-value", r#"{"compatibility":"FULL"}"#).await.0, 200);
    (order, gone)
}

async fn append(broker: &Broker, id: i32) -> Result<i64, Error> {
    let record = Record { value: Some(framed(id, VALID_ORDER).into()), ..Record::default() };
    client(broker).append(&TopicPartition::new("orders", 0), &[record], Compression::default()).await
}

/// Returns true if the broker rejects the request for its catalog in the form that earlier releases send.
fn refuses_earlier_commands(broker: &Broker) -> bool {
    // The length, the key, version 0, a correlation id, an empty client id, the method, and an empty message.
    const EXPORT_CATALOG: &[u8] = b"\0\0\0\x10KL\0\0\0\0\0\x01\0\0\0\x02\0\0\0\0";
    let mut stream = TcpStream::connect(&broker.address).unwrap();
    stream.write_all(EXPORT_CATALOG).unwrap();
    String::from_utf8_lossy(&read_frame(&mut stream).unwrap()).contains("too old for a whole backup")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemas_keep_their_ids_in_three_brokers() {
    let (fixture, source) = (BackupFixture::new(), in_memory());
    let (order, gone) = fill(&source).await;
    assert!(refuses_earlier_commands(&source));
    source.run("klamm topic create orders -p 1 -c klamm.value.schema.validation=payload");
    assert_eq!(append(&source, order).await.unwrap(), 0);
    assert_eq!(fixture.back_up(&source)["schemas"], 2);
    assert_eq!(fs::read(&fixture.files("manifests")[0]).unwrap()[11], 3, "the manifest's version");
    assert_eq!(fixture.back_up(&source)["copied_bytes"], 0);

    let targets = fixture.three_brokers();
    fixture.restore(&targets[1], "");
    let expected = state(&source).await;
    assert!(expected.iter().all(|(status, _)| *status == 200), "{expected:?}");
    assert_eq!(state(&targets[2]).await, expected);
    assert!(register(&targets[0], "new", "AVRO", r#""string""#).await > gone);
    assert!(append(&targets[0], order).await.unwrap() > 0);
    assert_eq!(append(&targets[0], gone).await.unwrap_err().code(), Some(ErrorCode::INVALID_RECORD));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_needs_an_unused_registry_and_can_resume() {
    let (fixture, source) = (BackupFixture::new(), in_memory());
    fill(&source).await;
    source.run("klamm topic create numbers -p 1 && seq 3 | klamm produce numbers -q");
    fixture.back_up(&source);
    let restore = format!("klamm restore {}", fixture.archive);
    let used = in_memory();
    register(&used, "mine", "AVRO", r#""string""#).await;
    fails(&used, &restore, &["not empty", "schema registry"]);

    // A topic's directory has a hexadecimal name, which sorts before `registry`.
    let (target, parts) = (in_memory(), fixture.files("parts"));
    let [of_records, of_schemas] = &parts[..] else { panic!("{parts:?}") };
    let (records, schemas) = (fs::read(of_records).unwrap(), fs::read(of_schemas).unwrap());
    fs::remove_file(of_schemas).unwrap();
    fails(
        &target,
        &format!("klamm backup verify {}", fixture.archive),
        &["is missing (the schema registry)"],
    );
    fs::write(of_schemas, schemas).unwrap();
    fs::remove_file(of_records).unwrap();
    fails(&target, &format!("{restore} --no-verify"), &["is missing (numbers["]);
    fs::write(of_records, records).unwrap();
    assert_noted(&fixture.restore(&target, ""), "an earlier run");
    assert_eq!(state(&target).await, state(&source).await);
}
