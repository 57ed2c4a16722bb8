//! Repairs of small states that are built without a broker. The tests with the binary are in `crates/klamm/tests/all/recovery`.

mod interrupted;
mod reconciled;
mod share_groups;

use klamm_cluster::{Cluster, Command, NewTopic};
use klamm_machine::Machine;
use klamm_model::{Epoch, PartitionId, ProducerId, ShardId, StorageClass, TopicId, TopicName};
use klamm_partition::{Command as PartitionCommand, Partitions, Produce};
use klamm_records::{BatchBuilder, Compression, Limits, single, validate};
use klamm_store::Nonce;

use crate::{chain::Owner, shards::ShardState};

const OWNER: Owner = Owner { epoch: Epoch(1), time_ms: 1_700_000_000_000, nonce: Nonce([1; 16]) };
const CLASSES: [StorageClass; 2] = [StorageClass::Disk, StorageClass::Memory];
const RECORDS: ShardId = ShardId(1);
const GROUPS: ShardId = ShardId(3);
const ORDERS: PartitionId = PartitionId { topic: TopicId([7; 16]), index: 0 };

/// Carries a command out. Its record is the last of the amendments, and is returned.
fn tell<M: Machine>(state: &mut ShardState<M>, command: M::Command) -> M::Record {
    let record = state.machine.decide(command, OWNER.now()).record.expect("the command changes the state");
    state.amend(&record, &OWNER);
    record
}

fn orders() -> TopicName {
    TopicName::parse("orders").unwrap()
}

/// A cluster without topics.
fn begun() -> ShardState<Cluster> {
    let mut state = ShardState::new(Cluster::default());
    tell(&mut state, Command::Initialize { id: [1; 16], classes: CLASSES.to_vec(), groups: 1 });
    state
}

/// A cluster with the topic `orders`, whose creation is done.
fn metadata() -> ShardState<Cluster> {
    let (mut state, class) = (begun(), StorageClass::Disk);
    let topic =
        NewTopic { name: orders(), id: ORDERS.topic, partitions: 1, class, configs: Default::default() };
    tell(&mut state, Command::CreateTopic(topic));
    tell(&mut state, Command::EffectDone { sequence: 0 });
    state
}

/// A shard with the empty partition of `orders`.
fn created() -> ShardState<Partitions> {
    let (mut state, partitions) = (ShardState::new(Partitions::default()), vec![(0, 0, i64::MAX)]);
    tell(
        &mut state,
        PartitionCommand::Create { topic: ORDERS.topic, partitions, forgotten_below: ProducerId::MAX },
    );
    state
}

/// A batch of one record for `orders`; in a transaction with its producer, its sequence and its number.
fn produce(value: &str, transaction: Option<(ProducerId, i32, u64)>) -> PartitionCommand {
    let mut builder = BatchBuilder::new(Compression::default());
    if let Some((producer, sequence, _)) = transaction {
        builder = builder.producer(producer, 0, sequence).transactional();
    }
    builder.push(OWNER.time_ms, None, Some(value.as_bytes()), &[]);
    let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap();
    PartitionCommand::Produce(Produce {
        partition: ORDERS,
        batch,
        append_time: false,
        producer_expiration_ms: i64::MAX,
        foreign_producer: false,
        transaction: transaction.map(|(_, _, number)| number),
    })
}
