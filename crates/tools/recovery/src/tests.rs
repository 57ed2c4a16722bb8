//! Tests of repairs on small states that are built without a broker. The tests that run the binary are in
//! `crates/klamm/tests/all/recovery`.

mod interrupted;
mod reconciled;
mod share_groups;
mod streams_groups;

use klamm_cluster::{Cluster, Command, NewTopic};
use klamm_machine::Machine;
use klamm_model::{Epoch, PartitionId, ProducerId, ShardId, StorageClass, TopicId, TopicName};
use klamm_partition::{Command as PartitionCommand, Partitions, Produce};
use klamm_records::{BatchBuilder, Compression, Limits, single, validate};
use klamm_store::Nonce;

use crate::{chain::RepairOwner, shards::ShardState};

const OWNER: RepairOwner = RepairOwner { epoch: Epoch(1), time_ms: 1_700_000_000_000, nonce: Nonce([1; 16]) };
const CLASSES: [StorageClass; 2] = [StorageClass::Disk, StorageClass::Memory];
const RECORDS: ShardId = ShardId(1);
const GROUPS: ShardId = ShardId(3);
const ORDERS: PartitionId = PartitionId { topic: TopicId([7; 16]), index: 0 };

/// Executes a command on a shard. Appends its record to the shard's amendments, and returns the record.
fn execute<M: Machine>(state: &mut ShardState<M>, command: M::Command) -> M::Record {
    let record =
        state.machine.decide(command, OWNER.decide_context()).record.expect("the command changes the state");
    state.apply_repair_record(&record, &OWNER);
    record
}

fn orders() -> TopicName {
    TopicName::parse("orders").unwrap()
}

/// Returns the metadata of an initialized cluster without topics.
fn empty_cluster() -> ShardState<Cluster> {
    let mut state = ShardState::new(Cluster::default());
    execute(&mut state, Command::Initialize { id: [1; 16], classes: CLASSES.to_vec(), groups: 1 });
    state
}

/// Returns the metadata of a cluster with the fully created topic `orders`.
fn metadata() -> ShardState<Cluster> {
    let (mut state, class) = (empty_cluster(), StorageClass::Disk);
    let topic =
        NewTopic { name: orders(), id: ORDERS.topic, partitions: 1, class, configs: Default::default() };
    execute(&mut state, Command::CreateTopic(topic));
    execute(&mut state, Command::EffectDone { sequence: 0 });
    state
}

/// Returns a partition shard that holds the empty partition of `orders`.
fn empty_orders_shard() -> ShardState<Partitions> {
    let (mut state, partitions) = (ShardState::new(Partitions::default()), vec![(0, 0, i64::MAX)]);
    execute(
        &mut state,
        PartitionCommand::Create { topic: ORDERS.topic, partitions, forgotten_below: ProducerId::MAX },
    );
    state
}

/// Builds a command that produces one record to `orders`. `transaction` is the producer id, the sequence number and the transaction number.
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
        admits: klamm_partition::Admits::All,
        transaction: transaction.map(|(_, _, number)| number),
    })
}
