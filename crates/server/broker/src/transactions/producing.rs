//! Transaction checks for Produce. A transactional batch is appended only as part of an open transaction (KIP-890). If the partition does
//! not know the transaction yet, the coordinator is consulted. From Produce version 12, clients need not add a partition first, because the
//! first batch adds it.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use klamm_partition::{Command, Produce};
use klamm_protocol::ErrorCode;
use klamm_transaction::Producer;

use super::{JoinTransactionRequest, downgrade_error_code};
use crate::{CoordinatorService, PartitionShard};

/// The first Produce version in which a batch implicitly adds its partition to the transaction.
const IMPLICIT_ADD_PARTITION_VERSION_MIN: i16 = 12;
/// The first Produce version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_ERROR_VERSION_MIN: i16 = 11;

/// Maps the error of a failed transaction check to the code that the Produce response carries in this version.
fn produce_error_code(version: i16, code: ErrorCode) -> ErrorCode {
    match downgrade_error_code(code, false, version >= ABORTABLE_ERROR_VERSION_MIN) {
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= IMPLICIT_ADD_PARTITION_VERSION_MIN => code,
        // Kafka does the same. On NOT_ENOUGH_REPLICAS, older clients retry the batch without looking for another leader.
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::NOT_COORDINATOR
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::NOT_ENOUGH_REPLICAS,
        code => code,
    }
}

fn producer_of(produce: &Produce) -> Option<Producer> {
    let header = produce.batch.header();
    let is_transactional = header.attributes.is_transactional();
    is_transactional.then_some(Producer { id: header.producer_id, epoch: header.producer_epoch })
}

/// The result of [`join`].
pub(crate) struct JoinOutcome {
    /// The error codes of the batches that belong to no open transaction, by their index among the commands.
    pub(crate) refused: BTreeMap<usize, ErrorCode>,
    /// Whether a partition did not know the transaction yet.
    pub(crate) has_new_partitions: bool,
}

/// Sets the transaction number in each transactional batch.
pub(crate) async fn join(
    service: &CoordinatorService,
    version: i16,
    id: &str,
    commands: Vec<(&PartitionShard, &mut Command)>,
) -> JoinOutcome {
    let (mut unknown, mut joining) = (Vec::new(), BTreeMap::<_, BTreeSet<_>>::new());
    for (index, (shard, command)) in commands.into_iter().enumerate() {
        let Command::Produce(produce) = command else { continue };
        let Some(producer) = producer_of(produce) else { continue };
        let open = shard.view.get(produce.partition).and_then(|view| view.open_transaction(producer.id));
        match open.filter(|open| open.epoch == producer.epoch) {
            Some(open) => produce.transaction = Some(open.number),
            None => {
                joining.entry((producer.id, producer.epoch)).or_default().insert(produce.partition);
                unknown.push((index, produce));
            }
        }
    }
    let (mut numbers, mut refused) = (BTreeMap::new(), BTreeMap::new());
    for (index, produce) in unknown {
        let producer = producer_of(produce).expect("others are not asked for");
        let number = match numbers.entry((producer.id, producer.epoch)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let partitions = joining.remove(new.key()).expect("each producer is asked for once");
                let joining = JoinTransactionRequest::partitions(
                    producer,
                    partitions,
                    version >= IMPLICIT_ADD_PARTITION_VERSION_MIN,
                );
                *new.insert(service.join_transaction(id, joining).await)
            }
        };
        match number {
            Ok(number) => produce.transaction = Some(number),
            Err(code) => drop(refused.insert(index, produce_error_code(version, code))),
        }
    }
    JoinOutcome { refused, has_new_partitions: !numbers.is_empty() }
}
