//! Tests of the embedded broker: a program uses it without a network, and Kafka clients see the same data.

use klamm::{
    client::{Client, Isolation, Options, Record, TopicPartition},
    embedded::{BrokerConfig, Error, MessageBroker, SessionId, StorageConfig},
};
use klamm_testing::TempDir;

const ONE: SessionId = SessionId(1);

fn values(messages: &[Record]) -> Vec<&str> {
    messages.iter().map(|one| str::from_utf8(one.value.as_deref().expect("a value")).expect("text")).collect()
}

#[tokio::test]
async fn messages_survive_a_restart_and_are_visible_to_kafka_clients() {
    let folder = TempDir::new();
    let storage = StorageConfig { data: Some(folder.path().to_owned()), ..StorageConfig::default() };
    let broker = MessageBroker::new(BrokerConfig { storage, ..BrokerConfig::default() });
    assert!(matches!(broker.list_topics().await, Err(Error::NotRunning)));
    broker.start().await.unwrap();
    broker.create_topic("orders", 2, 1).await.unwrap();
    assert!(
        matches!(broker.create_topic("orders", 2, 1).await, Err(Error::TopicExists(name)) if name == "orders")
    );
    let batch: Vec<_> = (0..300).map(|number| Record::new(format!("{number}"))).collect();
    assert_eq!(broker.produce_batch("orders", 0, &batch, ONE).await.unwrap(), 0);
    assert_eq!(broker.produce_message("orders", 0, Record::new("last"), SessionId(2)).await.unwrap(), 300);

    // A Kafka client reads the same records over TCP.
    let bootstrap = vec![broker.address().await.unwrap()];
    let client = Client::new(klamm::Env::os(), Options { bootstrap, ..Options::default() });
    let of = TopicPartition::new("orders", 0);
    let fetched = client.read(&of, 299, Isolation::default()).await.unwrap();
    assert_eq!(values(&fetched.records), ["299", "last"]);

    let stats = broker.get_stats().await.unwrap();
    assert_eq!((stats.sessions, stats.topics, stats.partitions), (2, 1, 2));
    broker.stop().await;
    broker.start().await.unwrap();
    assert_eq!(broker.get_latest_offset("orders", 0).await.unwrap(), 301);
    let messages = broker.fetch_messages("orders", 0, 10, 3, ONE).await.unwrap();
    assert_eq!(values(&messages), ["10", "11", "12"]);
    assert!(messages[0].timestamp_ms > 0, "a message without a time gets one");
    broker.stop().await;
}

#[tokio::test]
async fn groups_resume_from_committed_offsets() {
    let broker = MessageBroker::new(BrokerConfig::default());
    broker.start().await.unwrap();
    broker.create_topic("orders", 1, 1).await.unwrap();
    let batch: Vec<_> = (0..5).map(|number| Record::new(format!("{number}"))).collect();
    broker.produce_batch("orders", 0, &batch, ONE).await.unwrap();
    assert_eq!(broker.get_group_offset("orders", 0, "billing").await.unwrap(), None);
    let first = broker.fetch_group_messages("orders", 0, "billing", 2, ONE).await.unwrap();
    assert_eq!(values(&first), ["0", "1"]);
    broker.commit_offset("orders", 0, "billing", 2).await.unwrap();
    assert_eq!(broker.get_group_offset("orders", 0, "billing").await.unwrap(), Some(2));
    let rest = broker.fetch_group_messages("orders", 0, "billing", 100, SessionId(7)).await.unwrap();
    assert_eq!(values(&rest), ["2", "3", "4"]);
    broker.stop().await;
}

#[tokio::test]
async fn invalid_calls_return_typed_errors() {
    let broker = MessageBroker::new(BrokerConfig::default());
    broker.start().await.unwrap();
    broker.create_topic("orders", 2, 1).await.unwrap();
    let result = broker.produce_message("order", 0, Record::new("x"), ONE).await;
    assert!(matches!(result, Err(Error::TopicNotFound(name)) if name == "order"));
    let result = broker.produce_message("orders", 2, Record::new("x"), ONE).await;
    assert!(matches!(result, Err(Error::InvalidPartition { partition: 2, max: 1 })));
    let result = broker.fetch_messages("orders", 0, 5, 1, ONE).await;
    assert!(matches!(result, Err(Error::OffsetOutOfRange { begin: 0, end: 0 })), "{result:?}");
    assert!(matches!(broker.produce_batch("orders", 0, &[], ONE).await, Err(Error::Refused(_))));
    broker.delete_topic("orders").await.unwrap();
    assert!(matches!(broker.delete_topic("orders").await, Err(Error::TopicNotFound(_))));
    assert!(matches!(broker.get_topic_stats("orders").await, Err(Error::TopicNotFound(_))));
    let gone = broker.fetch_messages("orders", 0, 0, 1, ONE).await;
    assert!(matches!(gone, Err(Error::TopicNotFound(_))), "{gone:?}");
    let gone = broker.produce_message("orders", 0, Record::new("x"), ONE).await;
    assert!(matches!(gone, Err(Error::TopicNotFound(_))), "{gone:?}");
    broker.stop().await;

    let config = BrokerConfig::from_toml("[settings]\n\"num.partition\" = \"3\"").unwrap();
    let result = MessageBroker::new(config).start().await.unwrap_err().to_string();
    assert!(result.contains("num.partitions"), "{result}");
    assert!(
        matches!(BrokerConfig::from_toml("[storage]\nfolder = \"x\""), Err(Error::Config(message)) if message.contains("line 2"))
    );
}
