//! A distributed worker of Kafka Connect keeps its connectors, their offsets and their states in three compacted topics. It is killed
//! again and again, and its source goes on exactly once (KIP-618).

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Child;
use std::time::Duration;

use klamm_conformance::{Broker, Client, Raw, TempDir, Tool};
use klamm_protocol::update_features::FeatureUpdateKey;
use klamm_protocol::{ErrorCode, UpdateFeaturesRequest};
use klamm_testing::{poll, servers::free_port};
use serde_json::json;

const LIVES: usize = 3;
/// The number of records that each run of the worker reads.
const RECORDS: usize = 300;
const START_LIMIT: Duration = Duration::from_secs(60);
const SAFE_DOWNGRADE: i8 = 2;

struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.kill().expect("it works until it is killed");
        self.0.wait().expect("it has ended");
    }
}

fn properties(broker: &str, port: u16) -> String {
    let mut lines = vec![
        format!("bootstrap.servers={broker}"),
        format!("listeners=http://127.0.0.1:{port}"),
        "group.id=workers\nsession.timeout.ms=6000\nheartbeat.interval.ms=1000".into(),
        // A killed worker's open transaction must end soon, because it blocks the next worker's reads of its topics.
        "producer.transaction.timeout.ms=5000\nplugin.discovery=only_scan".into(),
        "scheduled.rebalance.max.delay.ms=0\nexactly.once.source.support=enabled".into(),
        "offset.storage.partitions=1\nstatus.storage.partitions=1".into(),
    ];
    for storage in ["config", "offset", "status"] {
        lines.push(format!("{storage}.storage.topic=connect-{storage}"));
        lines.push(format!("{storage}.storage.replication.factor=1"));
    }
    for part in ["key", "value"] {
        lines.push(format!("{part}.converter=org.apache.kafka.connect.storage.StringConverter"));
    }
    lines.join("\n")
}

/// Creates the connector in the worker. Returns `None` if the worker does not serve yet.
fn put_connector(port: u16) -> Option<String> {
    let config = json!({
        "connector.class": "conformance.Numbers", "tasks.max": "1", "topic": "made", "exactly.once.support": "required",
    });
    let body = config.to_string();
    let request = format!(
        "PUT /connectors/source/config HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response).filter(|response| response.starts_with("HTTP/1.1 20"))
}

/// Works around a race in the Java producer, which can send EndTxn ahead of the transaction's batches
/// (`docs/concepts/delivery.md`). Under transaction version 2, Klamm and Kafka both refuse that commit, and the task fails.
/// Under version 1, the task's last record needs an AddPartitionsToTxn request, which keeps EndTxn behind the batches.
fn use_transaction_version_1(broker: &str) {
    let update = FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level: 1,
        upgrade_type: SAFE_DOWNGRADE,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    assert_eq!(Raw::connect(broker).call(1, &request).error_code, ErrorCode::NONE);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_source_connector_resumes_after_kills() {
    let broker = Broker::start_with(&["-c", "group.initial.rebalance.delay.ms=0"]);
    // An external broker is shared with other tests, so its features stay as they are.
    if matches!(broker, Broker::Klamm(_)) {
        use_transaction_version_1(broker.addr());
    }
    let mut client = Client::start(Tool::Confluent, broker.addr());
    client.call(json!({"do": "create", "topic": "made"}));
    let dir = TempDir::new();
    let port = free_port();
    let file = dir.file("worker.properties");
    fs::write(&file, properties(broker.addr(), port)).expect("a file");
    let mut made = vec![];
    for life in 1..=LIVES {
        let _worker = Worker(Tool::Connect.command().arg(&file).spawn().expect("it starts"));
        // In later lives, the worker finds the connector in its topic.
        if life == 1 {
            let created = poll(START_LIMIT, Duration::from_millis(200), || put_connector(port).ok_or(()));
            assert!(created.is_ok(), "Kafka Connect takes no connector");
        }
        made = client.consume_as("made", "earliest", life * RECORDS, true);
        assert_eq!(made.len(), life * RECORDS);
    }
    let numbers: Vec<_> =
        made.into_iter().map(|read| String::from_utf8(read.record.value.expect("a number"))).collect();
    let expected: Vec<_> = (0..LIVES * RECORDS).map(|number| Ok(number.to_string())).collect();
    assert_eq!(numbers, expected, "a record is left out, or comes twice");
}
