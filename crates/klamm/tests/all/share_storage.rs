//! Tests of share groups on each kind of storage, and on topics that are moved, forked, compacted, or lost with a broker's memory.
//!
//! Each record's value is a number that identifies it. Record locks last longer than any test, so an unacknowledged record is redelivered
//! only after its share session or its leader has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm::{
    Env,
    client::{
        Acknowledgement, AcquireMode, Client, Compression, ConfigChange, Error, ErrorCode, Options, Record,
        ShareConsumer, ShareOptions, ShareRecord, TopicPartition,
    },
};
use klamm_testing::{
    Broker, Launched, SETTLE_LIMIT, TempDir, eventually, free_address, not_run, servers::environment,
};
use serde_json::Value;
use tokio::time::Instant;

use crate::common::{
    serve,
    stores::{LIMIT, Servers},
};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";

fn launch(arguments: &str) -> Launched {
    let settings = [
        "klamm.put.interval.ms=5",
        "klamm.log=warn",
        "klamm.journal.file.bytes=1MiB",
        "log.cleaner.backoff.ms=200",
        "group.share.record.lock.duration.ms=3600000",
        "group.share.max.record.lock.duration.ms=3600000",
    ];
    serve().flags(arguments).set(settings).envs(environment()).launch()
}

fn start_on_disk(folder: &TempDir) -> Broker {
    launch(&format!("--data {}", folder.file("data").display())).ready()
}

fn connect(broker: &Broker) -> Client {
    let bootstrap = vec![broker.address.clone()];
    Client::new(Env::os(), Options { bootstrap, timeout: LIMIT, ..Options::default() })
}

fn produce(broker: &Broker, topic: &str, first: u32, last: u32) {
    broker.run(&format!("seq {first} {last} | klamm produce {topic} -q"));
}

/// Sets the group's `share.auto.offset.reset` to `earliest`. Use it only with a single broker, because other brokers might see the change
/// late.
async fn set_offset_reset_earliest(broker: &Broker) {
    let earliest = ConfigChange::Set("share.auto.offset.reset".to_owned(), "earliest".to_owned());
    connect(broker).alter_group_configs(GROUP, &[earliest]).await.unwrap();
}

fn number(record: &ShareRecord) -> u32 {
    let value = record.record.value.as_deref().expect("it is no tombstone");
    String::from_utf8_lossy(value).parse().expect("a number")
}

/// A member of the share group that consumes a topic with one partition.
struct Worker {
    client: Client,
    consumer: ShareConsumer,
    topic: &'static str,
}

impl Worker {
    fn new(broker: &Broker, topic: &'static str) -> Self {
        let (client, mut options) = (connect(broker), ShareOptions::new(GROUP, [topic]));
        // Fetch fewer records at a time than a batch or a compaction gap spans.
        options.records_max = 2;
        options.acquire_mode = AcquireMode::RecordLimit;
        options.wait_max = Duration::from_millis(50);
        Self { consumer: ShareConsumer::new(client.clone(), options), client, topic }
    }

    async fn lag(&self) -> Option<i64> {
        let all = self.client.share_offsets(GROUP).await.ok()?;
        all.iter().find(|one| one.of.topic == self.topic)?.lag
    }

