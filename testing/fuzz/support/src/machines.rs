//! The output of the state machines for a few commands, which seeds the targets `payload` and `checkpoint`.

use klamm_broker::{Coordinators, GroupOrTransaction};
use klamm_cluster::{BrokerStatus, Cluster, ConfigChange, ConfigsChange, Endpoint, NewTopic, Registration};
use klamm_group::{Committer, Generation, GenerationMember, NewOffset, Request, Transaction};
use klamm_machine::{DecideContext, Machine, PayloadWriter, Record as _, ReplayContext};
use klamm_model::{Epoch, PartitionId, ShardId, Slot, StorageClass, TopicId, TopicName};
use klamm_partition::{MoveStep, Partitions, TransactionEnd};
use klamm_records::{BatchBuilder, Codec, Compression, Limits, single, validate};
use klamm_transaction::{Participants, Producer};

use crate::Seed;

const EPOCH: Epoch = Epoch(1);
const TOPIC: TopicId = TopicId([5; 16]);
const PARTITION: PartitionId = PartitionId { topic: TOPIC, index: 0 };

const ARRIVING: PartitionId = PartitionId { topic: TOPIC, index: 7 };
const STORED: PartitionId = PartitionId { topic: TopicId([8; 16]), index: 7 };

/// Each record of each machine, and its state as a chunk.
pub(crate) fn seeds() -> Vec<Seed> {
    let mut seeds = seeds_of::<Cluster>("cluster", 0, cluster());
    let groups = groups().into_iter().map(GroupOrTransaction::Group);
    let transactions = transactions().into_iter().map(GroupOrTransaction::Transaction);
    seeds.extend(seeds_of::<Coordinators>("groups", 1, groups.chain(transactions).collect()));
    seeds.extend(seeds_of::<Partitions>("partitions", 2, partitions()));
    let checkpoint = [&[0, 1][..], &7_u64.to_be_bytes(), &2_u32.to_be_bytes(), &[9; 32]].concat();
    seeds.push(("checkpoint", "entry".to_owned(), checkpoint));
    seeds
}

fn seeds_of<M: Machine>(name: &str, number: u8, story: Vec<M::Command>) -> Vec<Seed> {
    let (mut machine, mut seeds) = (M::default(), Vec::new());
    for (slot, command) in (0..).zip(story) {
        let record = machine.decide(command, DecideContext { epoch: EPOCH, wall_ms: 5 }).record;
        let record = record.unwrap_or_else(|| panic!("command {slot} of {name} changes nothing"));
        machine.replay(&record, ReplayContext { slot: Slot(slot), epoch: EPOCH, time_ms: 5 });
        let mut out = PayloadWriter::default();
        record.encode(&mut out);
        let payload = [&[number][..], &out.finish().concat()].concat();
        seeds.push(("payload", format!("{name}-{slot}"), payload));
    }
    let mut chunk = vec![number + 1];
    for part in machine.snapshot().into_iter().flat_map(|(key, value)| [key, value]) {
        chunk.extend_from_slice(&(part.len() as u32).to_be_bytes());
        chunk.extend_from_slice(&part);
    }
    seeds.push(("checkpoint", name.to_owned(), chunk));
    seeds
}

fn topic(name: &str) -> TopicName {
    TopicName::parse(name).expect("a good name")
}

