//! Tests of how reassignments pin shards, transfer whole shards, and order replicas.

use std::collections::BTreeMap;

use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, PartitionId, Replica, ShardId, StorageClass, TopicId};

use super::Harness;
use crate::{BrokerStatus, Cluster, Command};

/// Creates a cluster with partitions 0 and 3 in shard 1 on broker 1, partitions 1 and 4 in shard 4 on broker 2, and partitions 2 and 5 in
/// shard 5 on broker 3.
fn with_three_brokers() -> Harness {
    let mut harness = Harness::with_three_shards();
    harness.join(2);
    harness.join(3);
    harness.hand_over(&[(ShardId(4), 2), (ShardId(5), 3)]);
    harness
}

fn transferable_shards(harness: &Harness, leaders: &[(i32, BrokerId)]) -> Vec<(u32, BrokerId)> {
    let of = |&(index, leader): &(i32, BrokerId)| (PartitionId { topic: TopicId([1; 16]), index }, leader);
    let leaders: BTreeMap<_, _> = leaders.iter().map(of).collect();
    harness.0.transferable_shards(&leaders).into_iter().map(|(shard, to)| (shard.0, to)).collect()
}

#[test]
fn whole_shards_are_transferred() {
    let mut harness = with_three_brokers();
    assert_eq!(transferable_shards(&harness, &[(0, 2), (3, 2)]), [(1, 2)]);
    assert_eq!(transferable_shards(&harness, &[(0, 2), (3, 2), (1, 1), (4, 1)]), [(1, 2), (4, 1)], "a swap");
    assert_eq!(transferable_shards(&harness, &[(0, 2)]), [], "a part of a shard");
    assert_eq!(transferable_shards(&harness, &[(0, 2), (3, 3)]), [], "two leaders");
    assert_eq!(transferable_shards(&harness, &[(0, 9), (3, 9)]), [], "an unknown broker");
    assert_eq!(
        transferable_shards(&harness, &[(0, 2), (3, 2), (2, 1)]),
        [],
        "broker 1 needs its shard for a copy"
    );
    let replicas =
        [(1, true), (2, false), (3, true)].map(|(broker, is_in_sync)| Replica { broker, is_in_sync });
    harness.submit(Command::SetReplicas(vec![(ShardId(1), replicas.to_vec())]));
    assert_eq!(transferable_shards(&harness, &[(0, 2), (3, 2)]), [], "a replica that is behind");
    assert_eq!(transferable_shards(&harness, &[(0, 3), (3, 3)]), [(1, 3)]);
}

#[test]
fn an_owner_that_lags_keeps_a_shard_only_once_it_serves_it() {
    let (mut harness, shard) = (with_three_brokers(), ShardId(1));
    let replicas =
        [(1, true), (2, false), (3, true)].map(|(broker, is_in_sync)| Replica { broker, is_in_sync });
    harness.submit(Command::SetReplicas(vec![(shard, replicas.to_vec())]));
    harness.submit(Command::Assign(vec![(shard, 2)]));
    assert_eq!(harness.0.eligible_owners(shard), [1, 3]);
    let handovers = harness.0.shards[&shard].handovers;
    harness.submit(Command::Serving { shard, owner: 2, epoch: Epoch(9), handovers });
    assert_eq!(harness.0.eligible_owners(shard), [1, 2, 3]);
}

#[test]
fn a_pin_lasts_until_its_broker_leaves() {
    let mut harness = with_three_brokers();
    harness.submit(Command::PinShards(vec![(ShardId(1), 2), (ShardId(4), 2)]));
    assert_eq!(harness.0.allowed_owners(ShardId(1)), [2]);
    assert_eq!(harness.0.shards_needed(StorageClass::Disk), 4, "brokers 1 and 3 need one each");
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);

    let set_status = |status| Command::SetBrokerStatus { id: 2, incarnation: [0; 16], status };
    harness.submit(set_status(BrokerStatus::Leaving));
    assert!(harness.0.has_lapsed_pins() && harness.0.pin_of(ShardId(1)).is_none());
    harness.submit(Command::RemoveLapsedPins);
    harness.submit(set_status(BrokerStatus::Live));
    assert!(!harness.0.has_lapsed_pins() && harness.0.pin_of(ShardId(1)).is_none());
}

#[test]
fn replicas_keep_the_order_of_their_reassignment() {
    let partition = PartitionId { topic: TopicId([1; 16]), index: 0 };
    let ordered = |cluster: &Cluster| {
        let mut brokers = [1, 2, 3, 4];
        cluster.order_replicas(partition, &mut brokers);
        brokers
    };
    let order = || Command::OrderReplicas(vec![(partition, vec![2, 9, 4])]);
    let mut harness = with_three_brokers();
    harness.submit(order());
    assert_eq!(ordered(&harness.0), [2, 4, 1, 3]);
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
    harness.submit(Command::DeleteTopic(partition.topic));
    harness.submit(order());
    assert_eq!(ordered(&harness.0), [1, 2, 3, 4], "the topic is gone");
}