    /// Consumes exactly the `expected` records, and accepts all except the `held` ones, which stay unacknowledged. Finishes when the held
    /// records are the group's only lag. Returns the last delivery count of each record.
    ///
    /// A cluster under load may change a leader at any time, so a record may be redelivered until its acceptance is confirmed.
    async fn consume_exactly(&mut self, expected: &[u32], held: &[u32]) -> BTreeMap<u32, i16> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        let (mut counts, mut confirmed) = (BTreeMap::new(), BTreeSet::new());
        loop {
            let records = self.consumer.poll().await.unwrap_or_else(|error| {
                assert!(error.is_retriable() || matches!(error, Error::TimedOut { .. }), "{error}");
                Vec::new()
            });
            let mut accepted = Vec::new();
            for record in &records {
                let job = number(record);
                assert!(expected.contains(&job), "{job} is none of {expected:?}");
                assert!(!confirmed.contains(&job), "{job} came again after its acceptance");
                counts.insert(job, record.delivery_count);
                if !held.contains(&job) {
                    self.consumer.acknowledge(record, Acknowledgement::Accept);
                    accepted.push(job);
                }
            }
            if self.consumer.commit().await.check().is_ok() {
                confirmed.extend(accepted);
            }
            let lag = self.lag().await;
            if counts.len() == expected.len() && lag == Some(held.len() as i64) {
                return counts;
            }
            assert!(Instant::now() < deadline, "{counts:?} of {expected:?} came; the lag is {lag:?}");
        }
    }

    /// Continues after the record `held` was left unacknowledged between accepted records. Produces three new records, and asserts that
    /// `held` is redelivered with them. Leaves the second new record unacknowledged, and returns its number.
    async fn resume(&mut self, broker: &Broker, held: u32) -> u32 {
        let next = held + 3;
        produce(broker, self.topic, next - 1, next + 1);
        let counts = self.consume_exactly(&[held, next - 1, next, next + 1], &[next]).await;
        assert!(counts[&held] >= 2, "the first delivery of {held} was forgotten: {counts:?}");
        next
    }
}

/// Creates the topic with the records 1 to 3. Returns a worker that has accepted 1 and 3, and holds 2 unacknowledged.
async fn worker_holding_one_record(broker: &Broker, flags: &str) -> Worker {
    broker.run(&format!("klamm topic create {TOPIC} -p 1 {flags}"));
    produce(broker, TOPIC, 1, 3);
    let start = BTreeMap::from([(TopicPartition::new(TOPIC, 0), 0)]);
    let mut worker = Worker::new(broker, TOPIC);
    worker.client.set_share_offsets(GROUP, &start).await.unwrap();
    worker.consume_exactly(&[1, 2, 3], &[2]).await;
    worker
}

#[tokio::test]
#[ignore = "needs storage servers: ./test main"]
async fn deliveries_survive_a_kill_on_disk_and_object_storage() {
    let mut servers = Servers::default();
    for kind in ["file", "s3"] {
        let folder = TempDir::new();
        let arguments = match servers.url(kind, 0, &folder) {
            Ok(url) => format!("--meta {url} --log {url} --index {url}"),
            Err(reason) => {
                not_run(&format!("share groups over {kind}: {reason}"));
                continue;
            }
        };
        let broker = launch(&arguments).ready();
        let worker = worker_holding_one_record(&broker, "").await;
        drop(broker); // kills the broker
        drop(worker);
        let broker = launch(&arguments).ready();
        Worker::new(&broker, TOPIC).resume(&broker, 2).await;
    }
}

#[tokio::test]
async fn group_skips_records_lost_with_a_restarted_memory_topic() {
    let folder = TempDir::new();
    let broker = start_on_disk(&folder);
    let worker = worker_holding_one_record(&broker, "-c klamm.storage.class=memory").await;
    drop(broker); // kills the broker
    drop(worker);
    let broker = start_on_disk(&folder);
    let mut worker = Worker::new(&broker, TOPIC);
    worker.consume_exactly(&[], &[]).await;
    produce(&broker, TOPIC, 4, 6);
    assert_eq!(worker.consume_exactly(&[4, 5, 6], &[]).await, BTreeMap::from([(4, 1), (5, 1), (6, 1)]));
}

