//! Topics change their storage class, and are forked.

use klamm_machine::Machine;
use klamm_model::{Epoch, PartitionId, ShardId, StorageClass, TopicId, TopicName};

use super::{Story, alter};
use crate::{
    Cluster, Command, ConfigChange, ConfigError, ConfigsChange, CreateError, EffectKind, NewTopic, Reply,
};

const TOPIC: TopicId = TopicId([1; 16]);
const DISK: ShardId = ShardId(1);
const MEMORY: ShardId = ShardId(2);

fn set_class(story: &mut Story, class: &str) -> Result<(), ConfigError> {
    let change = ConfigChange::Set(class.to_owned());
    alter(story, ConfigsChange::Incremental(vec![("klamm.storage.class".to_owned(), change)])).0
}

impl Story {
    /// Begins and gives up moves until nothing is misplaced; gives the partitions that move, and where to.
    fn place(&mut self) -> Vec<(i32, ShardId)> {
        loop {
            let Some(topic) = self.0.misplaced().next() else { break };
            self.tell(Command::PlacePartitions(topic));
        }
        self.0.moves().map(|(partition, one)| (partition.index, one.to)).collect()
    }

    /// Everything that is owed is done.
    fn deliver(&mut self) -> Vec<(ShardId, EffectKind)> {
        let owed: Vec<_> = self.0.outbox().map(|(number, effect)| (number, effect.clone())).collect();
        owed.into_iter()
            .map(|(sequence, effect)| {
                self.tell(Command::EffectDone { sequence });
                (effect.shard, effect.kind.clone())
            })
            .collect()
    }

    fn moved(&mut self, index: i32, number: Option<u64>) -> bool {
        let partition = PartitionId { topic: TOPIC, index };
        let number = number.unwrap_or_else(|| self.0.move_of(partition).unwrap().number);
        self.tell(Command::Moved {
            partition,
            number,
            reserved_end: 77,
            leader_epoch: Epoch(9),
            epoch_lead: 2,
        });
        self.0.move_of(partition).is_none()
    }

    fn loads(&self) -> Vec<u32> {
        self.0.shards().map(|(_, shard)| shard.partitions).collect()
    }
}

#[test]
fn partitions_follow_their_topics_class() {
    let mut story = Story::begin();
    story.create("a", 1, 3, StorageClass::Disk);
    assert_eq!(story.place(), []);
    story.deliver();
    assert!(
        matches!(set_class(&mut story, "object"), Err(ConfigError::Invalid(why)) if why.to_string().contains("store.log"))
    );
    set_class(&mut story, "memory").unwrap();
    assert_eq!(story.place(), [(0, MEMORY), (1, MEMORY), (2, MEMORY)]);
    assert_eq!(story.loads(), [3, 3, 0], "until it has moved, both shards need their stores");
    assert!(story.moved(1, None));
    let topic = story.0.topic(TOPIC).unwrap();
    assert_eq!((topic.partitions[1].shard, topic.partitions[1].reserved_end), (MEMORY, 77));
    assert_eq!(story.deliver(), [(DISK, EffectKind::Forget(vec![1]))]);

    // Back again: one has to return, the others stay.
    let late = story.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    set_class(&mut story, "disk").unwrap();
    assert_eq!(story.place(), [(1, DISK)]);
    assert_eq!(
        story.deliver(),
        [(DISK, EffectKind::Stay(vec![0, 2])), (MEMORY, EffectKind::Forget(vec![0, 2]))]
    );
    story.moved(0, Some(late));
    assert_eq!(story.0.topic(TOPIC).unwrap().partitions[0].shard, DISK, "that move was given up");
    set_class(&mut story, "memory").unwrap();
    story.place();
    assert!(!story.moved(0, Some(late)), "it was another move");
    let tried = story.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    story.tell(Command::StartMoveAttempt(PartitionId { topic: TOPIC, index: 0 }));
    assert!(!story.moved(0, Some(tried)), "it was an earlier try");
    assert!(story.moved(0, None));

    assert_eq!(story.0.memory_epoch(), Epoch(9));
    assert_eq!(restored(&story.0), story.0);
    story.tell(Command::DeleteTopic(TOPIC));
    assert_eq!(story.loads(), [0, 0, 0]);
    assert_eq!((story.0.moves().count(), story.0.misplaced().count()), (0, 0));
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
    let mut story = Story::begin();
    story.create("a", 1, 2500, StorageClass::Disk);
    set_class(&mut story, "memory").unwrap();
    story.tell(Command::PlacePartitions(TOPIC));
    assert_eq!(story.0.moves().count(), 1000);
    assert_eq!(restored(&story.0), story.0);
    assert_eq!(story.place().len(), 2500);
}

