//! The order in which a reassignment listed the replicas of a partition. It does not affect placement or leadership. Metadata responses
//! list replicas in this order, because `kafka-reassign-partitions --verify` compares their list with the one that it requested.

use klamm_machine::Decision;
use klamm_model::{BrokerId, PartitionId, TopicId};

use crate::{Cluster, ClusterRecord, Reply};

/// Partitions, each with its replicas in the requested order.
pub(crate) type ReplicaOrders = Vec<(PartitionId, Vec<BrokerId>)>;

/// The encoded size of one partition, without its brokers.
const ENCODED_PARTITION_BYTES: usize = 24;

pub(crate) fn space_bytes(orders: &[(PartitionId, Vec<BrokerId>)]) -> u64 {
    64 + orders.iter().map(|(_, brokers)| (ENCODED_PARTITION_BYTES + 4 * brokers.len()) as u64).sum::<u64>()
}

impl Cluster {
    /// Sorts brokers in the order that the partition's last reassignment listed them. Unlisted brokers follow in their existing order.
    pub fn order_replicas(&self, partition: PartitionId, brokers: &mut [BrokerId]) {
        if let Some(order) = self.replica_orders.get(&partition) {
            brokers
                .sort_by_key(|broker| order.iter().position(|listed| listed == broker).unwrap_or(usize::MAX));
        }
    }

    pub(crate) fn decide_replica_orders(&self, mut orders: ReplicaOrders) -> Decision<ClusterRecord, Reply> {
        orders.retain(|(partition, brokers)| {
            self.partition(*partition).is_some()
                && self.replica_orders.get(partition).is_none_or(|existing| existing[..] != brokers[..])
        });
        if orders.is_empty() {
            return Decision::reply(Reply::Done);
        }
        Decision::record(ClusterRecord::ReplicasOrdered(orders), Reply::Done)
    }

    pub(crate) fn replay_replica_orders(&mut self, orders: &[(PartitionId, Vec<BrokerId>)]) {
        for (partition, brokers) in orders {
            self.replica_orders.insert(*partition, brokers.as_slice().into());
        }
    }

    pub(crate) fn remove_replica_orders(&mut self, topic: TopicId) {
        let all = PartitionId { topic, index: 0 }..=PartitionId { topic, index: i32::MAX };
        let ordered: Vec<_> = self.replica_orders.range(all).map(|(partition, _)| *partition).collect();
        for partition in ordered {
            self.replica_orders.remove(&partition);
        }
    }
}
