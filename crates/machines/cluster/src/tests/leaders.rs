//! Tests of how manual replica assignments choose the shards of new partitions.

use klamm_model::{BrokerId, Replica, ShardId, StorageClass, TopicId, TopicName};

use super::Harness;
use crate::{BrokerStatus, Command, NewTopic};

fn chosen(harness: &Harness, class: StorageClass, leaders: &[BrokerId]) -> Vec<(BrokerId, u32)> {
    let chosen = harness.0.shards_of_leaders(class.into(), &leaders.iter().copied().collect());
    chosen.into_iter().map(|(leader, shard)| (leader, shard.0)).collect()
}

#[test]
fn a_leader_gets_its_own_shard_or_a_free_one() {
    let mut harness = Harness::with_three_shards();
    harness.join(2);
    harness.join(3);
    assert_eq!(
        chosen(&harness, StorageClass::Disk, &[1, 2, 3]),
        [(1, 1), (2, 4), (3, 5)],
        "before they spread"
    );
    assert_eq!(chosen(&harness, StorageClass::Memory, &[1, 2]), [(1, 2)], "a shard in memory is not moved");
    harness.hand_over(&[(ShardId(1), 3)]);
    assert_eq!(chosen(&harness, StorageClass::Disk, &[2, 3]), [(2, 4), (3, 1)], "owners come first");

    harness.submit(Command::PinShards(vec![(ShardId(4), 1)]));
    assert_eq!(chosen(&harness, StorageClass::Disk, &[2, 3]), [(2, 5), (3, 1)], "a pin holds");
    let replicas = [1, 3].map(|broker| Replica { broker, is_in_sync: true });
    harness.submit(Command::SetReplicas(vec![(ShardId(5), replicas.to_vec())]));
    assert_eq!(chosen(&harness, StorageClass::Disk, &[2, 3]), [(3, 1)], "no replica");
}

#[test]
fn a_broker_that_is_down_does_not_lead() {
    let mut harness = Harness::with_three_shards();
    harness.join(2);
    assert_eq!(harness.0.leader_among(&[2, 1]), Some(2));
    harness.submit(Command::SetBrokerStatus { id: 2, incarnation: [0; 16], status: BrokerStatus::Fenced });
    assert_eq!([harness.0.leader_among(&[2, 1]), harness.0.leader_among(&[2])], [Some(1), None]);
}

#[test]
fn new_partitions_go_to_the_chosen_shards() {
    let mut harness = Harness::with_three_shards();
    let (name, topic) = (TopicName::parse("b").unwrap(), TopicId([2; 16]));
    let new =
        NewTopic { name, id: topic, partitions: 3, class: StorageClass::Disk, configs: Default::default() };
    // Shard 2 has another storage class, so that choice is ignored.
    harness.submit(Command::CreateAssigned { new, shards: vec![Some(ShardId(5)), Some(ShardId(2)), None] });
    harness.submit(Command::AddPartitions { topic, total: 5, assigned: Some(vec![Some(ShardId(5)); 2]) });
    let shards: Vec<_> =
        harness.0.topic(topic).unwrap().partitions.iter().map(|partition| partition.shard.0).collect();
    assert_eq!(shards, [5, 4, 5, 5, 5]);
}
