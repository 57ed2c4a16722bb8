//! Topics with a replication factor live in homed shards, and shards with a single replica end with their disks.

use std::time::Duration;

use klamm_machine::Machine;
use klamm_model::{
    BrokerId, Epoch, FormatLevel, PartitionId, Replica, ShardId, StorageClass, TopicId, TopicName,
};

use super::{Story, alter};
use crate::{
    Cluster, Command, ConfigChange, ConfigsChange, EffectKind, NewTopic, Pool, Reply, BrokerStatus,
    balancing::{Balancer, Policy},
    topic_config::{Configs, REPLICATION_FACTOR},
};

const CLASS: StorageClass = StorageClass::Replicated;
const SINGLES: Pool = Pool { class: CLASS, replicas: 1 };
const TOPIC: TopicId = TopicId([1; 16]);
/// The only shard of three replicas.
const ORDINARY: ShardId = ShardId(4);

fn homed(replicas: usize, home: BrokerId) -> ShardId {
    ShardId::homed(replicas, home).next().unwrap()
}

fn set_replicas(story: &mut Story, shard: ShardId, brokers: &[BrokerId]) {
    let replicas = brokers.iter().map(|broker| Replica { broker: *broker, is_in_sync: true }).collect();
    story.tell(Command::SetReplicas(vec![(shard, replicas)]));
}

fn stand(story: &mut Story, id: BrokerId, status: BrokerStatus) {
    story.tell(Command::SetBrokerStatus { id, incarnation: [0; 16], status });
}

fn create_single(story: &mut Story, name: &str, id: TopicId) {
    let configs = Configs::from([(REPLICATION_FACTOR.to_owned(), "1".to_owned())]);
    let new = NewTopic { name: TopicName::parse(name).unwrap(), id, partitions: 3, class: CLASS, configs };
    assert_eq!(story.tell(Command::CreateTopic(new)), Reply::Created(Ok(())));
}

fn shards(story: &Story, topic: TopicId) -> Vec<ShardId> {
    story.0.topic(topic).unwrap().partitions.iter().map(|partition| partition.shard).collect()
}

fn targets(story: &Story) -> Vec<ShardId> {
    story.0.moves().map(|(_, one)| one.to).collect()
}

/// The owners that the controller would give homed shards now.
fn new_owners(story: &Story) -> Vec<(ShardId, BrokerId)> {
    let mut changes = Balancer::default().plan_assignments(&story.0, &Policy::default(), Duration::ZERO);
    changes.retain(|(shard, _)| shard.is_homed());
    changes
}

fn check_snapshot(story: &Story) {
    let mut restored = Cluster::default();
    story.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, story.0);
}

/// Three brokers. [`TOPIC`] has factor 1, and a partition on each.
fn with_singles() -> Story {
    let mut story = Story::begin();
    story.tell(Command::RaiseFormatLevel(FormatLevel::REPLICATION_FACTORS));
    story.tell(Command::EnsureShards(CLASS, 1));
    for broker in 1..=3 {
        story.join(broker);
        story.tell(Command::EnsureHomedShard(SINGLES, broker));
        set_replicas(&mut story, homed(1, broker), &[broker]);
    }
    let owners = new_owners(&story);
    story.hand_over(&owners);
    create_single(&mut story, "a", TOPIC);
    assert_eq!(shards(&story, TOPIC), [1, 2, 3].map(|home| homed(1, home)));
    story
}

#[test]
fn two_replicas_become_three() {
    assert_eq!([1, 2, 3, 4, 5, 9, 40].map(Pool::replicas_for), [1, 3, 3, 4, 5, 9, 9]);
}

#[test]
fn other_topics_and_shards_keep_apart_from_homed_ones() {
    let mut story = with_singles();
    story.create("b", 2, 3, CLASS);
    assert_eq!(shards(&story, TopicId([2; 16])), [ORDINARY; 3]);
    story.tell(Command::Reassign { topic: TopicId([2; 16]), placements: vec![(0, homed(1, 1))] });
    assert!(targets(&story).is_empty(), "a reassignment keeps the factor");
    story.tell(Command::EnsureShards(CLASS, 2));
    assert!(story.0.shards_for(CLASS).eq([ORDINARY, ShardId(5)]));

    assert!(story.0.missing_homed_shards().is_empty());
    story.join(4);
    for command in story.0.missing_homed_shards() {
        story.tell(command);
    }
    assert_eq!(story.0.shards_in(SINGLES).last(), Some(homed(1, 4)));
    check_snapshot(&story);
}

#[test]
fn nothing_is_homed_at_the_first_format_level() {
    let mut story = Story::begin();
    story.tell(Command::EnsureShards(CLASS, 1));
    story.join(1);
    story.create("a", 1, 1, CLASS);
    let before = story.0.clone();
    story.tell(Command::EnsureHomedShard(SINGLES, 1));
    let change = (REPLICATION_FACTOR.to_owned(), ConfigChange::Set("1".to_owned()));
    assert!(alter(&mut story, ConfigsChange::Incremental(vec![change])).0.is_err());
    assert_eq!(story.0, before);
}

