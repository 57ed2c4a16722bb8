//! Tests of the cluster machine's rules, each a short sequence of commands.

use std::collections::BTreeMap;

use klamm_machine::{DecideContext, Machine, PayloadReader, PayloadWriter, Record, ReplayContext};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, PartitionId, ShardId, Slot, StorageClass, TopicId, TopicName,
};

use crate::{
    AddPartitionsError, Cluster, ClusterRecord, Command, ConfigChange, ConfigError, ConfigsChange,
    CreateError, EffectKind, ListItems, NewTopic, Registration, Reply, version_with_levels,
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
struct Harness(Cluster);

impl Harness {
    fn initialized() -> Self {
        let mut harness = Self::default();
        harness.submit(Command::Initialize {
            id: [1; 16],
            classes: vec![StorageClass::Disk, StorageClass::Memory],
            groups: 1,
        });
        harness
    }

    /// Decides a command and replays its record after a round trip through the codec. Checks that the record fits in `space_bytes`.
    fn submit(&mut self, command: Command) -> Reply {
        let space = Cluster::space_bytes(&command).unwrap_or(u64::MAX);
        let decision = self.0.decide(command, DecideContext { epoch: Epoch(1), wall_ms: 0 });
        if let Some(record) = decision.record {
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            assert!(out.len() as u64 <= space, "{} bytes for a record of {}", space, out.len());
            let decoded =
                ClusterRecord::decode(&mut PayloadReader::new(out.finish().concat().into())).unwrap();
            assert_eq!(decoded, record);
            self.0.replay(&decoded, ReplayContext { slot: Slot(0), epoch: Epoch(1), time_ms: 0 });
        }
        decision.reply
    }

    /// Creates a cluster at the newest format level, whose durable shards are 1, 4 and 5, all served by broker 1. The topic with id 1 has
    /// two partitions in each of them.
    fn with_three_shards() -> Self {
        let mut harness = Self::initialized();
        harness.submit(Command::RaiseFormatLevel(FormatLevel::NEWEST));
        harness.submit(Command::EnsureShards(StorageClass::Disk, 3));
        harness.submit(Command::EnsureShards(StorageClass::Disk, 3));
        harness.join(1);
        harness.hand_over(&[1, 2, 3, 4, 5].map(|id| (ShardId(id), 1)));
        harness.create("a", 1, 6, StorageClass::Disk);
        harness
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
        assert_eq!(self.submit(Command::Register(registration)), Reply::Registered(Ok(id)));
    }

    /// Assigns shards to new owners, and reports them as served in a new epoch.
    fn hand_over(&mut self, owners: &[(ShardId, BrokerId)]) {
        self.submit(Command::Assign(owners.to_vec()));
        for &(shard, owner) in owners {
            let handovers = self.0.shards[&shard].handovers;
            self.submit(Command::Serving { shard, owner, epoch: Epoch(handovers), handovers });
        }
    }

    fn create(&mut self, name: &str, id: u8, partitions: i32, class: StorageClass) -> Reply {
        self.submit(Command::CreateTopic(NewTopic {
            name: TopicName::parse(name).unwrap(),
            id: TopicId([id; 16]),
            partitions,
            class,
            configs: BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]),
        }))
    }
}

#[test]
fn a_cluster_is_initialized_only_once() {
    let mut harness = Harness::initialized();
    harness.submit(Command::Initialize { id: [2; 16], classes: Vec::new(), groups: 1 });
    assert_eq!(harness.0.id(), Some([1; 16]));
}

