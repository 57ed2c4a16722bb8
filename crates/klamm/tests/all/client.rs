//! Tests of the Rust client against an in-process broker. They cover the cases that the scripts for all clients
//! (testing/conformance/tests/scripts) do not.

mod logins;
mod protocols;
mod share;

use std::{collections::BTreeMap, time::Duration};

use futures_util::StreamExt as _;

use klamm::{
    client::{
        At, Client, Error, Fetcher, GroupConsumer, GroupEvent, GroupOptions, Isolation, Origin, Producer,
        ProducerOptions, Record, TopicPartition,
    },
    embedded::{BrokerConfig, MessageBroker},
};
use tokio::time::{sleep, timeout};

const TOPIC: &str = "orders";
/// The time limit of waits. It is shorter than the transaction timeout, so an expired transaction can't make a test pass.
const LIMIT: Duration = Duration::from_secs(30);

async fn start() -> (MessageBroker, Client) {
    let settings = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.consumer.min.heartbeat.interval.ms", "100"),
        ("group.consumer.heartbeat.interval.ms", "100"),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let broker = MessageBroker::new(BrokerConfig { settings, ..BrokerConfig::default() });
    broker.start().await.unwrap();
    broker.create_topic(TOPIC, 2, 1).await.unwrap();
    let client = broker.client().await.unwrap();
    (broker, client)
}

fn member(client: &Client) -> GroupConsumer {
    let options = GroupOptions {
        group: "billing".to_owned(),
        topics: vec![TOPIC.to_owned()],
        reset: At::Earliest,
        isolation: Isolation::ReadCommitted,
        filter: None,
        session_timeout: Duration::from_secs(20),
        rebalance_timeout: Duration::from_secs(60),
        commit_every: None,
        bytes_max: None,
    };
    GroupConsumer::new(client.clone(), options)
}

fn transactional() -> ProducerOptions {
    ProducerOptions { transactional_id: Some("copier".to_owned()), ..ProducerOptions::default() }
}

