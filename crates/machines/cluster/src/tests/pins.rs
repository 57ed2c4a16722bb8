//! Reassignments pin shards, transfer whole ones, and order replicas.

use std::collections::BTreeMap;

use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, PartitionId, Replica, ShardId, StorageClass, TopicId};

use super::Story;
use crate::{Cluster, Command, BrokerStatus};

/// Partitions 0 and 3 are in shard 1 on broker 1, 1 and 4 in shard 4 on broker 2, 2 and 5 in shard 5 on broker 3.
fn spread() -> Story {
    let mut story = Story::with_three_shards();
    story.join(2);
    story.join(3);
    story.hand_over(&[(ShardId(4), 2), (ShardId(5), 3)]);
    story
}

fn transferable_shards(story: &Story, leaders: &[(i32, BrokerId)]) -> Vec<(u32, BrokerId)> {
    let of = |&(index, leader): &(i32, BrokerId)| (PartitionId { topic: TopicId([1; 16]), index }, leader);
    let leaders: BTreeMap<_, _> = leaders.iter().map(of).collect();
    story.0.transferable_shards(&leaders).into_iter().map(|(shard, to)| (shard.0, to)).collect()
}

#[test]
fn whole_shards_are_transferred() {
    let mut story = spread();
    assert_eq!(transfers(&story, &[(0, 2), (3, 2)]), [(1, 2)]);
    assert_eq!(transfers(&story, &[(0, 2), (3, 2), (1, 1), (4, 1)]), [(1, 2), (4, 1)], "a swap");
    assert_eq!(transfers(&story, &[(0, 2)]), [], "a part of a shard");
    assert_eq!(transfers(&story, &[(0, 2), (3, 3)]), [], "two leaders");
    assert_eq!(transfers(&story, &[(0, 9), (3, 9)]), [], "an unknown broker");
    assert_eq!(transfers(&story, &[(0, 2), (3, 2), (2, 1)]), [], "broker 1 needs its shard for a copy");
    let replicas =
        [(1, true), (2, false), (3, true)].map(|(broker, is_in_sync)| Replica { broker, is_in_sync });
    story.tell(Command::SetReplicas(vec![(ShardId(1), replicas.to_vec())]));
    assert_eq!(transfers(&story, &[(0, 2), (3, 2)]), [], "a replica that is behind");
    assert_eq!(transfers(&story, &[(0, 3), (3, 3)]), [(1, 3)]);
}

#[test]
fn an_owner_that_lags_keeps_a_shard_only_once_it_serves_it() {
    let (mut story, shard) = (spread(), ShardId(1));
    let replicas =
        [(1, true), (2, false), (3, true)].map(|(broker, is_in_sync)| Replica { broker, is_in_sync });
    story.tell(Command::SetReplicas(vec![(shard, replicas.to_vec())]));
    story.tell(Command::Assign(vec![(shard, 2)]));
    assert_eq!(story.0.eligible_owners(shard), [1, 3]);
    let handovers = story.0.shards[&shard].handovers;
    story.tell(Command::Serving { shard, owner: 2, epoch: Epoch(9), handovers });
    assert_eq!(story.0.eligible_owners(shard), [1, 2, 3]);
}

#[test]
fn a_pin_lasts_until_its_broker_leaves() {
    let mut story = spread();
    story.tell(Command::PinShards(vec![(ShardId(1), 2), (ShardId(4), 2)]));
    assert_eq!(story.0.allowed_owners(ShardId(1)), [2]);
    assert_eq!(story.0.shards_needed(StorageClass::Disk), 4, "brokers 1 and 3 need one each");
    let mut restored = Cluster::default();
    story.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, story.0);

    let stand = |status| Command::SetBrokerStatus { id: 2, incarnation: [0; 16], status };
    story.tell(stand(BrokerStatus::Leaving));
    assert!(story.0.has_lapsed_pins() && story.0.pin_of(ShardId(1)).is_none());
    story.tell(Command::RemoveLapsedPins);
    story.tell(stand(BrokerStatus::Live));
    assert!(!story.0.has_lapsed_pins() && story.0.pin_of(ShardId(1)).is_none());
}

#[test]
fn nothing_is_pinned_at_the_first_format_level() {
    let mut story = Story::begin();
    story.join(1);
    story.create("a", 1, 1, StorageClass::Disk);
    let before = story.0.clone();
    story.tell(Command::PinShards(vec![(ShardId(1), 1)]));
    assert_eq!(story.0, before);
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
    let mut story = spread();
    story.tell(order());
    assert_eq!(ordered(&story.0), [2, 4, 1, 3]);
    let mut restored = Cluster::default();
    story.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, story.0);
    story.tell(Command::DeleteTopic(partition.topic));
    story.tell(order());
    assert_eq!(ordered(&story.0), [1, 2, 3, 4], "the topic is gone");

    let mut story = Story::begin();
    story.create("a", 1, 1, StorageClass::Disk);
    story.tell(order());
    assert_eq!(ordered(&story.0), [1, 2, 3, 4], "the first format level has no such record");
}
