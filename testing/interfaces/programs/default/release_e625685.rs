//! A program of e625685: a development cluster, a worker in a share group, and a member of a consumer group (KIP-848).

use std::time::Duration;

use klamm::{
    Config, Env,
    dev::{DevCluster, DevOptions},
};
use klamm_client::{
    Acknowledgement, At, Client, Compression, ConfigChange, GroupConsumer, GroupEvent, GroupOptions,
    GroupProtocol, GroupType, Isolation, NewTopic, Options, Record, ShareConsumer, ShareOptions, ShareRecord,
    TopicPartition,
};
use tokio::time::timeout;

const TOPIC: &str = "jobs";
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Starts a broker in memory whose topic has one record.
async fn start() -> (DevCluster, Client) {
    let (listen, store) = ("127.0.0.1:0".to_owned(), "memory:".to_owned());
    let config = Config { listen, store, ..Config::default() };
    let mut options = DevOptions::default();
    let topic = NewTopic { name: TOPIC.to_owned(), partitions: Some(1), replicas: None, configs: vec![] };
    options.topics.push(topic);
    let cluster = Box::pin(DevCluster::start(&config, &options, Env::os())).await.unwrap();

    let bootstrap = vec![cluster.state().await.bootstrap];
    let client = Client::new(Env::os(), Options { bootstrap, ..Options::default() });
    let partition = TopicPartition::new(TOPIC, 0);
    client.append(&partition, &[Record::new("resize")], Compression::default()).await.unwrap();
    (cluster, client)
}

async fn acquire(worker: &mut ShareConsumer) -> ShareRecord {
    loop {
        if let Some(job) = worker.poll().await.unwrap().pop() {
            return job;
        }
    }
}

#[tokio::test]
async fn share_group_redelivers_a_released_record() {
    let (cluster, client) = start().await;
    let earliest = ConfigChange::Set("share.auto.offset.reset".to_owned(), "earliest".to_owned());
    client.alter_group_configs("workers", &[earliest]).await.unwrap();

    let mut worker = ShareConsumer::new(client, ShareOptions::new("workers", [TOPIC]));
    for (delivery_count, acknowledgement) in [(1, Acknowledgement::Release), (2, Acknowledgement::Accept)] {
        let job = timeout(WAIT_MAX, Box::pin(acquire(&mut worker))).await.unwrap();
        assert_eq!((job.record.offset, job.delivery_count), (0, delivery_count));
        worker.acknowledge(&job, acknowledgement);
        worker.commit().await.check().unwrap();
    }
    worker.close().await.unwrap().check().unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn consumer_group_assigns_the_partition() {
    let (cluster, client) = start().await;
    let options = GroupOptions {
        group: "billing".to_owned(),
        topics: vec![TOPIC.to_owned()],
        reset: At::Earliest,
        isolation: Isolation::ReadCommitted,
        filter: None,
        session_timeout: Duration::from_secs(45),
        rebalance_timeout: Duration::from_secs(60),
        commit_every: None,
        bytes_max: None,
    };
    let mut member = GroupConsumer::new(client.clone(), options).with_protocol(GroupProtocol::Consumer);
    let first_fetch = Box::pin(async {
        while !matches!(member.poll().await.unwrap(), GroupEvent::Fetched(fetched) if !fetched.is_empty()) {}
    });
    timeout(WAIT_MAX, first_fetch).await.unwrap();

    let group = client.group_details("billing").await.unwrap().unwrap();
    assert_eq!((group.group_type, group.members.len()), (GroupType::Consumer, 1));
    assert_eq!(group.members[0].assigned, [TopicPartition::new(TOPIC, 0)]);
    member.leave().await.unwrap();
    cluster.stop().await;
}