#[test]
fn creating_and_deleting_topics_enqueues_effects() {
    let mut harness = Harness::initialized();
    assert_eq!(harness.create("a", 1, 3, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(harness.create("a", 2, 3, StorageClass::Disk), Reply::Created(Err(CreateError::Exists)));
    let (_, effect) = harness.0.outbox().next().unwrap();
    assert_eq!(effect.shard, ShardId(1));
    assert!(matches!(&effect.kind, EffectKind::Create(partitions) if partitions.len() == 3));
    assert_eq!(harness.submit(Command::DeleteTopic(TopicId([1; 16]))), Reply::Deleted(true));
    assert_eq!(harness.submit(Command::DeleteTopic(TopicId([1; 16]))), Reply::Deleted(false));
    assert_eq!(
        (harness.0.topic_count(), harness.0.outbox().count()),
        (0, 3),
        "create, drop, forget the offsets"
    );
    harness.submit(Command::EffectDone { sequence: 0 });
    harness.submit(Command::EffectDone { sequence: 0 });
    assert_eq!(harness.0.outbox().next().unwrap().1.kind, EffectKind::DropTopic);
    let name = TopicName::parse("a").unwrap();
    assert_eq!(harness.0.outbox().nth(1).unwrap().1.kind, EffectKind::DeleteOffsets(name));
    assert_eq!(
        harness.create("a", 3, 1, StorageClass::Memory),
        Reply::Created(Ok(())),
        "the name is free again"
    );
}

#[test]
fn a_topic_is_spread_over_owners_before_shards() {
    let mut harness = Harness::initialized();
    for _ in 0..3 {
        harness.submit(Command::EnsureShards(StorageClass::Disk, 4));
    }
    harness.submit(Command::Assign(
        [(1, 1), (4, 1), (5, 2), (6, 2)].map(|(id, owner)| (ShardId(id), owner)).to_vec(),
    ));
    harness.create("a", 1, 5, StorageClass::Disk);
    let shards: Vec<_> =
        harness.0.topic_named("a").unwrap().partitions.iter().map(|partition| partition.shard.0).collect();
    assert_eq!(shards, [1, 5, 4, 6, 1]);
}

#[test]
fn producer_ids_and_offsets_are_reserved_only_once() {
    let mut harness = Harness::initialized();
    let first = harness.0.first_producer_id();
    assert!(first > 0 && !harness.0.has_issued_producer_id(first) && !harness.0.has_issued_producer_id(0));
    assert_eq!(harness.submit(Command::ReserveProducerIds { count: 1000 }), Reply::ProducerIds(first));
    assert_eq!(harness.submit(Command::ReserveProducerIds { count: 1000 }), Reply::ProducerIds(first + 1000));
    assert!(
        harness.0.has_issued_producer_id(first)
            && harness.0.has_issued_producer_id(first + 1999)
            && !harness.0.has_issued_producer_id(first + 2000)
    );
    assert!(!harness.0.has_issued_producer_id(0), "another cluster's, perhaps");
    harness.create("m", 9, 1, StorageClass::Memory);
    let partition = PartitionId { topic: TopicId([9; 16]), index: 0 };
    harness.submit(Command::ReserveOffsets { partition, end: 5_000_000 });
    harness.submit(Command::ReserveOffsets { partition, end: 4_000_000 });
    assert_eq!(harness.0.topic_named("m").unwrap().partitions[0].reserved_end, 5_000_000);
}

#[test]
fn names_that_differ_only_in_dots_and_underscores_collide() {
    let mut harness = Harness::initialized();
    let collides = |with: &str| Reply::Created(Err(CreateError::Collides(TopicName::parse(with).unwrap())));
    assert_eq!(harness.create("a.b", 1, 1, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(harness.create("a_b", 2, 1, StorageClass::Disk), collides("a.b"));
    assert_eq!(harness.create("a-b", 3, 1, StorageClass::Disk), Reply::Created(Ok(())));
    harness.submit(Command::DeleteTopic(TopicId([1; 16])));
    assert_eq!(harness.create("a_b", 4, 1, StorageClass::Disk), Reply::Created(Ok(())));
    assert_eq!(harness.create("a.b", 5, 1, StorageClass::Disk), collides("a_b"));
}

#[test]
fn creating_a_topic_needs_a_shard_of_its_storage_class() {
    let mut harness = Harness::initialized();
    let class = StorageClass::Object;
    assert_eq!(harness.create("a", 1, 1, class), Reply::Created(Err(CreateError::NoStore(class))));
    harness.submit(Command::EnsureShards(class, 1));
    harness.submit(Command::EnsureShards(class, 1));
    assert_eq!(harness.0.shards().count(), 4);
    assert_eq!(harness.create("a", 1, 1, class), Reply::Created(Ok(())));
    assert_eq!(harness.0.topic_named("a").unwrap().partitions[0].shard, ShardId(4));
}

#[test]
fn adds_partitions_to_a_topic() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 2, StorageClass::Disk);
    let topic = TopicId([1; 16]);
    let mut grow = |total, lists: Option<usize>| {
        let assigned = lists.map(|count| vec![None; count]);
        match harness.submit(Command::AddPartitions { topic, total, assigned }) {
            Reply::PartitionsAdded(result) => result,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(grow(2, None), Err(AddPartitionsError::AlreadyHas(2)));
    assert_eq!(grow(5, Some(2)), Err(AddPartitionsError::AssignmentMismatch { added: 3, assigned: 2 }));
    assert_eq!(grow(5, Some(3)), Ok(()));
    assert_eq!(grow(5, Some(3)), Err(AddPartitionsError::AlreadyHas(5)), "the second of two equal requests");
    assert_eq!(harness.0.topic(topic).unwrap().partitions.len(), 5);
    let (_, effect) = harness.0.outbox().last().unwrap();
    assert!(matches!(&effect.kind, EffectKind::Create(new) if new.iter().map(|p| p.0).eq(2..5)));
    harness.submit(Command::DeleteTopic(topic));
    assert_eq!(harness.0.shards().map(|(_, shard)| shard.partitions).sum::<u32>(), 0);
    let gone = Reply::PartitionsAdded(Err(AddPartitionsError::UnknownTopic));
    assert_eq!(harness.submit(Command::AddPartitions { topic, total: 9, assigned: None }), gone);
}

/// Changes the configuration of topic "a". Returns the result, and the topic's configurations afterwards.
fn alter(harness: &mut Harness, change: ConfigsChange) -> (Result<(), ConfigError>, String) {
    let topic = TopicId([1; 16]);
    let Reply::Configured(result) = harness.submit(Command::AlterConfigs { topic, change }) else {
        panic!("another reply")
    };
    let configs = harness.0.topic(topic).map(|topic| topic.configs.clone()).unwrap_or_default();
    (result, configs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "))
}

#[test]
fn alters_configurations_incrementally_or_by_replacement() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 1, StorageClass::Disk);
    let items = |items: &str| ListItems { items: items.into(), default: "delete".into() };
    let mut each = |name: &str, change: ConfigChange| {
        let (result, configs) = alter(&mut harness, ConfigsChange::Incremental(vec![(name.into(), change)]));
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

    let replace = |harness: &mut Harness, name: &str, value: &str| {
        alter(harness, ConfigsChange::Replace(BTreeMap::from([(name.to_owned(), value.to_owned())])))
    };
    assert_eq!(replace(&mut harness, "flush.ms", "8"), (Ok(()), "flush.ms=8".into()));
    for (name, value) in [("klamm.storage.class", "tape"), ("flush.ms", "x"), ("no.such", "1")] {
        let (result, configs) = replace(&mut harness, name, value);
        assert!(matches!(result, Err(ConfigError::Invalid(_))), "{name}");
        assert_eq!(configs, "flush.ms=8");
    }
    harness.submit(Command::DeleteTopic(TopicId([1; 16])));
    assert_eq!(replace(&mut harness, "flush.ms", "8").0, Err(ConfigError::UnknownTopic));
}

/// The limit lets a full disk reserve the most space that a command may need, which [`Harness::submit`] checks.
#[test]
fn limits_the_total_size_of_configurations() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 1, StorageClass::Disk);
    let mut set = |name: &str, pairs: usize| {
        let change = ConfigChange::Set(vec!["0:1"; pairs].join(","));
        alter(
            &mut harness,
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
fn a_snapshot_restores_the_state() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 3, StorageClass::Disk);
    harness.create("b", 2, 2, StorageClass::Memory);
    harness.submit(Command::ReserveProducerIds { count: 7 });
    assert_eq!(harness.0.forgotten_below(), 0, "nobody wrote to a topic that is gone");
    harness.submit(Command::DeleteTopic(TopicId([1; 16])));
    harness.submit(Command::ReserveProducerIds { count: 7 });
    assert_eq!(harness.0.forgotten_below(), harness.0.first_producer_id() + 7, "the first seven may have");
    let mut restored = Cluster::default();
    for (key, value) in harness.0.snapshot() {
        for end in 0..value.len() {
            assert!(Cluster::default().restore(key.clone(), value.slice(..end)).is_err());
        }
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, harness.0);
}