#[test]
fn a_new_factor_moves_the_topic() {
    let mut story = with_singles();
    let mut change = |change: ConfigsChange| {
        assert_eq!(alter(&mut story, change).0, Ok(()));
        while story.0.misplaced().count() > 0 {
            assert_eq!(story.tell(Command::PlacePartitions(TOPIC)), Reply::Done);
        }
        check_snapshot(&story);
        targets(&story)
    };
    let each = |change: ConfigChange| ConfigsChange::Incremental(vec![(REPLICATION_FACTOR.to_owned(), change)]);
    assert!(change(ConfigsChange::Replace(Configs::new())).is_empty(), "a replacement keeps it");
    assert_eq!(change(each(ConfigChange::Set("5".to_owned()))), [1, 2, 3].map(|home| homed(5, home)));
    assert_eq!(change(each(ConfigChange::Delete)), [ORDINARY; 3]);
    assert!(change(each(ConfigChange::Set("1".to_owned()))).is_empty(), "the moves are given up");
}

#[test]
fn a_single_replica_stays_with_its_broker_and_new_partitions_avoid_it() {
    for standing in [BrokerStatus::Leaving, BrokerStatus::Fenced] {
        let mut story = with_singles();
        stand(&mut story, 2, standing);
        assert!(new_owners(&story).is_empty());
        assert_eq!(story.0.lacks_quorum(homed(1, 2)), standing == BrokerStatus::Fenced);
        create_single(&mut story, "b", TopicId([2; 16]));
        assert!(!shards(&story, TopicId([2; 16])).contains(&homed(1, 2)));
    }
}

#[test]
fn a_homed_shard_fails_over_and_comes_home() {
    let (mut story, shard) = (with_singles(), homed(3, 2));
    story.tell(Command::EnsureHomedShard(CLASS.into(), 2));
    assert_eq!(story.0.shards_of_leaders(CLASS.into(), &[2].into())[&2], shard);
    set_replicas(&mut story, shard, &[1, 2, 3]);
    for (standing, owner) in [(BrokerStatus::Live, 2), (BrokerStatus::Fenced, 1), (BrokerStatus::Live, 2)] {
        stand(&mut story, 2, standing);
        assert_eq!(new_owners(&story), [(shard, owner)]);
        story.hand_over(&[(shard, owner)]);
    }
}

#[test]
fn a_leaving_shard_is_emptied_before_it_is_removed() {
    let (mut story, shard) = (with_singles(), homed(1, 2));
    story.tell(Command::RemoveShard { shard, is_lost: false });
    assert!(story.0.shard(shard).is_some() && story.0.next_evacuation_step(shard).is_none());
    stand(&mut story, 2, BrokerStatus::Leaving);
    let reassign = story.0.next_evacuation_step(shard).unwrap();
    story.tell(reassign);
    assert!(story.0.next_evacuation_step(shard).is_none(), "its partition moves");
    let partition = PartitionId { topic: TOPIC, index: 1 };
    let number = story.0.move_of(partition).unwrap().number;
    story.tell(Command::Moved {
        partition,
        number,
        reserved_end: i64::MAX,
        leader_epoch: Epoch(2),
        epoch_lead: 1,
    });
    let remove = story.0.next_evacuation_step(shard).unwrap();
    story.tell(remove);
    assert_eq!(shards(&story, TOPIC), [1, 1, 3].map(|home| homed(1, home)));
    assert!(story.0.removed_shards().eq([shard]));

    stand(&mut story, 2, BrokerStatus::Live);
    story.tell(Command::EnsureHomedShard(SINGLES, 2));
    assert_eq!(story.0.shards_in(SINGLES).last(), ShardId::homed(1, 2).nth(1), "an id is used once");
    check_snapshot(&story);
}

#[test]
fn lost_partitions_begin_again_on_another_broker() {
    let (mut story, shard) = (with_singles(), homed(1, 2));
    story.tell(Command::Reassign { topic: TOPIC, placements: vec![(0, shard), (1, homed(1, 3))] });
    let epoch = story.0.shard(shard).unwrap().epoch;
    story.tell(Command::RemoveShard { shard, is_lost: true });

    let successor = ShardId::homed(1, 3).nth(1).unwrap();
    assert_eq!(shards(&story, TOPIC), [homed(1, 1), successor, homed(1, 3)]);
    assert!(targets(&story).is_empty() && story.0.epoch_floor() > epoch);
    assert!(story.0.outbox().all(|(_, effect)| effect.shard != shard));
    let (_, last) = story.0.outbox().last().unwrap();
    assert_eq!((last.shard, &last.kind), (successor, &EffectKind::Create(vec![(1, 0, i64::MAX)])));
    check_snapshot(&story);

    story.tell(Command::RemoveShard { shard: ORDINARY, is_lost: true });
    assert!(story.0.shard(ORDINARY).is_some(), "only a single replica can be lost");
}