/// Waits until no transaction is open in partition 0. The response to EndTxn is sent before the markers are written.
async fn wait_for_markers(client: &Client) {
    let of = TopicPartition::new(TOPIC, 0);
    let stable = async {
        let end = client.offsets([&of], At::Latest, false).await.unwrap()[&of];
        while client.offsets([&of], At::Latest, true).await.unwrap()[&of] < end {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, stable).await.expect("the transaction ends");
}

/// Polls until the member is assigned `count` partitions.
async fn wait_for_assignment(member: &mut GroupConsumer, count: usize) {
    while !matches!(member.poll().await.unwrap(), GroupEvent::Assigned(partitions) if partitions.len() == count)
    {
    }
}

#[tokio::test]
async fn members_of_one_client_split_the_partitions() {
    let (_broker, client) = start().await;
    let (mut one, mut other) = (member(&client), member(&client));
    wait_for_assignment(&mut one, 2).await;
    let both = async { tokio::join!(wait_for_assignment(&mut one, 1), wait_for_assignment(&mut other, 1)) };
    timeout(Duration::from_secs(20), both).await.expect("neither holds up the other");
}

#[tokio::test]
async fn transactional_offsets_survive_leaving_the_group() {
    let (_broker, client) = start().await;
    let mut producer = Producer::start(client.clone(), transactional(), |_| {}).await.unwrap();
    let mut reader = member(&client);
    wait_for_assignment(&mut reader, 2).await;
    producer.send(TOPIC, Some(0), &Record::new("a"), Origin::default()).await.unwrap();
    let read = BTreeMap::from([(TopicPartition::new(TOPIC, 1), 7)]);
    producer.send_offsets(reader.metadata(), read.clone()).await.unwrap();
    producer.commit().await.unwrap();
    // The group coordinator learns of the commit after the producer does.
    let offset_committed = async {
        while !client.committed("billing", None).await.unwrap().contains_key(&TopicPartition::new(TOPIC, 1)) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, offset_committed).await.expect("the offset is committed");
    // The member itself has nothing to commit, so leaving must not overwrite the offset.
    reader.leave().await.unwrap();
    let committed = client.committed("billing", None).await.unwrap();
    assert_eq!(committed[&TopicPartition::new(TOPIC, 1)], 7);
}

#[tokio::test]
async fn uncommitted_transactions_are_aborted() {
    let (_broker, client) = start().await;
    let of = TopicPartition::new(TOPIC, 0);
    let mut producer = Producer::start(client.clone(), transactional(), |_| {}).await.unwrap();
    producer.send(TOPIC, Some(0), &Record::new("a"), Origin::default()).await.unwrap();
    assert_eq!(producer.finish().await.unwrap().records, 1);
    wait_for_markers(&client).await;
    let ends = |committed| client.offsets([&of], At::Latest, committed);
    assert_eq!(ends(true).await.unwrap()[&of], 2, "nobody waits for a transaction without a producer");

    let mut producer = Producer::start(client.clone(), transactional(), |_| {}).await.unwrap();
    let too_large = Record::new(vec![0; 2 << 20]);
    producer.send(TOPIC, Some(0), &Record::new("b"), Origin::default()).await.unwrap();
    producer.send(TOPIC, Some(0), &too_large, Origin::default()).await.unwrap();
    assert!(
        matches!(producer.commit().await, Err(Error::Other(message)) if message.contains("can only be aborted"))
    );
    producer.abort().await.unwrap();
    producer.send(TOPIC, Some(0), &Record::new("c"), Origin::default()).await.unwrap();
    producer.commit().await.unwrap();
    wait_for_markers(&client).await;
    let read = client.read(&of, 0, Isolation::ReadCommitted).await.unwrap();
    let values: Vec<_> = read.records.iter().map(|record| record.value.clone().unwrap()).collect();
    assert_eq!(values, ["c"]);
}

#[tokio::test]
async fn records_without_a_key_spread() {
    let (_broker, client) = start().await;
    let options = ProducerOptions { linger: Some(Duration::from_millis(1)), ..ProducerOptions::default() };
    let mut producer = Producer::start(client.clone(), options, |_| {}).await.unwrap();
    for _ in 0..20 {
        producer.send(TOPIC, None, &Record::new("a"), Origin::default()).await.unwrap();
        producer.flush().await.unwrap();
    }
    let partitions = client.partitions(TOPIC, None).await.unwrap();
    let begins = client.offsets(&partitions, At::Earliest, true).await.unwrap();
    let stream = Fetcher::new(client.apart(), Isolation::ReadCommitted, begins).stream();
    let mut stream = std::pin::pin!(stream);
    let mut seen = 0;
    while seen < 20 {
        seen += stream.next().await.unwrap().unwrap().records.len();
    }
    let ends = client.offsets(&partitions, At::Latest, false).await.unwrap();
    assert!(ends.values().all(|end| *end > 0), "{ends:?}");

    // Full batches are sent back to back, and must be spread over the partitions too.
    let options = ProducerOptions { batch_bytes_max: 100, ..ProducerOptions::default() };
    let mut producer = Producer::start(client.clone(), options, |_| {}).await.unwrap();
    for _ in 0..300 {
        producer.send(TOPIC, None, &Record::new("a"), Origin::default()).await.unwrap();
    }
    producer.finish().await.unwrap();
    let ends = client.offsets(&partitions, At::Latest, false).await.unwrap();
    assert!(ends.values().all(|end| *end > 60), "{ends:?}");
}

#[tokio::test]
async fn a_member_streams_records_placed_by_a_custom_partitioner() {
    let (_broker, client) = start().await;
    let options = ProducerOptions { partitioner: |key, _| key.len(), ..ProducerOptions::default() };
    let mut producer = Producer::start(client.clone(), options, |_| {}).await.unwrap();
    for key in ["a", "b", "c", "d", "e", "long"] {
        producer.send(TOPIC, None, &Record::new("").key(key), Origin::default()).await.unwrap();
    }
    producer.finish().await.unwrap();
    let counts = |fetched: klamm::client::Fetched| (fetched.of.partition, fetched.records.len());
    let read: BTreeMap<_, _> =
        member(&client).stream().take(2).map(Result::unwrap).map(counts).collect().await;
    assert_eq!(read, [(0, 1), (1, 5)].into());
}