fn cluster() -> Vec<klamm_cluster::Command> {
    use klamm_cluster::Command::*;
    let new = |name, id, partitions, class| {
        let configs = [("retention.ms".to_owned(), "5".to_owned())].into();
        CreateTopic(NewTopic { name: topic(name), id, partitions, class, configs })
    };
    let kept = TopicId([6; 16]);
    vec![
        Initialize { id: [1; 16], classes: vec![StorageClass::Disk, StorageClass::Memory], groups: 1 },
        EnsureShards(StorageClass::Object, 2),
        Register(broker(1)),
        Register(broker(2)),
        SetController { controller: 1, secret: [3; 32] },
        Assign(vec![(ShardId(1), 2)]),
        Serving { shard: ShardId(1), owner: 2, epoch: EPOCH, handovers: 1 },
        SetBrokerStatus { id: 2, incarnation: [2; 16], status: BrokerStatus::Fenced },
        ControllerHeartbeat,
        new("a", TOPIC, 2, StorageClass::Disk),
        new("b", kept, 1, StorageClass::Memory),
        AddPartitions { topic: kept, total: 3, assigned: None },
        Configure {
            owner: klamm_cluster::ConfigOwner::Broker(1),
            change: ConfigsChange::Incremental(vec![(
                "num.partitions".to_owned(),
                ConfigChange::Set("3".to_owned()),
            )]),
        },
        AlterConfigs {
            topic: kept,
            change: ConfigsChange::Incremental(vec![
                ("cleanup.policy".into(), ConfigChange::Set("delete".into())),
                ("retention.ms".into(), ConfigChange::Delete),
            ]),
        },
        AlterConfigs {
            topic: kept,
            change: ConfigsChange::Incremental(vec![(
                "klamm.storage.class".into(),
                ConfigChange::Set("object".into()),
            )]),
        },
        PlacePartitions(kept),
        ReserveProducerIds { count: 1000 },
        ReserveOffsets { partition: PartitionId { topic: kept, index: 0 }, end: 1 << 40 },
        EffectDone { sequence: 0 },
        DeleteTopic(TOPIC),
    ]
}

fn broker(number: u8) -> Registration {
    Registration {
        id: number.into(),
        incarnation: [number; 16],
        host: "broker".into(),
        port: 9092,
        peer: "broker:9093".into(),
        rack: Some("a".into()),
        version: "1".into(),
        listeners: vec![Endpoint { listener: "SSL".into(), host: "broker".into(), port: 9094 }],
    }
}

fn groups() -> Vec<klamm_group::Command> {
    let member = |id: &str, instance: Option<&str>| GenerationMember {
        id: id.into(),
        instance: instance.map(Into::into),
        client_id: "client".into(),
        client_host: "host".into(),
        rebalance_timeout_ms: 1000,
        session_timeout_ms: 1000,
        metadata: b"subscribed".as_slice().into(),
        assignment: b"assigned".as_slice().into(),
    };
    let offset = |topic_name: &str, partition| NewOffset {
        topic: topic(topic_name),
        topic_id: TOPIC,
        partition,
        offset: 77,
        leader_epoch: 1,
        metadata: "words".into(),
    };
    let generation = Generation {
        id: 1,
        protocol_type: "consumer".into(),
        protocol: Some("range".into()),
        leader: Some("m1".into()),
        members: vec![member("m1", None), member("m2", Some("static"))],
    };
    let empty = Generation {
        id: 0,
        protocol_type: "consumer".into(),
        protocol: None,
        leader: None,
        members: Vec::new(),
    };
    let commit = |group: &str, committer, retention_ms, offsets| Request::Commit {
        group: group.into(),
        committer,
        retention_ms,
        transaction: None,
        offsets,
    };
    let transaction = |number| Transaction { producer: 9, number };
    let pending = |number| Request::Commit {
        group: "g".into(),
        committer: Committer::Member(1),
        retention_ms: None,
        transaction: Some(transaction(number)),
        offsets: vec![offset("a", 0)],
    };
    let end = |number| Request::EndTransaction {
        group: "g".into(),
        transaction: transaction(number),
        commit: true,
    };
    let requests = vec![
        Request::StoreGeneration { group: "g".into(), generation },
        commit("g", Committer::Member(1), None, vec![offset("a", 0), offset("a", 1), offset("b", 0)]),
        commit("simple", Committer::Simple, Some(1000), vec![offset("a", 0)]),
        pending(1),
        end(1),
        pending(2),
        Request::StoreGeneration { group: "gone".into(), generation: empty },
        Request::DeleteOffsets { group: "simple".into(), partitions: vec![(topic("a"), 0)] },
        Request::DeleteGroup { group: "gone".into() },
        Request::DeleteTopicOffsets { topic: topic("b"), id: TOPIC },
    ];
    requests.into_iter().map(|request| klamm_group::Command { epoch: Some(EPOCH), request }).collect()
}

