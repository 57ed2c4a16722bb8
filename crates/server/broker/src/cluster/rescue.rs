//! Makes this broker's shards agree with the metadata and the coordinators, after some went on from lagging replicas (`docs/adr/0105`).
//!
//! Invariant: each step changes nothing in a cluster that has lost nothing.

use std::collections::{BTreeMap, BTreeSet};

use klamm_cluster::Cluster;
use klamm_group::{Command as GroupCommand, Request as GroupRequest, Transaction as GroupTransaction};
use klamm_model::{NewestTransaction, Offset, PartitionId, ProducerId, Reconciled, Reconciliation, ShardId};
use klamm_partition::{Command, Reply, TransactionEnd};
use klamm_shard::Ack;
use klamm_transaction::{Stage, Transactions};

use crate::{
    GroupShard, LocalShards, cluster::effects::EffectError, groups::coordinators::submit_group_command,
};

type NewestTransactions = BTreeMap<ProducerId, NewestTransaction>;

fn newest_transactions(transactions: &Transactions) -> impl Iterator<Item = (ProducerId, NewestTransaction)> {
    transactions.iter().flat_map(|(_, known)| {
        let is_committed = match known.stage {
            Stage::CompleteCommit => Some(true),
            // After a restart of its producer, an id keeps the number of its last transaction, but not the outcome.
            Stage::CompleteAbort | Stage::Empty => Some(false),
            Stage::Ongoing | Stage::PrepareCommit | Stage::PrepareAbort => None,
        };
        [known.producer.id, known.marker.id].map(|id| {
            let is_last = id != known.producer.id || !known.producer.can_write();
            (id, NewestTransaction { number: known.number, is_committed, is_last })
        })
    })
}

/// Aborts the pending offsets of transactions that have ended, so that the group reads those records again. Returns the producers that had
/// pending offsets.
async fn abort_lost_offsets(
    shard: &GroupShard,
    is_rescued: bool,
    newest: &NewestTransactions,
) -> Result<BTreeSet<ProducerId>, EffectError> {
    let pending = Vec::from_iter(shard.image().groups.pending_transactions().cloned());
    for (group, producer) in pending.iter().cloned() {
        let number = match newest.get(&producer) {
            Some(NewestTransaction { is_committed: Some(_), is_last: true, .. }) => u64::MAX,
            Some(NewestTransaction { is_committed: Some(_), number, .. }) if is_rescued => *number,
            _ => continue,
        };
        let request = GroupRequest::EndTransaction {
            group,
            transaction: GroupTransaction { producer, number },
            commit: false,
        };
        submit_group_command(&shard.shard, GroupCommand { epoch: None, request }).await?;
    }
    Ok(pending.into_iter().map(|(_, producer)| producer).collect())
}

impl LocalShards {
    /// Creates the partitions that rescued shards have lost, and ends the transactions that no coordinator will end.
    pub async fn reconcile(&self, Reconciliation { rescued, newest }: &Reconciliation) -> Reconciled {
        let mut done = Reconciled::default();
        done.shards.extend(self.cluster().is_ok().then_some(ShardId::CLUSTER.0));
        for id in self.shards().keys() {
            if let Ok(open) = self.reconcile_partitions(*id, rescued.contains(&id.0), newest).await {
                done.shards.insert(id.0);
                done.open.extend(open);
            }
        }
        for (id, shard) in self.groups().iter() {
            // A replaced owner does not know the newest producers.
            if shard.retire_remaining().await == Ok(true)
                && shard.shard.prove_ownership().await.is_ok()
                && let Ok(open) = abort_lost_offsets(shard, rescued.contains(&id.0), newest).await
            {
                done.shards.insert(id.0);
                done.open.extend(open);
                done.newest.extend(newest_transactions(&shard.image().transactions));
            }
        }
        done
    }

    /// Returns the producers that had open transactions.
    async fn reconcile_partitions(
        &self,
        id: ShardId,
        is_rescued: bool,
        newest: &NewestTransactions,
    ) -> Result<BTreeSet<ProducerId>, EffectError> {
        let image = self.image.load();
        if is_rescued {
            let create = |PartitionId { topic, index }| Command::Create {
                topic,
                partitions: vec![(index, 0, Offset::MAX)],
                forgotten_below: image.next_producer_id(),
            };
            self.submit_commands(id, image.confirmed_partitions(id).map(create).collect()).await?;
        }
        self.write_lost_markers(&image, id, newest).await
    }

    async fn write_lost_markers(
        &self,
        image: &Cluster,
        id: ShardId,
        newest: &NewestTransactions,
    ) -> Result<BTreeSet<ProducerId>, EffectError> {
        let shard = self.shard(id).ok_or(EffectError::NoOwner)?;
        // The transactions of a mirrored topic belong to another cluster's coordinators.
        let is_own = |partition: &PartitionId| {
            image.topic(partition.topic).is_some_and(|topic| image.mirror_of(topic).is_none())
        };
        let partitions = Vec::from_iter(image.confirmed_partitions(id).filter(is_own));
        let commands = partitions.iter().map(|&partition| Command::DescribeProducers { partition }).collect();
        let (mut open, mut markers) = (BTreeSet::new(), Vec::new());
        for (partition, reply) in partitions.into_iter().zip(shard.shard.submit(commands, Ack::Proven).await?)
        {
            let Reply::Producers(Some(producers)) = reply else { continue };
            for producer in producers {
                let Some(number) = producer.transaction_number else { continue };
                open.insert(producer.id);
                let Some(commit) = newest.get(&producer.id).and_then(|newest| newest.outcome_of(number))
                else {
                    continue;
                };
                let topic = image.topic(partition.topic).map(|topic| topic.name.as_str());
                let (index, offset) = (partition.index, producer.transaction_start);
                tracing::warn!(
                    topic,
                    partition = index,
                    offset,
                    commit,
                    "a transaction has lost its marker, and gets a new one"
                );
                let (producer_id, producer_epoch, coordinator_epoch) =
                    (producer.id, producer.epoch, producer.coordinator_epoch.max(0));
                let ending = TransactionEnd {
                    producer_id,
                    producer_epoch,
                    number: Some(number),
                    commit,
                    coordinator_epoch,
                };
                markers.push(Command::End { partition, ending });
            }
        }
        self.submit_commands(id, markers).await.map(|()| open)
    }
}