#[tokio::test]
#[ignore = "needs storage servers: ./test main"]
async fn deliveries_follow_a_topic_through_every_storage_class() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let (mut logs, mut classes) = (Vec::new(), Vec::new());
    for (kind, class) in [("file", "disk"), ("s3", "object"), ("redis", "redis"), ("postgres", "postgres")] {
        match servers.url(kind, 0, &folder) {
            Ok(url) => {
                logs.push(url);
                classes.push(class);
            }
            Err(reason) => not_run(&format!("share groups with moves to {kind}: {reason}")),
        }
    }
    let broker = launch(&format!("--meta {0} --log {1} --index {0}", logs[0], logs.join(","))).ready();
    let (mut worker, mut held) = (worker_holding_one_record(&broker, "-c klamm.storage.class=disk").await, 2);
    for class in classes[1..].iter().chain(&["memory", "disk"]) {
        broker.run(&format!("klamm topic move {TOPIC} --class {class}"));
        held = worker.resume(&broker, held).await;
    }
}

#[tokio::test]
async fn a_fork_and_its_source_have_separate_deliveries() {
    let folder = TempDir::new();
    let broker = start_on_disk(&folder);
    set_offset_reset_earliest(&broker).await;
    let mut source = worker_holding_one_record(&broker, "").await;
    broker.run("klamm topic fork jobs copy");
    produce(&broker, "copy", 11, 12);
    let mut fork = Worker::new(&broker, "copy");
    let counts = fork.consume_exactly(&[1, 2, 3, 11, 12], &[3]).await;
    assert!(counts.values().all(|count| *count == 1), "{counts:?}");

    // In the fork, the group has accepted 2 and holds 3. In the source, it has accepted 3 and holds 2.
    source.consumer.close().await.unwrap().check().unwrap();
    source.resume(&broker, 2).await;
    source.consumer.close().await.unwrap().check().unwrap();
    fork.consumer.close().await.unwrap().check().unwrap();
    broker.run("klamm topic delete jobs");
    assert_eq!(fork.consume_exactly(&[3], &[]).await, BTreeMap::from([(3, 2)]));
}

#[tokio::test]
async fn group_skips_compaction_gaps() {
    let folder = TempDir::new();
    let broker = start_on_disk(&folder);
    set_offset_reset_earliest(&broker).await;
    broker.run("klamm topic create jobs -p 1 -c max.compaction.lag.ms=500 -c delete.retention.ms=100");
    // Each letter is a record's key, and each word is a batch. The batches have no producer id, so compaction removes every emptied batch
    // except the last.
    let (client, of, mut numbers) = (connect(&broker), TopicPartition::new(TOPIC, 0), 0_u32..);
    let mut batch = |keys: &str| -> Vec<Record> {
        let numbered = keys.bytes().zip(&mut numbers);
        numbered.map(|(key, job)| Record::new(job.to_string()).key(vec![key])).collect()
    };
    client.append(&of, &batch("kkk"), Compression::default()).await.unwrap();
    let mut worker = Worker::new(&broker, TOPIC);
    worker.consume_exactly(&[0, 1, 2], &[1]).await;
    worker.consumer.close().await.unwrap().check().unwrap();
    for keys in ["kkkkkkk", "akkkkkkkkb", "kkkkkkkkkk", "k", "zzzz"] {
        client.append(&of, &batch(keys), Compression::default()).await.unwrap();
    }
    client.append(&of, &[Record::default().key("z")], Compression::default()).await.unwrap();
    broker.run("klamm topic alter jobs -c cleanup.policy=compact");
    eventually(|| {
        let left = broker.run("klamm consume jobs --from-beginning -e --json 2> /dev/null");
        if left.lines().count() == 3 { Ok(()) } else { Err(left) }
    });

    // Compaction has removed the released record, and has left gaps before, within, between and after the batches.
    worker.consume_exactly(&[10, 19, 30], &[]).await;
    // This fork's end offset falls in a compaction gap, which no batch covers.
    broker.run("klamm topic fork jobs@25 early");
    Worker::new(&broker, "early").consume_exactly(&[10, 19], &[]).await;
    broker.run("klamm topic fork jobs moved && klamm topic move moved --class memory");
    Worker::new(&broker, "moved").consume_exactly(&[10, 19, 30], &[]).await;
}

