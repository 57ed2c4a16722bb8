//! The share consumer, and the administration of share groups.

use std::{collections::BTreeSet, time::Duration};

use klamm::{
    Env,
    client::{
        Acknowledgement, AcquireMode, Client, Compression, ConfigChange, ErrorCode, GroupType, Options,
        Origin, Producer, Record, ShareConsumer, ShareOptions, ShareRecord, TopicPartition,
    },
    embedded::{BrokerConfig, MessageBroker, NetworkConfig, StorageConfig},
};
use klamm_testing::{TempDir, free_address};
use tokio::time::{Instant, sleep};

use super::{LIMIT, TOPIC, start, transactional, wait_for_markers};

const GROUP: &str = "workers";

fn first() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// Configures the group to start at the earliest offset, and writes one batch of `count` records to partition 0.
async fn fill(client: &Client, count: usize) {
    let earliest = ConfigChange::Set("share.auto.offset.reset".to_owned(), "earliest".to_owned());
    client.alter_group_configs(GROUP, &[earliest]).await.unwrap();
    client.append(&first(), &vec![Record::new("job"); count], Compression::default()).await.unwrap();
}

fn worker(client: &Client, records_max: usize) -> ShareConsumer {
    let mut options = ShareOptions::new(GROUP, [TOPIC]);
    options.records_max = records_max;
    options.acquire_mode = AcquireMode::RecordLimit;
    options.wait_max = Duration::from_millis(50);
    ShareConsumer::new(client.clone(), options)
}

/// Polls until the worker has acquired at least `count` records.
async fn acquire(worker: &mut ShareConsumer, count: usize) -> Vec<ShareRecord> {
    let (deadline, mut all) = (Instant::now() + LIMIT, Vec::new());
    while all.len() < count {
        assert!(Instant::now() < deadline, "only these came: {all:?}");
        all.extend(worker.poll().await.unwrap());
    }
    all
}

/// Returns the offset and the delivery count of each record.
fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records.iter().map(|one| (one.record.offset, one.delivery_count)).collect()
}

/// Waits until the group has this start offset and lag in partition 0.
async fn wait_for_position(client: &Client, start: i64, lag: i64) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let all = client.share_offsets(GROUP).await.unwrap();
        if all.iter().any(|one| one.of == first() && one.start == start && one.lag == Some(lag)) {
            return;
        }
        assert!(Instant::now() < deadline, "{all:?}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn only_released_records_are_redelivered() {
    let (_broker, client) = start().await;
    fill(&client, 4).await;
    let mut worker = worker(&client, 10);
    let jobs = acquire(&mut worker, 4).await;
    assert_eq!(deliveries(&jobs), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    assert!(worker.lock_timeout().is_some());
    let acknowledgements =
        [Acknowledgement::Accept, Acknowledgement::Release, Acknowledgement::Reject, Acknowledgement::Renew];
    for (job, acknowledgement) in jobs.iter().zip(acknowledgements) {
        worker.acknowledge(job, acknowledgement);
    }
    let results = worker.commit().await.partitions;
    assert!(results.len() == 1 && results[&first()].is_ok(), "{results:?}");
    wait_for_position(&client, 1, 2).await;

    let redelivered = acquire(&mut worker, 1).await;
    assert_eq!(deliveries(&redelivered), [(1, 2)]);
    worker.acknowledge(&redelivered[0], Acknowledgement::Accept);
    worker.acknowledge(&jobs[3], Acknowledgement::Accept);
    // This poll sends the acknowledgements.
    assert!(worker.poll().await.unwrap().is_empty());
    assert!(worker.commit().await.partitions[&first()].is_ok());
    wait_for_position(&client, 4, 0).await;
}

#[tokio::test]
async fn closing_releases_the_acquired_records() {
    let (_broker, client) = start().await;
    fill(&client, 4).await;
    let mut one = worker(&client, 3);
    let jobs = acquire(&mut one, 3).await;
    assert_eq!(deliveries(&jobs), [(0, 1), (1, 1), (2, 1)]);
    let details = client.describe_group(GROUP).await.unwrap().unwrap();
    assert_eq!((details.group_type, &*details.members[0].id), (GroupType::Share, one.member_id()));
    one.acknowledge(&jobs[1], Acknowledgement::Accept);
    one.close().await.unwrap().check().unwrap();

    let mut other = worker(&client, 3);
    let seen: BTreeSet<_> = deliveries(&acquire(&mut other, 3).await).into_iter().collect();
    assert_eq!(seen, [(0, 2), (2, 2), (3, 1)].into());
    one.acknowledge(&jobs[0], Acknowledgement::Accept);
    let error = one.commit().await.check().unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::SHARE_SESSION_NOT_FOUND));
}

