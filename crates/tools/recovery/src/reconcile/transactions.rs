//! Ends every open transaction, in partitions and in groups, because a coordinator can't end one after it or a participant has lost
//! entries. A transaction is committed if any shard has recorded its commit, and aborted otherwise.

use std::collections::BTreeMap;

use klamm_coordinators::GroupOrTransaction;
use klamm_group::{GroupRecord, Transaction as GroupTransaction};
use klamm_machine::Machine as _;
use klamm_model::ProducerId;
use klamm_partition::{Command, TransactionEnd};
use klamm_transaction::{Transaction, TransactionRecord, TransactionalId};

use crate::{
    Report,
    chain::RepairOwner,
    replay::ANY_TRANSACTION_NUMBER,
    shards::{RecoveredShards, partition_name},
};

/// Each transactional id with its state, by the producer id of its last transaction.
type TransactionsByProducer = BTreeMap<ProducerId, (TransactionalId, Transaction)>;

pub(super) fn end_open_transactions(shards: &mut RecoveredShards, owner: &RepairOwner, report: &mut Report) {
    let mut coordinated = TransactionsByProducer::new();
    for state in shards.groups.values() {
        for (id, transaction) in state.machine.transactions.iter() {
            for producer in [transaction.producer.id, transaction.marker.id] {
                coordinated.insert(producer, (id.clone(), Transaction::clone(transaction)));
            }
        }
    }
    end_partition_transactions(shards, &coordinated, owner, report);
    end_group_transactions(shards, &coordinated, owner, report);
    // Remove all transactional ids, because lost entries may have issued later epochs for them. A restarted producer gets a new producer
    // id.
    for state in shards.groups.values_mut() {
        let ids: Vec<_> = state.machine.transactions.iter().map(|(id, _)| id.clone()).collect();
        for id in ids {
            state
                .apply_repair_record(&GroupOrTransaction::Transaction(TransactionRecord::Expired(id)), owner);
        }
    }
    if !coordinated.is_empty() {
        report.changes.push("all transactional ids are forgotten; restart their producers".to_owned());
    }
}

fn producer_name(coordinated: &TransactionsByProducer, producer: ProducerId) -> String {
    match coordinated.get(&producer) {
        Some((id, _)) => id.as_str().escape_debug().to_string(),
        None => format!("producer {producer}"),
    }
}

fn end_partition_transactions(
    shards: &mut RecoveredShards,
    coordinated: &TransactionsByProducer,
    owner: &RepairOwner,
    report: &mut Report,
) {
    let cluster = &shards.metadata.machine;
    for state in shards.partitions.values_mut() {
        let mut aborted = state.trace.aborted.clone();
        report.at_risk.extend(aborted.iter().filter(|(id, ..)| cluster.partition(*id).is_some()).map(|(id, _, first)| {
            format!(
                "{}: the transaction from offset {first} may have been committed; only its records before the lost offsets are hidden",
                partition_name(cluster, *id)
            )
        }));
        let mut open = Vec::new();
        for (id, partition) in state.machine.iter() {
            open.extend(
                partition.transactions.all_open().map(|(producer, transaction)| (id, producer, transaction)),
            );
        }
        for (partition, producer_id, transaction) in open {
            let commit = shards.commits.contains(&(producer_id, transaction.number));
            let ending = TransactionEnd {
                producer_id,
                producer_epoch: transaction.epoch,
                number: Some(ANY_TRANSACTION_NUMBER),
                commit,
                coordinator_epoch: owner.epoch.leader_epoch(),
            };
            if let Some(marker) =
                state.machine.decide(Command::End { partition, ending }, owner.decide_context()).record
            {
                state.apply_repair_record(&marker, owner);
            }
            if commit {
                let (name, producer) =
                    (partition_name(cluster, partition), producer_name(coordinated, producer_id));
                report
                    .changes
                    .push(format!("{name}: the transaction of {producer} is committed, as other shards say"));
            } else {
                aborted.push((partition, producer_id, transaction.first_offset));
            }
        }
        for (partition, producer, first) in
            aborted.into_iter().filter(|transaction| cluster.partition(transaction.0).is_some())
        {
            let (name, producer) = (partition_name(cluster, partition), producer_name(coordinated, producer));
            report.lost.push(format!(
                "{name}: the transaction of {producer} from offset {first} on is aborted, because no commit of it is recorded"
            ));
        }
    }
}

/// Ends the transactions that have pending offsets in groups. A group does not store the transaction's number, so the coordinator's current
/// transaction decides. In doubt it aborts, which only makes the group read records again.
fn end_group_transactions(
    shards: &mut RecoveredShards,
    coordinated: &TransactionsByProducer,
    owner: &RepairOwner,
    report: &mut Report,
) {
    for state in shards.groups.values_mut() {
        let pending: Vec<_> = state.machine.groups.pending_transactions().cloned().collect();
        for (group, producer) in pending {
            let commit = coordinated.get(&producer).is_some_and(|(_, transaction)| {
                transaction.participants.groups.contains(group.as_str())
                    && shards.commits.contains(&(producer, transaction.number))
            });
            if !commit {
                let (group, producer) = (group.as_str().escape_debug(), producer_name(coordinated, producer));
                report.lost.push(format!("group {group}: the offsets in the open transaction of {producer}"));
            }
            let transaction = GroupTransaction { producer, number: ANY_TRANSACTION_NUMBER };
            state.apply_repair_record(
                &GroupOrTransaction::Group(GroupRecord::TransactionEnded { group, transaction, commit }),
                owner,
            );
        }
    }
}
