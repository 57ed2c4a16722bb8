//! Tests of topics with a replication factor, which are placed in homed shards, and of the removal of shards with a single replica.

use std::time::Duration;

use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, PartitionId, Replica, ShardId, StorageClass, TopicId, TopicName};

use super::{Harness, alter};
use crate::{
    BrokerStatus, Cluster, Command, ConfigChange, ConfigsChange, EffectKind, NewTopic, Pool, Reply,
    balancing::{Balancer, Policy},
    topic_config::{Configs, REPLICATION_FACTOR},
};

const CLASS: StorageClass = StorageClass::Replicated;
const SINGLE_REPLICA_POOL: Pool = Pool { class: CLASS, replicas: 1 };
const TOPIC: TopicId = TopicId([1; 16]);
/// The only shard with three replicas.
const DEFAULT_SHARD: ShardId = ShardId(4);

fn homed(replicas: usize, home: BrokerId) -> ShardId {
    ShardId::homed(replicas, home).next().unwrap()
}

fn set_replicas(harness: &mut Harness, shard: ShardId, brokers: &[BrokerId]) {
    let replicas = brokers.iter().map(|broker| Replica { broker: *broker, is_in_sync: true }).collect();
    harness.submit(Command::SetReplicas(vec![(shard, replicas)]));
}

fn set_status(harness: &mut Harness, id: BrokerId, status: BrokerStatus) {
    harness.submit(Command::SetBrokerStatus { id, incarnation: [0; 16], status });
}

fn create_single_replica_topic(harness: &mut Harness, name: &str, id: TopicId) {
    let configs = Configs::from([(REPLICATION_FACTOR.to_owned(), "1".to_owned())]);
    let new = NewTopic { name: TopicName::parse(name).unwrap(), id, partitions: 3, class: CLASS, configs };
    assert_eq!(harness.submit(Command::CreateTopic(new)), Reply::Created(Ok(())));
}

fn shards(harness: &Harness, topic: TopicId) -> Vec<ShardId> {
    harness.0.topic(topic).unwrap().partitions.iter().map(|partition| partition.shard).collect()
}

fn move_targets(harness: &Harness) -> Vec<ShardId> {
    harness.0.moves().map(|(_, pending)| pending.to).collect()
}

/// Returns the new owners that the controller would assign to homed shards now.
fn new_owners(harness: &Harness) -> Vec<(ShardId, BrokerId)> {
    let mut changes = Balancer::default().plan_assignments(&harness.0, &Policy::default(), Duration::ZERO);
    changes.retain(|(shard, _)| shard.is_homed());
    changes
}

fn check_snapshot(harness: &Harness) {
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
}

/// Creates a cluster of three brokers in which [`TOPIC`] has replication factor 1, and one partition on each broker.
fn with_single_replica_topic() -> Harness {
    let mut harness = Harness::initialized();
    harness.submit(Command::EnsureShards(CLASS, 1));
    for broker in 1..=3 {
        harness.join(broker);
        harness.submit(Command::EnsureHomedShard(SINGLE_REPLICA_POOL, broker));
        set_replicas(&mut harness, homed(1, broker), &[broker]);
    }
    let owners = new_owners(&harness);
    harness.hand_over(&owners);
    create_single_replica_topic(&mut harness, "a", TOPIC);
    assert_eq!(shards(&harness, TOPIC), [1, 2, 3].map(|home| homed(1, home)));
    harness
}

#[test]
fn two_replicas_become_three() {
    assert_eq!([1, 2, 3, 4, 5, 9, 40].map(Pool::replicas_for), [1, 3, 3, 4, 5, 9, 9]);
}

#[test]
fn default_topics_do_not_use_homed_shards() {
    let mut harness = with_single_replica_topic();
    harness.create("b", 2, 3, CLASS);
    assert_eq!(shards(&harness, TopicId([2; 16])), [DEFAULT_SHARD; 3]);
    harness.submit(Command::Reassign { topic: TopicId([2; 16]), placements: vec![(0, homed(1, 1))] });
    assert!(move_targets(&harness).is_empty(), "a reassignment keeps the factor");
    harness.submit(Command::EnsureShards(CLASS, 2));
    assert!(harness.0.unhomed_shards(CLASS).eq([DEFAULT_SHARD, ShardId(5)]));

    assert!(harness.0.missing_homed_shards().is_empty());
    harness.join(4);
    for command in harness.0.missing_homed_shards() {
        harness.submit(command);
    }
    assert_eq!(harness.0.shards_in(SINGLE_REPLICA_POOL).last(), Some(homed(1, 4)));
    check_snapshot(&harness);
}