#[tokio::test]
async fn markers_are_acknowledged_as_gaps() {
    let (_broker, client) = start().await;
    fill(&client, 1).await;
    let mut producer = Producer::start(client.clone(), transactional(), |_| {}).await.unwrap();
    producer.send(TOPIC, Some(0), &Record::new("job"), Origin::default()).await.unwrap();
    producer.commit().await.unwrap();
    wait_for_markers(&client).await;
    fill(&client, 1).await;
    let mut worker = worker(&client, 10);
    let jobs = acquire(&mut worker, 3).await;
    assert_eq!(deliveries(&jobs), [(0, 1), (1, 1), (3, 1)]);
    for job in &jobs {
        worker.acknowledge(job, Acknowledgement::Accept);
    }
    worker.commit().await.check().unwrap();
    wait_for_position(&client, 4, 0).await;
}

#[tokio::test]
async fn start_offsets_are_set_and_deleted_without_members() {
    let (_broker, client) = start().await;
    fill(&client, 4).await;
    client.set_share_offsets(GROUP, &[(first(), 3)].into()).await.unwrap();
    assert_eq!(client.groups_of_type(GroupType::Share).await.unwrap()[0].id, GROUP);
    wait_for_position(&client, 3, 1).await;
    let offset = client.group_offsets(GROUP, false).await.unwrap().remove(0);
    assert_eq!((offset.offset, offset.end, offset.lag), (3, Some(4), Some(1)));

    let mut worker = worker(&client, 10);
    assert_eq!(deliveries(&acquire(&mut worker, 1).await), [(3, 1)]);
    let error = client.set_share_offsets(GROUP, &[(first(), 0)].into()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NON_EMPTY_GROUP));
    worker.close().await.unwrap().check().unwrap();

    client.delete_share_offsets(GROUP, TOPIC).await.unwrap();
    assert!(client.share_offsets(GROUP).await.unwrap().is_empty());
    client.delete_group(GROUP).await.unwrap();
    assert_eq!(client.describe_group(GROUP).await.unwrap(), None);
}

#[tokio::test]
async fn a_member_resumes_after_its_broker_restarts() {
    let (folder, listen) = (TempDir::new(), free_address());
    let broker = MessageBroker::new(BrokerConfig {
        network: NetworkConfig { listen: listen.clone(), http: String::new() },
        storage: StorageConfig { data: Some(folder.path().to_owned()), store: None },
        ..BrokerConfig::default()
    });
    broker.start().await.unwrap();
    broker.create_topic(TOPIC, 1, 1).await.unwrap();
    let client = Client::new(Env::os(), Options { bootstrap: vec![listen], ..Options::default() });
    fill(&client, 2).await;
    let mut worker = worker(&client, 10);
    let jobs = acquire(&mut worker, 2).await;
    worker.acknowledge(&jobs[0], Acknowledgement::Accept);
    worker.commit().await.check().unwrap();

    broker.stop().await;
    broker.start().await.unwrap();
    worker.acknowledge(&jobs[1], Acknowledgement::Accept);
    assert!(worker.commit().await.check().is_err(), "the session has ended");
    let redelivered = acquire(&mut worker, 1).await;
    assert_eq!(redelivered.iter().map(|one| one.record.offset).collect::<Vec<_>>(), [1]);
    worker.acknowledge(&redelivered[0], Acknowledgement::Accept);
    worker.commit().await.check().unwrap();
    broker.stop().await;
}
