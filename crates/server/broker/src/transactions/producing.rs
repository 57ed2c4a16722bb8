//! Produce within transactions. A batch is appended only as part of an open transaction (KIP-890): the partition knows it, or the
//! coordinator is asked. Clients from version 12 on need not add a partition before; the first batch does.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use klamm_partition::{Command, Produce};
use klamm_protocol::ErrorCode;
use klamm_transaction::Producer;

use super::{JoinTransactionRequest, known_to};
use crate::{PartitionShard, request::context::Incoming};

/// The first version whose batches add their partition.
const ADDS_SINCE: i16 = 12;
/// The first version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;

/// What a client is told of a batch whose transaction could not be asked for, or is none.
fn told(version: i16, code: ErrorCode) -> ErrorCode {
    match known_to(code, false, version >= ABORTABLE_SINCE) {
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= ADDS_SINCE => code,
        // As Kafka does: on this code older clients send the batch again, and do not look for another leader.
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

/// Notes in each transactional batch which transaction it is part of. Of those that are part of none the codes are given, by the place
/// among the commands.
pub(crate) async fn join(
    incoming: &Incoming,
    id: &str,
    commands: Vec<(&PartitionShard, &mut Command)>,
) -> BTreeMap<usize, ErrorCode> {
    let (mut unknown, mut joining) = (Vec::new(), BTreeMap::<_, BTreeSet<_>>::new());
    for (place, (shard, command)) in commands.into_iter().enumerate() {
        let Command::Produce(produce) = command else { continue };
        let Some(producer) = producer_of(produce) else { continue };
        let open = shard.view.get(produce.partition).and_then(|view| view.open_transaction(producer.id));
        match open.filter(|open| open.epoch == producer.epoch) {
            Some(open) => produce.transaction = Some(open.number),
            None => {
                joining.entry((producer.id, producer.epoch)).or_default().insert(produce.partition);
                unknown.push((place, produce));
            }
        }
    }
    let (mut numbers, mut refused) = (BTreeMap::new(), BTreeMap::new());
    for (place, produce) in unknown {
        let producer = producer_of(produce).expect("others are not asked for");
        let number = match numbers.entry((producer.id, producer.epoch)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let partitions = joining.remove(new.key()).expect("each producer is asked for once");
                let joining = JoinTransactionRequest::partitions(producer, partitions, incoming.version >= ADDS_SINCE);
                *new.insert(incoming.broker.join_transaction(id, joining).await)
            }
        };
        match number {
            Ok(number) => produce.transaction = Some(number),
            Err(code) => drop(refused.insert(place, told(incoming.version, code))),
        }
    }
    refused
}