fn transactions() -> Vec<klamm_transaction::Command> {
    use klamm_transaction::Request::*;
    let producer = |epoch| Producer { id: 9, epoch };
    let participants =
        || Participants { partitions: [PARTITION, ARRIVING].into(), groups: ["g".into()].into() };
    let join = |epoch| AddParticipants { producer: producer(epoch), participants: participants() };
    let end =
        |epoch, commit| End { producer: producer(epoch), commit, raises_epoch: true, new_producer_id: None };
    let begin = |new_producer_id| InitProducer { timeout_ms: 0, current_producer: None, new_producer_id };
    let requests = [
        ("a", begin(Some(9))),
        ("a", join(0)),
        ("a", end(0, true)),
        ("a", Complete { number: 1 }),
        ("a", join(1)),
        ("a", TimeOut { number: 2 }),
        ("gone", begin(Some(10))),
        ("gone", Expire { unchanged_since_ms: i64::MAX }),
        ("open", begin(Some(11))),
    ];
    requests.into_iter().map(|(id, request)| klamm_transaction::Command { id: id.into(), request }).collect()
}

fn partitions() -> Vec<klamm_partition::Command> {
    use klamm_partition::Command::*;
    let moving = |partition, step| Move(klamm_partition::Move { partition, number: 9, step });
    let produce = |sequence, append_time, transaction: Option<u64>| {
        let mut builder = BatchBuilder::new(Compression::of(Codec::None)).producer(9, 0, sequence);
        if transaction.is_some() {
            builder = builder.transactional();
        }
        builder.push(1, Some(b"key"), Some(b"value"), &[]);
        let batch = builder.build().expect("it is built");
        let batch = validate(single(&batch).expect("one"), &Limits::client(1 << 20)).expect("it is good");
        Produce(klamm_partition::Produce {
            partition: PARTITION,
            batch,
            append_time,
            producer_expiration_ms: 1000,
            foreign_producer: false,
            admits: klamm_partition::Admits::All,
            transaction,
        })
    };
    let end = |number, commit| End {
        partition: PARTITION,
        ending: TransactionEnd {
            producer_id: 9,
            producer_epoch: 0,
            number: Some(number),
            commit,
            coordinator_epoch: 1,
        },
    };
    vec![
        Create { topic: TOPIC, partitions: vec![(0, 0, 1000), (1, 5, i64::MAX)], forgotten_below: 3 },
        produce(0, false, None),
        produce(1, true, None),
        produce(2, false, Some(1)),
        end(1, false),
        produce(3, false, Some(2)),
        end(2, true),
        Compacted { partition: PARTITION, until: 2 },
        produce(4, false, Some(3)),
        MoveLogStart { partition: PARTITION, to: Some(1) },
        Reserve { partition: PARTITION, end: 5000 },
        moving(ARRIVING, MoveStep::Arrive { stored_id: STORED, start: 7 }),
        moving(PARTITION, MoveStep::Leave),
        moving(PARTITION, MoveStep::Stay),
        Fork(klamm_partition::Fork {
            source: PARTITION,
            partition: PartitionId { topic: TopicId([4; 16]), index: 0 },
            end: 2,
            reserved_end: i64::MAX,
            forgotten_below: 3,
        }),
        Create { topic: TopicId([6; 16]), partitions: vec![(0, 0, i64::MAX)], forgotten_below: i64::MAX },
        Drop { topic: TopicId([6; 16]) },
        end(3, true),
        // It was silent for no time at all.
        ExpireProducers { expiration_ms: -1 },
    ]
}
