//! The cluster's rules, as short stories.

use std::collections::BTreeMap;

use klamm_machine::{At, Machine, Now, PayloadReader, PayloadWriter, Record};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, PartitionId, ShardId, Slot, StorageClass, TopicId, TopicName,
};

use crate::{
    Cluster, ClusterRecord, Command, ConfigChange, ConfigError, ConfigsChange, CreateError, EffectKind,
    AddPartitionsError, ListItems, NewTopic, Registration, Reply, version_with_levels,
};

mod balancing;
mod brokers;
mod factors;
mod format_level;
mod leaders;
mod mirrors;
mod moving;
mod owners;
mod pins;
mod security;

#[derive(Default)]
struct Story(Cluster);

impl Story {
    fn begin() -> Self {
        let mut story = Self::default();
        story.tell(Command::Initialize {
            id: [1; 16],
            classes: vec![StorageClass::Disk, StorageClass::Memory],
            groups: 1,
        });
        story
    }

    /// Decides and replays, through the record's codec.
    fn tell(&mut self, command: Command) -> Reply {
        let space = Cluster::space_bytes(&command).unwrap_or(u64::MAX);
        let decision = self.0.decide(command, Now { epoch: Epoch(1), wall_ms: 0 });
        if let Some(record) = decision.record {
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            assert!(out.len() as u64 <= space, "{} bytes for a record of {}", space, out.len());
            let back = ClusterRecord::decode(&mut PayloadReader::new(out.finish().concat().into())).unwrap();
            assert_eq!(back, record);
            self.0.replay(&back, At { slot: Slot(0), epoch: Epoch(1), time_ms: 0 });
        }
        decision.reply
    }

    /// A cluster at the newest format level. Its durable shards are 1, 4 and 5, and broker 1 serves them. The topic with the id 1 has two
    /// partitions in each.
    fn with_three_shards() -> Self {
        let mut story = Self::begin();
        story.tell(Command::RaiseFormatLevel(FormatLevel::NEWEST));
        story.tell(Command::EnsureShards(StorageClass::Disk, 3));
        story.tell(Command::EnsureShards(StorageClass::Disk, 3));
        story.join(1);
        story.hand_over(&[1, 2, 3, 4, 5].map(|id| (ShardId(id), 1)));
        story.create("a", 1, 6, StorageClass::Disk);
        story
    }

    fn join(&mut self, id: BrokerId) {
        let registration = Registration {
            id,
            incarnation: [0; 16],
            host: "here".to_owned(),
            port: 9000 + id as u16,
            peer: format!("here:{id}"),
            rack: None,
            version: version_with_levels("0.1.0", FormatLevel::FIRST..=FormatLevel::NEWEST),
            listeners: Vec::new(),
        };
        assert_eq!(self.tell(Command::Register(registration)), Reply::Registered(Ok(id)));
    }

    /// Shards get other owners, which serve them in a new epoch.
    fn hand_over(&mut self, owners: &[(ShardId, BrokerId)]) {
        self.tell(Command::Assign(owners.to_vec()));
        for &(shard, owner) in owners {
            let handovers = self.0.shards[&shard].handovers;
            self.tell(Command::Serving { shard, owner, epoch: Epoch(handovers), handovers });
        }
    }

    fn create(&mut self, name: &str, id: u8, partitions: i32, class: StorageClass) -> Reply {
        self.tell(Command::CreateTopic(NewTopic {
            name: TopicName::parse(name).unwrap(),
            id: TopicId([id; 16]),
            partitions,
            class,
            configs: BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]),
        }))
    }
}

#[test]
fn a_cluster_begins_once() {
    let mut story = Story::begin();
    story.tell(Command::Initialize { id: [2; 16], classes: Vec::new(), groups: 1 });
    assert_eq!(story.0.id(), Some([1; 16]));
}

