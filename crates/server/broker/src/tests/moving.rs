//! Tests of storage class changes and partition reassignments.

use std::{sync::Arc, time::Duration};

use klamm_cluster::{Command, ConfigChange, ConfigsChange};
use klamm_model::{Offset, PartitionId, Replica, StorageClass};
use klamm_partition::Command as PartitionCommand;

use super::{Stores, TOPIC, append, broker, new_topic};
use crate::{CopyRate, CopyRates, LocalShards, NoAclAuthorizer, Tunables, cluster::mover};

const PARTITION: PartitionId = PartitionId { topic: TOPIC, index: 0 };

/// Starts moving the topic to a storage class. The broker completes the move in the background.
async fn relocate(parts: &LocalShards, class: StorageClass) {
    let set = ConfigChange::Set(class.name().to_owned());
    let change = ConfigsChange::Incremental(vec![("klamm.storage.class".to_owned(), set)]);
    parts.cluster().unwrap().submit_one(Command::AlterConfigs { topic: TOPIC, change }).await.unwrap();
    mover::choose_move_targets(&parts.cluster().unwrap(), &parts.image).await.unwrap();
}

/// Waits until the topic is in the storage class. Returns its log start offset and high watermark there.
async fn wait_for_move(parts: &LocalShards, class: StorageClass) -> (Offset, Offset) {
    let shard = async {
        loop {
            let shard = parts.image.load().partition(PARTITION).unwrap().shard;
            if parts.image.load().class_of(shard) == Some(class) {
                return shard;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let shard = tokio::time::timeout(Duration::from_secs(30), shard).await.expect("it moves");
    let marks = parts.shard(shard).unwrap().view.get(PARTITION).unwrap().watermarks();
    (marks.log_start, marks.high_watermark)
}

#[tokio::test]
async fn a_log_that_starts_within_a_batch_moves() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert!(append(&broker, -1, None).await.is_ok());
    let shard = parts.image.load().partition(PARTITION).unwrap().shard;
    let start = PartitionCommand::MoveLogStart { partition: PARTITION, to: Some(1) };
    parts.shard(shard).unwrap().shard.submit_one(start).await.unwrap();
    relocate(&parts, StorageClass::Memory).await;
    broker.controller.wake_controller_tasks();
    assert_eq!(wait_for_move(&parts, StorageClass::Memory).await, (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_throttle_holds_a_move_back_until_it_is_lifted() {
    for rate in
        [CopyRate { follower: 1, ..CopyRate::default() }, CopyRate { local: 1, ..CopyRate::default() }]
    {
        let parts = Stores::default().start().await;
        let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
        let copy_rates = CopyRates { by_broker: [(1, rate)].into(), ..CopyRates::default() };
        broker.configs.set_tunables(Tunables { copy_rates, ..Tunables::default() });
        broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
        assert!(append(&broker, -1, None).await.is_ok());
        relocate(&parts, StorageClass::Memory).await;
        broker.controller.wake_controller_tasks();
        // The batch has over 80 bytes, so at one byte per second it takes longer than this sleep plus the timeout in `wait_for_move`.
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(parts.image.load().move_of(PARTITION).is_some(), "{rate:?}");
        assert!(append(&broker, -1, None).await.is_ok(), "producers go on");
        broker.configs.set_tunables(Tunables::default());
        assert_eq!(wait_for_move(&parts, StorageClass::Memory).await, (0, 4));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_move_is_retried_while_the_metadata_keeps_changing() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    let target = parts.image.load().first_unhomed_shard(StorageClass::Memory).unwrap();
    let served = parts.shard(target).unwrap();
    parts.set_shard(target, None);
    relocate(&parts, StorageClass::Memory).await;
    for second in 0..10 {
        broker.controller.wake_controller_tasks();
        tokio::time::sleep(Duration::from_secs(1)).await;
        if second == 3 {
            assert!(parts.image.load().move_of(PARTITION).is_some());
            parts.set_shard(target, Some(&served));
        }
    }
    assert_eq!(parts.image.load().partition(PARTITION).unwrap().shard, target);
}

#[tokio::test]
async fn replicas_are_listed_in_the_order_of_their_reassignment() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    let location = parts.image.load().partition(PARTITION).unwrap();
    let replicas = [1, 2, 3].map(|broker| Replica { broker, is_in_sync: true }).to_vec();
    for command in [
        Command::SetReplicas(vec![(location.shard, replicas)]),
        Command::OrderReplicas(vec![(PARTITION, vec![1, 3, 2])]),
    ] {
        parts.cluster().unwrap().submit_one(command).await.unwrap();
    }
    assert_eq!(broker.metadata.leadership(PARTITION, &location).replicas, [1, 3, 2]);
}