#[test]
fn a_new_factor_moves_the_topic() {
    let mut harness = with_single_replica_topic();
    let mut change = |change: ConfigsChange| {
        assert_eq!(alter(&mut harness, change).0, Ok(()));
        while harness.0.misplaced().count() > 0 {
            assert_eq!(harness.submit(Command::PlacePartitions(TOPIC)), Reply::Done);
        }
        check_snapshot(&harness);
        move_targets(&harness)
    };
    let incremental =
        |change: ConfigChange| ConfigsChange::Incremental(vec![(REPLICATION_FACTOR.to_owned(), change)]);
    assert!(change(ConfigsChange::Replace(Configs::new())).is_empty(), "a replacement keeps it");
    assert_eq!(change(incremental(ConfigChange::Set("5".to_owned()))), [1, 2, 3].map(|home| homed(5, home)));
    assert_eq!(change(incremental(ConfigChange::Delete)), [DEFAULT_SHARD; 3]);
    assert!(change(incremental(ConfigChange::Set("1".to_owned()))).is_empty(), "the moves are given up");
}

#[test]
fn a_single_replica_stays_with_its_broker_and_new_partitions_avoid_it() {
    for status in [BrokerStatus::Leaving, BrokerStatus::Fenced] {
        let mut harness = with_single_replica_topic();
        set_status(&mut harness, 2, status);
        assert!(new_owners(&harness).is_empty());
        assert_eq!(harness.0.lacks_quorum(homed(1, 2)), status == BrokerStatus::Fenced);
        create_single_replica_topic(&mut harness, "b", TopicId([2; 16]));
        assert!(!shards(&harness, TopicId([2; 16])).contains(&homed(1, 2)));
    }
}

#[test]
fn a_homed_shard_fails_over_and_fails_back() {
    let (mut harness, shard) = (with_single_replica_topic(), homed(3, 2));
    harness.submit(Command::EnsureHomedShard(CLASS.into(), 2));
    assert_eq!(harness.0.shards_of_leaders(CLASS.into(), &[2].into())[&2], shard);
    set_replicas(&mut harness, shard, &[1, 2, 3]);
    for (status, owner) in [(BrokerStatus::Live, 2), (BrokerStatus::Fenced, 1), (BrokerStatus::Live, 2)] {
        set_status(&mut harness, 2, status);
        assert_eq!(new_owners(&harness), [(shard, owner)]);
        harness.hand_over(&[(shard, owner)]);
    }
}

#[test]
fn a_leaving_shard_is_emptied_before_it_is_removed() {
    let (mut harness, shard) = (with_single_replica_topic(), homed(1, 2));
    harness.submit(Command::RemoveShard { shard, is_lost: false });
    assert!(harness.0.shard(shard).is_some() && harness.0.next_evacuation_step(shard).is_none());
    set_status(&mut harness, 2, BrokerStatus::Leaving);
    let reassign = harness.0.next_evacuation_step(shard).unwrap();
    harness.submit(reassign);
    assert!(harness.0.next_evacuation_step(shard).is_none(), "its partition moves");
    let partition = PartitionId { topic: TOPIC, index: 1 };
    let number = harness.0.move_of(partition).unwrap().number;
    harness.submit(Command::Moved {
        partition,
        number,
        reserved_end: i64::MAX,
        leader_epoch: Epoch(2),
        epoch_lead: 1,
    });
    let remove = harness.0.next_evacuation_step(shard).unwrap();
    harness.submit(remove);
    assert_eq!(shards(&harness, TOPIC), [1, 1, 3].map(|home| homed(1, home)));
    assert!(harness.0.removed_shards().eq([shard]));

    set_status(&mut harness, 2, BrokerStatus::Live);
    harness.submit(Command::EnsureHomedShard(SINGLE_REPLICA_POOL, 2));
    assert_eq!(
        harness.0.shards_in(SINGLE_REPLICA_POOL).last(),
        ShardId::homed(1, 2).nth(1),
        "an id is used once"
    );
    check_snapshot(&harness);
}

#[test]
fn lost_partitions_are_recreated_on_another_broker() {
    let (mut harness, shard) = (with_single_replica_topic(), homed(1, 2));
    harness.submit(Command::Reassign { topic: TOPIC, placements: vec![(0, shard), (1, homed(1, 3))] });
    let epoch = harness.0.shard(shard).unwrap().epoch;
    harness.submit(Command::RemoveShard { shard, is_lost: true });

    let successor = ShardId::homed(1, 3).nth(1).unwrap();
    assert_eq!(shards(&harness, TOPIC), [homed(1, 1), successor, homed(1, 3)]);
    assert!(move_targets(&harness).is_empty() && harness.0.epoch_floor() > epoch);
    assert!(harness.0.outbox().all(|(_, effect)| effect.shard != shard));
    let (_, last) = harness.0.outbox().last().unwrap();
    assert_eq!((last.shard, &last.kind), (successor, &EffectKind::Create(vec![(1, 0, i64::MAX)])));
    check_snapshot(&harness);

    harness.submit(Command::RemoveShard { shard: DEFAULT_SHARD, is_lost: true });
    assert!(harness.0.shard(DEFAULT_SHARD).is_some(), "only a single replica can be lost");
}