/// Waits until the partition has `count` replicas, all in sync.
fn await_replicas(broker: &Broker, count: usize) {
    eventually(|| {
        let text = broker.run("klamm topic describe jobs -o json || true");
        let topics: Value = serde_json::from_str(&text).unwrap_or_default();
        let has_count =
            |list: &str| topics[0]["partitions"][0][list].as_array().is_some_and(|ids| ids.len() == count);
        if has_count("replicas") && has_count("isr") { Ok(()) } else { Err(text) }
    });
}

fn leader(broker: &Broker) -> usize {
    eventually(|| {
        let text = broker.run("klamm topic describe jobs -o json || true");
        let topics: Value = serde_json::from_str(&text).unwrap_or_default();
        topics[0]["partitions"][0]["leader"].as_u64().map(|id| id as usize).ok_or(text)
    })
}

#[tokio::test]
async fn deliveries_survive_a_new_replication_factor_and_a_failover() {
    let (folder, list) = (TempDir::new(), [(); 3].map(|()| free_address()).join(","));
    let launched = [1, 2, 3].map(|id| {
        launch(&format!("--cluster {list} -c node.id={id} --data {}/{id}", folder.path().display()))
    });
    let mut brokers = Vec::from(launched.map(Launched::ready));
    let mut worker = worker_holding_one_record(&brokers[0], "--replicas 1").await;
    await_replicas(&brokers[0], 1);
    brokers[0].run("klamm topic alter jobs -c klamm.replication.factor=3");
    await_replicas(&brokers[0], 3);
    let held = worker.resume(&brokers[0], 2).await;

    let position = leader(&brokers[0]) - 1;
    drop(brokers.remove(position)); // kills the leader
    drop(worker);
    Worker::new(&brokers[0], TOPIC).resume(&brokers[0], held).await;
}

#[tokio::test]
async fn a_released_record_waits_through_a_failover_without_blocking_new_ones() {
    let (folder, list) = (TempDir::new(), [(); 3].map(|()| free_address()).join(","));
    let launched = [1, 2, 3].map(|id| {
        launch(&format!("--cluster {list} -c node.id={id} --data {}/{id}", folder.path().display()))
    });
    let mut brokers = Vec::from(launched.map(Launched::ready));
    let set_backoff = |broker: &Broker, time| {
        broker.run(&format!("klamm group config set {GROUP} klamm.share.retry.backoff.ms={time}"))
    };
    set_backoff(&brokers[0], "1h");
    // Each broker has the setting once it has the topic, which is created later.
    let worker = worker_holding_one_record(&brokers[0], "").await;
    await_replicas(&brokers[0], 3);
    drop(worker); // releases the record 2

    let position = leader(&brokers[0]) - 1;
    drop(brokers.remove(position)); // kills the leader
    let mut worker = Worker::new(&brokers[0], TOPIC);
    produce(&brokers[0], TOPIC, 4, 4);
    worker.consume_exactly(&[4], &[2]).await;
    set_backoff(&brokers[0], "1ms");
    assert_eq!(worker.consume_exactly(&[2], &[]).await, [(2, 2)].into());
}

#[tokio::test]
async fn the_offsets_topic_is_refused_with_a_reason() {
    let folder = TempDir::new();
    let broker = start_on_disk(&folder);
    let (mut worker, deadline) = (Worker::new(&broker, "__consumer_offsets"), Instant::now() + LIMIT);
    let error = loop {
        match worker.consumer.poll().await {
            Ok(records) => assert!(records.is_empty() && Instant::now() < deadline, "{records:?}"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), Some(ErrorCode::INVALID_TOPIC_EXCEPTION), "{error}");
    assert!(!error.is_retriable() && error.to_string().contains("consumer group"), "{error}");
}
