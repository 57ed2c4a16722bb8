//! Tests of storage class changes, reassignments and forks.

use klamm_machine::Machine;
use klamm_model::{Epoch, PartitionId, ShardId, StorageClass, TopicId, TopicName};

use super::{Harness, alter};
use crate::{
    Cluster, Command, ConfigChange, ConfigError, ConfigsChange, CreateError, EffectKind, NewTopic, Reply,
};

const TOPIC: TopicId = TopicId([1; 16]);
const DISK: ShardId = ShardId(1);
const MEMORY: ShardId = ShardId(2);

fn set_class(harness: &mut Harness, class: &str) -> Result<(), ConfigError> {
    let change = ConfigChange::Set(class.to_owned());
    alter(harness, ConfigsChange::Incremental(vec![("klamm.storage.class".to_owned(), change)])).0
}

impl Harness {
    /// Starts and cancels moves until no topic is misplaced. Returns each moving partition with its target shard.
    fn place_misplaced(&mut self) -> Vec<(i32, ShardId)> {
        loop {
            let Some(topic) = self.0.misplaced().next() else { break };
            self.submit(Command::PlacePartitions(topic));
        }
        self.0.moves().map(|(partition, pending)| (partition.index, pending.to)).collect()
    }

    /// Marks all effects in the outbox as done, and returns them.
    fn deliver_effects(&mut self) -> Vec<(ShardId, EffectKind)> {
        let effects: Vec<_> = self.0.outbox().map(|(number, effect)| (number, effect.clone())).collect();
        effects
            .into_iter()
            .map(|(sequence, effect)| {
                self.submit(Command::EffectDone { sequence });
                (effect.shard, effect.kind.clone())
            })
            .collect()
    }

    fn complete_move(&mut self, index: i32, number: Option<u64>) -> bool {
        let partition = PartitionId { topic: TOPIC, index };
        let number = number.unwrap_or_else(|| self.0.move_of(partition).unwrap().number);
        self.submit(Command::Moved {
            partition,
            number,
            reserved_end: 77,
            leader_epoch: Epoch(9),
            epoch_lead: 2,
        });
        self.0.move_of(partition).is_none()
    }

    fn partition_counts(&self) -> Vec<u32> {
        self.0.shards().map(|(_, shard)| shard.partitions).collect()
    }
}

#[test]
fn partitions_follow_their_topics_class() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 3, StorageClass::Disk);
    assert_eq!(harness.place_misplaced(), []);
    harness.deliver_effects();
    assert!(
        matches!(set_class(&mut harness, "object"), Err(ConfigError::Invalid(error)) if error.to_string().contains("store.log"))
    );
    set_class(&mut harness, "memory").unwrap();
    assert_eq!(harness.place_misplaced(), [(0, MEMORY), (1, MEMORY), (2, MEMORY)]);
    assert_eq!(harness.partition_counts(), [3, 3, 0], "until it has moved, both shards need their stores");
    assert!(harness.complete_move(1, None));
    let topic = harness.0.topic(TOPIC).unwrap();
    assert_eq!((topic.partitions[1].shard, topic.partitions[1].reserved_end), (MEMORY, 77));
    assert_eq!(harness.deliver_effects(), [(DISK, EffectKind::DropPartitions(vec![1]))]);

    // Change the class back: one partition has to move back, and the moves of the others are canceled.
    let late = harness.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    set_class(&mut harness, "disk").unwrap();
    assert_eq!(harness.place_misplaced(), [(1, DISK)]);
    assert_eq!(
        harness.deliver_effects(),
        [(DISK, EffectKind::CancelMoves(vec![0, 2])), (MEMORY, EffectKind::DropPartitions(vec![0, 2]))]
    );
    harness.complete_move(0, Some(late));
    assert_eq!(harness.0.topic(TOPIC).unwrap().partitions[0].shard, DISK, "that move was given up");
    set_class(&mut harness, "memory").unwrap();
    harness.place_misplaced();
    assert!(!harness.complete_move(0, Some(late)), "it was another move");
    let tried = harness.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    harness.submit(Command::StartMoveAttempt(PartitionId { topic: TOPIC, index: 0 }));
    assert!(!harness.complete_move(0, Some(tried)), "it was an earlier try");
    assert!(harness.complete_move(0, None));

    assert_eq!(harness.0.memory_epoch(), Epoch(9));
    assert_eq!(restored(&harness.0), harness.0);
    harness.submit(Command::DeleteTopic(TOPIC));
    assert_eq!(harness.partition_counts(), [0, 0, 0]);
    assert_eq!((harness.0.moves().count(), harness.0.misplaced().count()), (0, 0));
}

fn restored(cluster: &Cluster) -> Cluster {
    let mut restored = Cluster::default();
    for (key, value) in cluster.snapshot() {
        restored.restore(key, value).unwrap();
    }
    restored
}