#[test]
fn a_fork_begins_where_its_source_is() {
    let mut story = Story::begin();
    story.create("a", 1, 2, StorageClass::Disk);
    story.deliver();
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
    assert_eq!(story.tell(fork("a", &[1, 2])), Reply::Created(Err(CreateError::Exists)));
    assert_eq!(story.tell(fork("b", &[1])), Reply::Created(Err(CreateError::SourceChanged)));
    assert_eq!(story.tell(fork("b", &[5, 7])), Reply::Created(Ok(())));
    let (_, effect) = story.0.outbox().next().unwrap();
    assert_eq!(effect.topics().collect::<Vec<_>>(), [TopicId([2; 16]), TOPIC]);
    let partitions = vec![(0, 5, i64::MAX), (1, 7, i64::MAX)];
    assert_eq!(restored(&story.0), story.0);
    assert_eq!(story.deliver(), [(DISK, EffectKind::Fork { source: TOPIC, partitions })]);
    assert_eq!(story.place(), [(0, MEMORY), (1, MEMORY)], "it is to have another class");
}

#[test]
fn partitions_are_reassigned_within_their_class() {
    let mut story = Story::begin();
    story.create("a", 1, 3, StorageClass::Disk);
    story.tell(Command::EnsureShards(StorageClass::Disk, 2));
    let other = ShardId(4);
    let reassign = |places: &[(i32, ShardId)]| Command::Reassign { topic: TOPIC, placements: places.to_vec() };
    story.tell(reassign(&[(0, other), (1, MEMORY), (2, DISK), (9, other)]));
    assert_eq!(
        story.place(),
        [(0, other)],
        "a shard of another class takes none, and nobody gives the move up"
    );
    assert_eq!(story.0.reassignments().count(), 1);
    let number = story.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number;
    story.tell(reassign(&[(0, other)]));
    assert_eq!(
        story.0.move_of(PartitionId { topic: TOPIC, index: 0 }).unwrap().number,
        number,
        "asked twice"
    );
    assert!(story.moved(0, None));
    assert_eq!(story.loads(), [2, 0, 0, 1]);

    story.tell(reassign(&[(0, DISK)]));
    story.tell(reassign(&[(0, other)]));
    assert_eq!((story.0.moves().count(), story.loads()), (0, vec![2, 0, 0, 1]), "it stays where it is");

    // A change of the class goes before.
    story.tell(reassign(&[(0, DISK)]));
    set_class(&mut story, "memory").unwrap();
    assert_eq!(story.place(), [(0, MEMORY), (1, MEMORY), (2, MEMORY)]);
    assert_eq!((story.0.reassignments().count(), story.loads()), (0, vec![2, 3, 0, 1]));
}

#[test]
fn epochs_in_memory_begin_anew_with_their_shard() {
    let mut story = Story::begin();
    story.create("a", 1, 2, StorageClass::Disk);
    set_class(&mut story, "memory").unwrap();
    story.place();
    assert!(story.moved(0, None));
    let lead = |story: &Story| story.0.epoch_lead(PartitionId { topic: TOPIC, index: 0 });
    assert!(lead(&story) > 0, "it came from a shard with higher epochs");
    story.tell(Command::Assign(vec![(MEMORY, 1)]));
    let handovers = story.0.shards().find(|(id, _)| *id == MEMORY).expect("it is there").1.handovers;
    story.tell(Command::Serving { shard: MEMORY, owner: 1, epoch: Epoch(12), handovers });
    assert_eq!(lead(&story), 0);
}

/// The new shard took the partition over in epoch 7. Its recorded epoch is 0 while it has no owner.
#[test]
fn the_epoch_lead_survives_a_change_of_the_new_shards_owner() {
    for recorded in [0, 6, 7, 8] {
        let mut story = Story::begin();
        story.create("a", 1, 1, StorageClass::Memory);
        story.deliver();
        set_class(&mut story, "disk").unwrap();
        assert_eq!(story.place(), [(0, DISK)]);
        story.0.shards.get_mut(&DISK).unwrap().epoch = Epoch(recorded);
        assert!(story.moved(0, None));
        assert_eq!(story.0.epoch_lead(PartitionId { topic: TOPIC, index: 0 }), 2, "epoch {recorded}");
    }
}