#[test]
fn topics_come_and_go_with_their_effects() {
    let mut story = Story::begin();
    assert_eq!(story.create("a", 1, 3, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(story.create("a", 2, 3, StorageClass::Disk), Reply::Created(Err(CreateError::Exists)));
    let (_, effect) = story.0.outbox().next().unwrap();
    assert_eq!(effect.shard, ShardId(1));
    assert!(matches!(&effect.kind, EffectKind::Create(partitions) if partitions.len() == 3));
    assert_eq!(story.tell(Command::DeleteTopic(TopicId([1; 16]))), Reply::Deleted(true));
    assert_eq!(story.tell(Command::DeleteTopic(TopicId([1; 16]))), Reply::Deleted(false));
    assert_eq!((story.0.topic_count(), story.0.outbox().count()), (0, 3), "create, drop, forget the offsets");
    story.tell(Command::EffectDone { sequence: 0 });
    story.tell(Command::EffectDone { sequence: 0 });
    assert_eq!(story.0.outbox().next().unwrap().1.kind, EffectKind::Drop);
    let name = TopicName::parse("a").unwrap();
    assert_eq!(story.0.outbox().nth(1).unwrap().1.kind, EffectKind::ForgetOffsets(name));
    assert_eq!(
        story.create("a", 3, 1, StorageClass::Memory),
        Reply::Created(Ok(())),
        "the name is free again"
    );
}

#[test]
fn a_topic_is_spread_over_owners_before_shards() {
    let mut story = Story::begin();
    for _ in 0..3 {
        story.tell(Command::EnsureShards(StorageClass::Disk, 4));
    }
    story.tell(Command::Assign(
        [(1, 1), (4, 1), (5, 2), (6, 2)].map(|(id, owner)| (ShardId(id), owner)).to_vec(),
    ));
    story.create("a", 1, 5, StorageClass::Disk);
    let shards: Vec<_> = story.0.topic_named("a").unwrap().partitions.iter().map(|one| one.shard.0).collect();
    assert_eq!(shards, [1, 5, 4, 6, 1]);
}

#[test]
fn ids_and_offsets_are_given_out_once() {
    let mut story = Story::begin();
    let first = story.0.first_producer_id();
    assert!(first > 0 && !story.0.gave_out(first) && !story.0.gave_out(0));
    assert_eq!(story.tell(Command::ReserveProducerIds { count: 1000 }), Reply::ProducerIds(first));
    assert_eq!(story.tell(Command::ReserveProducerIds { count: 1000 }), Reply::ProducerIds(first + 1000));
    assert!(story.0.gave_out(first) && story.0.gave_out(first + 1999) && !story.0.gave_out(first + 2000));
    assert!(!story.0.gave_out(0), "another cluster's, perhaps");
    story.create("m", 9, 1, StorageClass::Memory);
    let partition = PartitionId { topic: TopicId([9; 16]), index: 0 };
    story.tell(Command::ReserveOffsets { partition, end: 5_000_000 });
    story.tell(Command::ReserveOffsets { partition, end: 4_000_000 });
    assert_eq!(story.0.topic_named("m").unwrap().partitions[0].reserved_end, 5_000_000);
}

#[test]
fn names_that_differ_only_in_dots_and_underscores_collide() {
    let mut story = Story::begin();
    let collides = |with: &str| Reply::Created(Err(CreateError::Collides(TopicName::parse(with).unwrap())));
    assert_eq!(story.create("a.b", 1, 1, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(story.create("a_b", 2, 1, StorageClass::Disk), collides("a.b"));
    assert_eq!(story.create("a-b", 3, 1, StorageClass::Disk), Reply::Created(Ok(())));
    story.tell(Command::DeleteTopic(TopicId([1; 16])));
    assert_eq!(story.create("a_b", 4, 1, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(story.create("a.b", 5, 1, StorageClass::Disk), collides("a_b"));
}

#[test]
fn a_class_needs_a_shard() {
    let mut story = Story::begin();
    let class = StorageClass::Object;
    assert_eq!(story.create("a", 1, 1, class), Reply::Created(Err(CreateError::NoStore(class))));
    story.tell(Command::EnsureShards(class, 1));
    story.tell(Command::EnsureShards(class, 1));
    assert_eq!(story.0.shards().count(), 4);
    assert_eq!(story.create("a", 1, 1, class), Reply::Created(Ok(())));
    assert_eq!(story.0.topic_named("a").unwrap().partitions[0].shard, ShardId(4));
}

#[test]
fn topics_grow() {
    let mut story = Story::begin();
    story.create("a", 1, 2, StorageClass::Disk);
    let topic = TopicId([1; 16]);
    let mut grow = |total, lists: Option<usize>| {
        let assigned = lists.map(|count| vec![None; count]);
        match story.tell(Command::AddPartitions { topic, total, assigned }) {
            Reply::PartitionsAdded(result) => result,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(grow(2, None), Err(AddPartitionsError::AlreadyHas(2)));
    assert_eq!(grow(5, Some(2)), Err(AddPartitionsError::AssignmentMismatch { added: 3, assigned: 2 }));
    assert_eq!(grow(5, Some(3)), Ok(()));
    assert_eq!(grow(5, Some(3)), Err(AddPartitionsError::AlreadyHas(5)), "the second of two equal requests");
    assert_eq!(story.0.topic(topic).unwrap().partitions.len(), 5);
    let (_, effect) = story.0.outbox().last().unwrap();
    assert!(matches!(&effect.kind, EffectKind::Create(new) if new.iter().map(|p| p.0).eq(2..5)));
    story.tell(Command::DeleteTopic(topic));
    assert_eq!(story.0.shards().map(|(_, shard)| shard.partitions).sum::<u32>(), 0);
    let gone = Reply::PartitionsAdded(Err(AddPartitionsError::UnknownTopic));
    assert_eq!(story.tell(Command::AddPartitions { topic, total: 9, assigned: None }), gone);
}

/// Changes the topic "a" of a story; what it answers, and the configurations afterwards.
fn alter(story: &mut Story, change: ConfigsChange) -> (Result<(), ConfigError>, String) {
    let topic = TopicId([1; 16]);
    let Reply::Configured(result) = story.tell(Command::AlterConfigs { topic, change }) else {
        panic!("another reply")
    };
    let configs = story.0.topic(topic).map(|topic| topic.configs.clone()).unwrap_or_default();
    (result, configs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "))
}

#[test]
fn configurations_change_one_by_one_or_all_together() {
    let mut story = Story::begin();
    story.create("a", 1, 1, StorageClass::Disk);
    let items = |items: &str| ListItems { items: items.into(), default: "delete".into() };
    let mut each = |name: &str, change: ConfigChange| {
        let (result, configs) = alter(&mut story, ConfigsChange::Incremental(vec![(name.into(), change)]));
        assert_eq!(result, Ok(()));
        configs
    };
    assert_eq!(each("flush.ms", ConfigChange::Set(" 007".into())), "flush.ms=7 retention.ms=5");
    assert_eq!(each("retention.ms", ConfigChange::Delete), "flush.ms=7");
    let both = "cleanup.policy=delete,compact flush.ms=7";
    assert_eq!(each("cleanup.policy", ConfigChange::Append(items("compact"))), both);
    assert_eq!(each("cleanup.policy", ConfigChange::Append(items("compact, delete"))), both);
    assert_eq!(
        each("cleanup.policy", ConfigChange::Subtract(items("delete"))),
        "cleanup.policy=compact flush.ms=7"
    );
    assert_eq!(
        each("klamm.storage.class", ConfigChange::Set("disk".into())),
        "cleanup.policy=compact flush.ms=7"
    );

    let replace = |story: &mut Story, name: &str, value: &str| {
        alter(story, ConfigsChange::Replace(BTreeMap::from([(name.to_owned(), value.to_owned())])))
    };
    assert_eq!(replace(&mut story, "flush.ms", "8"), (Ok(()), "flush.ms=8".into()));
    for (name, value) in [("klamm.storage.class", "tape"), ("flush.ms", "x"), ("no.such", "1")] {
        let (result, configs) = replace(&mut story, name, value);
        assert!(matches!(result, Err(ConfigError::Invalid(_))), "{name}");
        assert_eq!(configs, "flush.ms=8");
    }
    story.tell(Command::DeleteTopic(TopicId([1; 16])));
    assert_eq!(replace(&mut story, "flush.ms", "8").0, Err(ConfigError::UnknownTopic));
}

/// A full disk reserves what a command may need at most: see [`Story::tell`].
#[test]
fn configurations_are_bounded_together() {
    let mut story = Story::begin();
    story.create("a", 1, 1, StorageClass::Disk);
    let mut set = |name: &str, pairs: usize| {
        let change = ConfigChange::Set(vec!["0:1"; pairs].join(","));
        alter(
            &mut story,
            ConfigsChange::Incremental(vec![(format!("{name}.replication.throttled.replicas"), change)]),
        )
        .0
        .is_ok()
    };
    assert!(!set("leader", 250_000));
    assert!(set("leader", 8000) && !set("follower", 8000) && set("follower", 4000));
    assert!(set("leader", 100) && set("follower", 8000));
}

#[test]
fn a_snapshot_is_the_state() {
    let mut story = Story::begin();
    story.create("a", 1, 3, StorageClass::Disk);
    story.create("b", 2, 2, StorageClass::Memory);
    story.tell(Command::ReserveProducerIds { count: 7 });
    assert_eq!(story.0.forgotten_below(), 0, "nobody wrote to a topic that is gone");
    story.tell(Command::DeleteTopic(TopicId([1; 16])));
    story.tell(Command::ReserveProducerIds { count: 7 });
    assert_eq!(story.0.forgotten_below(), story.0.first_producer_id() + 7, "the first seven may have");
    let mut restored = Cluster::default();
    for (key, value) in story.0.snapshot() {
        for end in 0..value.len() {
            assert!(Cluster::default().restore(key.clone(), value.slice(..end)).is_err());
        }
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, story.0);
}
