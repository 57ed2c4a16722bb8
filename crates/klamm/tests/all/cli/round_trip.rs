//! A record written through any interface is read back unchanged through any other. In each interface, "the last N" counts records, not
//! offsets.

use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use klamm::{
    client::{
        Client, Isolation, NewTopic, Options, Origin, Producer, ProducerOptions, Record, TopicPartition, json,
    },
    embedded::{BrokerConfig, MessageBroker, SessionId},
};
use klamm_grpc::v1;
use klamm_testing::{TempDir, command, free_address};
use proptest::{collection::vec, option, prelude::*, strategy::ValueTree as _, test_runner::TestRunner};
use serde_json::Value;

use super::{LIMIT, run};

#[derive(Debug, Clone, Copy)]
enum Interface {
    Cli,
    Rest,
    Grpc,
    Embedded,
    Client,
}

const ALL: [Interface; 5] =
    [Interface::Cli, Interface::Rest, Interface::Grpc, Interface::Embedded, Interface::Client];

/// One broker with all interfaces. Its topics have one partition.
struct Fixture {
    broker: MessageBroker,
    client: Client,
    kafka: String,
    http: String,
    grpc: String,
    _folder: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let [http, grpc] = [(); 2].map(|()| free_address());
        let (mut config, folder) = (BrokerConfig::default(), TempDir::new());
        config.network.http = http.clone();
        config.storage.data = Some(folder.file("data"));
        config.settings.insert("grpc".to_owned(), grpc.clone());
        config.settings.insert("log.cleaner.backoff.ms".to_owned(), "50".to_owned());
        config.settings.insert("log.retention.ms".to_owned(), "-1".to_owned());
        let broker = MessageBroker::new(config);
        broker.start().await.unwrap();
        let kafka = broker.address().await.unwrap();
        let client =
            Client::new(klamm::Env::os(), Options { bootstrap: vec![kafka.clone()], ..Options::default() });
        Self { broker, client, kafka, http, grpc, _folder: folder }
    }

    fn cli(&self, line: &str, input: &str) -> String {
        let (out, err, succeeded) =
            run(super::klamm().args(line.split(' ')).args(["-b", &self.kafka]), input.as_bytes());
        assert!(succeeded, "{line}: {err}");
        out
    }

    fn rest(&self, path: &str, body: &str) -> Value {
        let mut curl = command("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*"])
            .arg(format!("http://{}/api/v1/topics/{path}", self.http));
        if !body.is_empty() {
            curl.args(["--json", "@-"]);
        }
        let (out, err, succeeded) = run(&mut curl, body.as_bytes());
        assert!(succeeded, "{path}: {out}{err}");
        serde_json::from_str(&out).unwrap()
    }

    /// Calls a gRPC method, and returns its first response message.
    async fn grpc<R: prost::Message + Default>(&self, method: &str, message: impl prost::Message) -> R {
        let socket = tokio::net::TcpStream::connect(&self.grpc).await.unwrap();
        let (mut sender, connection) =
            http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
        tokio::spawn(connection);
        let mut frame = vec![0_u8];
        frame.extend((message.encoded_len() as u32).to_be_bytes());
        frame.extend(message.encode_to_vec());
        let request = Request::post(format!("http://{}/klamm.v1.BrokerService/{method}", self.grpc));
        let request = request.header("content-type", "application/grpc").body(Full::from(frame)).unwrap();
        let (head, mut body) = sender.send_request(request).await.unwrap().into_parts();
        let mut bytes = BytesMut::new();
        let length = |mut prefix: &[u8]| prefix.get_u32() as usize;
        while bytes.len() < 5 || bytes.len() < 5 + length(&bytes[1..]) {
            let frame = tokio::time::timeout(LIMIT, body.frame()).await.unwrap();
            bytes.extend_from_slice(
                &frame.unwrap_or_else(|| panic!("{head:?}")).unwrap().into_data().unwrap(),
            );
        }
        R::decode(&bytes[5..5 + length(&bytes[1..])]).unwrap()
    }

    fn write_json(&self, interface: Interface, topic: &str, records: &[String]) {
        match interface {
            Interface::Cli => drop(self.cli(&format!("produce {topic} --json"), &records.join("\n"))),
            _ => drop(
                self.rest(&format!("{topic}/records"), &format!("{{\"records\":[{}]}}", records.join(","))),
            ),
        }
    }

    async fn write(&self, interface: Interface, topic: &str, records: &[Record]) {
        match interface {
            Interface::Cli | Interface::Rest => {
                let of = TopicPartition::new(topic, 0);
                let lines: Vec<_> =
                    records.iter().map(|record| json::write(&of, record).to_string()).collect();
                self.write_json(interface, topic, &lines);
            }
            Interface::Grpc => {
                let messages = records.iter().cloned().map(to_grpc).collect();
                let _: v1::PublishResponse =
                    self.grpc("Publish", v1::PublishRequest { topic: topic.to_owned(), messages }).await;
            }
            Interface::Embedded => {
                self.broker.produce_batch(topic, 0, records, SessionId(1)).await.unwrap();
            }
            Interface::Client => {
                let mut producer =
                    Producer::start(self.client.clone(), ProducerOptions::default(), |_| {}).await.unwrap();
                for record in records {
                    producer.send(topic, None, record, Origin::default()).await.unwrap();
                }
                assert_eq!(producer.finish().await.unwrap().failed, 0);
            }
        }
    }

    /// Reads the records from an offset on, and clears their offsets for comparison.
    async fn read(&self, interface: Interface, topic: &str, offset: i64) -> Vec<Record> {
        let records: Vec<Record> = match interface {
            Interface::Cli => {
                let lines = self.cli(&format!("consume {topic} --json -e -o {offset}"), "");
                lines.lines().map(|line| json::parse(line.as_bytes()).unwrap().0).collect()
            }
            Interface::Rest => {
                let page = self.rest(&format!("{topic}/partitions/0/records?limit=1000&offset={offset}"), "");
                page["records"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|record| json::parse(record.to_string().as_bytes()).unwrap().0)
                    .collect()
            }
            Interface::Grpc => {
                let start = Some(v1::consume_request::Start::Offset(offset));
                let request =
                    v1::ConsumeRequest { topics: vec![topic.to_owned()], start, ..Default::default() };
                let response: v1::ConsumeResponse = self.grpc("Consume", request).await;
                response.messages.into_iter().map(from_grpc).collect()
            }
            Interface::Embedded => {
                self.broker.fetch_messages(topic, 0, offset, 1000, SessionId(1)).await.unwrap()
            }
            Interface::Client => {
                self.client
                    .read(&TopicPartition::new(topic, 0), offset, Isolation::ReadCommitted)
                    .await
                    .unwrap()
                    .records
            }
        };
        records.into_iter().map(|record| Record { offset: -1, ..record }).collect()
    }

    async fn values(&self, interface: Interface, topic: &str, offset: i64) -> String {
        let records = self.read(interface, topic, offset).await;
        records.iter().map(|record| str::from_utf8(record.value.as_deref().unwrap()).unwrap()).collect()
    }

    /// Waits until the topic's one-letter values spell `all`, and then checks reading the last N records for every N.
    async fn check_last(&self, topic: &str, all: &str) {
        let started_at = Instant::now();
        while self.values(Interface::Embedded, topic, 0).await != all {
            assert!(started_at.elapsed() < LIMIT, "{topic} does not get to {all}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        for interface in [Interface::Cli, Interface::Rest, Interface::Grpc] {
            for count in 1..=all.len() + 1 {
                let last = self.values(interface, topic, -(count as i64)).await;
                assert_eq!(last, all[all.len().saturating_sub(count)..], "the last {count} by {interface:?}");
            }
            assert_eq!(self.values(interface, topic, -i64::MAX).await, all);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_filters_by_the_fields_of_avro_records() {
    let fixture = Fixture::start().await;
    let schema = r#"{"type":"record","name":"Order","fields":[{"name":"n","type":"long"}]}"#;
    fixture.cli("schema register orders-value - -t avro", schema);
    fixture.cli("produce orders --encode", "{\"n\":9}\n{\"n\":10}\n{\"n\":1}\n");
    let (topics, start) = (vec!["orders".to_owned()], Some(v1::consume_request::Start::Offset(0)));
    let request =
        v1::ConsumeRequest { topics, start, r#where: "value.n > 9".to_owned(), ..Default::default() };
    let response: v1::ConsumeResponse = fixture.grpc("Consume", request).await;
    let values: Vec<_> =
        response.messages.into_iter().map(|message| from_grpc(message).value.unwrap()).collect();
    assert_eq!(values, [&[0, 0, 0, 0, 1, 20][..]]);
}

fn to_grpc(record: Record) -> v1::Message {
    let headers = record.headers.into_iter().map(|(name, value)| v1::Header {
        name,
        value_is_null: value.is_none(),
        value: value.unwrap_or_default().into(),
    });
    v1::Message {
        partition: None,
        key: record.key.map(Into::into),
        value: record.value.map(Into::into),
        headers: headers.collect(),
        timestamp_ms: Some(record.timestamp_ms),
    }
}

fn from_grpc(message: v1::Consumed) -> Record {
    let headers = message
        .headers
        .into_iter()
        .map(|one| (one.name, (!one.value_is_null).then(|| Bytes::from(one.value))));
    Record {
        offset: message.offset,
        timestamp_ms: message.timestamp_ms,
        key: message.key.map(Into::into),
        value: message.value.map(Into::into),
        headers: headers.collect(),
    }
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![vec(any::<char>(), 0..12).prop_map(String::from_iter), "a|b|null|1e3|"]
}

fn any_field() -> impl Strategy<Value = Option<Bytes>> {
    let bytes = prop_oneof![vec(any::<u8>(), 0..24), any_text().prop_map(String::into_bytes)];
    option::weighted(0.8, bytes.prop_map(Bytes::from))
}

fn any_record() -> impl Strategy<Value = Record> {
    // Exclude -1, which requests the current time.
    let timestamp = prop_oneof![-(1_i64 << 60)..-1, Just(0_i64), 0..1_i64 << 40];
    (timestamp, any_field(), any_field(), vec((any_text(), any_field()), 0..6)).prop_map(
        |(timestamp_ms, key, value, headers)| Record { offset: -1, timestamp_ms, key, value, headers },
    )
}

fn sample<S: Strategy>(strategy: S) -> S::Value {
    strategy.new_tree(&mut TestRunner::default()).unwrap().current()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_record_survives_every_pair_of_interfaces() {
    let (fixture, records) = (Fixture::start().await, sample(vec(any_record(), 300)));
    for writer in ALL {
        let topic = format!("{writer:?}");
        fixture.broker.create_topic(&topic, 1, 1).await.unwrap();
        fixture.write(writer, &topic, &records).await;
        for reader in ALL {
            let read = fixture.read(reader, &topic, 0).await;
            assert_eq!(read.len(), records.len(), "{writer:?} to {reader:?}");
            for (read, written) in read.iter().zip(&records) {
                assert_eq!(read, written, "{writer:?} to {reader:?}");
            }
        }
    }
    fixture.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn inline_json_keeps_numbers_and_order() {
    let fixture = Fixture::start().await;
    let numbers =
        sample(vec("-?(0|[1-9][0-9]{0,30})(\\.[0-9]{1,30})?([eE][+-]?[0-9]{1,3})?", 1000)).join(",");
    let fields = r#""timestamp": 5, "key": {"z": "\\", "a": "\" b", "z": 1.0}, "headers": {"z": 1.10, "a": null, "z": ""}"#;
    let expected = Record {
        timestamp_ms: 5,
        headers: vec![("z".into(), Some("1.10".into())), ("a".into(), None), ("z".into(), Some("".into()))],
        ..Record::new(format!("[{numbers}]")).key(r#"{"z":"\\","a":"\" b","z":1.0}"#)
    };
    for interface in [Interface::Cli, Interface::Rest] {
        let topic = format!("{interface:?}");
        fixture.broker.create_topic(&topic, 1, 1).await.unwrap();
        fixture.write_json(interface, &topic, &[format!("{{{fields}, \"value\": [{numbers}]}}")]);
        assert_eq!(fixture.read(Interface::Client, &topic, 0).await[0], expected, "{interface:?}");
    }
    fixture.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_records_skip_markers_and_aborted_records() {
    let fixture = Fixture::start().await;
    let options = ProducerOptions { transactional_id: Some("id".to_owned()), ..ProducerOptions::default() };
    let mut producer = Producer::start(fixture.client.clone(), options, |_| {}).await.unwrap();
    let aborted = "x".repeat(40);
    for values in ["ab", aborted.as_str(), "c", aborted.as_str(), "open"] {
        for value in values.chars() {
            producer.send("t", None, &Record::new(value.to_string()), Origin::default()).await.unwrap();
        }
        producer.flush().await.unwrap();
        match values {
            "open" => {}
            "ab" | "c" => producer.commit().await.unwrap(),
            _ => producer.abort().await.unwrap(),
        }
    }
    assert_eq!(fixture.cli("consume t -e -o -2 --read-uncommitted", ""), "e\nn\n");
    fixture.check_last("t", "abc").await;
    fixture.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_records_skip_compaction_gaps() {
    let fixture = Fixture::start().await;
    let configs = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "100")];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let topic = NewTopic { name: "t".to_owned(), partitions: None, replicas: None, configs };
    fixture.client.create_topic(&topic).await.unwrap();
    let records: Vec<_> =
        ["a", "b", "c"].into_iter().flat_map(|key| vec![Record::new(key).key(key); 30]).collect();
    fixture.write(Interface::Embedded, "t", &records).await;
    fixture.check_last("t", "abc").await;
    fixture.broker.stop().await;
}