#[test]
fn a_large_topic_is_placed_step_by_step() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 2500, StorageClass::Disk);
    set_class(&mut harness, "memory").unwrap();
    harness.submit(Command::PlacePartitions(TOPIC));
    assert_eq!(harness.0.moves().count(), 1000);
    assert_eq!(restored(&harness.0), harness.0);
    assert_eq!(harness.place_misplaced().len(), 2500);
}

#[test]
fn a_fork_starts_in_the_shards_of_its_source() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 2, StorageClass::Disk);
    harness.deliver_effects();
    let new = |name: &str, class| NewTopic {
        name: TopicName::parse(name).unwrap(),
        id: TopicId([2; 16]),
        partitions: 2,
        class,
        configs: Default::default(),
    };
    let fork = |name: &str, ends: &[i64]| Command::ForkTopic {
        source: TOPIC,
        new: new(name, StorageClass::Memory),
        end_offsets: ends.to_vec(),
    };
    assert_eq!(harness.submit(fork("a", &[1, 2])), Reply::Created(Err(CreateError::Exists)));
    assert_eq!(harness.submit(fork("b", &[1])), Reply::Created(Err(CreateError::SourceChanged)));
    assert_eq!(harness.submit(fork("b", &[5, 7])), Reply::Created(Ok(())));
    let (_, effect) = harness.0.outbox().next().unwrap();
    assert_eq!(effect.topics().collect::<Vec<_>>(), [TopicId([2; 16]), TOPIC]);
    let partitions = vec![(0, 5, i64::MAX), (1, 7, i64::MAX)];
    assert_eq!(restored(&harness.0), harness.0);
    assert_eq!(harness.deliver_effects(), [(DISK, EffectKind::Fork { source: TOPIC, partitions })]);
    assert_eq!(harness.place_misplaced(), [(0, MEMORY), (1, MEMORY)], "it is to have another class");
}

#[test]
fn partitions_are_reassigned_within_their_class() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 3, StorageClass::Disk);
    harness.submit(Command::EnsureShards(StorageClass::Disk, 2));
    let other = ShardId(4);
    let reassign =
        |placements: &[(i32, ShardId)]| Command::Reassign { topic: TOPIC, placements: placements.to_vec() };
    harness.submit(reassign(&[(0, other), (1, MEMORY), (2, DISK), (9, other)]));
    assert_eq!(
        harness.place_misplaced(),
        [(0, other)],
        "a shard of another class takes none, and nobody gives the move up"
    );
    assert_eq!(harness.0.reassignments().count(), 1);
    let number = harness.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    harness.submit(reassign(&[(0, other)]));
    assert_eq!(
        harness.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number,
        number,
        "asked twice"
    );
    assert!(harness.complete_move(0, None));
    assert_eq!(harness.partition_counts(), [2, 0, 0, 1]);

    harness.submit(reassign(&[(0, DISK)]));
    harness.submit(reassign(&[(0, other)]));
    assert_eq!(
        (harness.0.moves().count(), harness.partition_counts()),
        (0, vec![2, 0, 0, 1]),
        "it stays where it is"
    );

    // A change of the storage class overrides a pending reassignment.
    harness.submit(reassign(&[(0, DISK)]));
    set_class(&mut harness, "memory").unwrap();
    assert_eq!(harness.place_misplaced(), [(0, MEMORY), (1, MEMORY), (2, MEMORY)]);
    assert_eq!((harness.0.reassignments().count(), harness.partition_counts()), (0, vec![2, 3, 0, 1]));
}

#[test]
fn epoch_leads_reset_when_an_in_memory_shard_restarts() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 2, StorageClass::Disk);
    set_class(&mut harness, "memory").unwrap();
    harness.place_misplaced();
    assert!(harness.complete_move(0, None));
    let lead = |harness: &Harness| harness.0.epoch_lead(PartitionId { topic: TOPIC, index: 0 });
    assert!(lead(&harness) > 0, "it came from a shard with higher epochs");
    harness.submit(Command::Assign(vec![(MEMORY, 1)]));
    let handovers = harness.0.shards().find(|(id, _)| *id == MEMORY).expect("it is there").1.handovers;
    harness.submit(Command::Serving { shard: MEMORY, owner: 1, epoch: Epoch(12), handovers });
    assert_eq!(lead(&harness), 0);
}

/// The new shard took the partition over in epoch 7. The shard's recorded epoch is 0 while no broker serves it.
#[test]
fn the_epoch_lead_survives_a_change_of_the_new_shards_owner() {
    for recorded in [0, 6, 7, 8] {
        let mut harness = Harness::initialized();
        harness.create("a", 1, 1, StorageClass::Memory);
        harness.deliver_effects();
        set_class(&mut harness, "disk").unwrap();
        assert_eq!(harness.place_misplaced(), [(0, DISK)]);
        harness.0.shards.get_mut(&DISK).unwrap().epoch = Epoch(recorded);
        assert!(harness.complete_move(0, None));
        assert_eq!(harness.0.epoch_lead(PartitionId { topic: TOPIC, index: 0 }), 2, "epoch {recorded}");
    }
}
