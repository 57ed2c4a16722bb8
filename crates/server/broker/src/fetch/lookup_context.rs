//! The state outside a partition on which its lookup depends. While this state is unchanged, an idle partition stays idle.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Weak},
};

use klamm_cluster::Cluster;
use klamm_model::ShardId;
use klamm_shard::{Partitions, ShardState};

use crate::{LocalShards, PartitionShard, Principal};

/// That state, as a fetch finds it.
pub(super) struct LookupInputs<'a> {
    pub(super) local_shards: &'a LocalShards,
    /// The caller can differ between fetches: a connection can authenticate again, and any connection can use a fetch session.
    pub(super) principal: &'a Principal,
    pub(super) address: IpAddr,
    pub(super) read_committed: bool,
    pub(super) rack: RackState,
}

/// The state on which the lookups depend if the consumer has a rack.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum RackState {
    /// Only leaders serve the consumer.
    None,
    /// The consumer is in this other rack.
    Other(String),
    /// The consumer is in this broker's rack.
    Same {
        replicas: Vec<ServingReplica>,
        /// Changes regularly, because only lookups keep a read replica from stopping as idle.
        period: u64,
    },
}

/// Identifies a read replica that serves fetches.
#[derive(Clone)]
pub(super) struct ServingReplica {
    partitions: Weak<Partitions>,
    state: ShardState,
}

impl ServingReplica {
    pub(super) fn of(replica: &PartitionShard) -> Self {
        Self { partitions: Arc::downgrade(&replica.view), state: replica.shard.state() }
    }
}

impl PartialEq for ServingReplica {
    fn eq(&self, other: &Self) -> bool {
        self.partitions.ptr_eq(&other.partitions) && self.state == other.state
    }
}

impl Eq for ServingReplica {}

/// A snapshot of [`LookupInputs`]. Its references are weak, so an idle consumer keeps no old metadata or stopped shard alive.
pub(super) struct LookupContext {
    /// The metadata has the topics, their shards, and the ACLs.
    metadata: Weak<Cluster>,
    shards: Weak<BTreeMap<ShardId, PartitionShard>>,
    shard_states: Vec<ShardState>,
    principal: Principal,
    address: IpAddr,
    read_committed: bool,
    rack: RackState,
}

impl LookupContext {
    /// Takes the snapshot. Call this before the lookups, so that a concurrent change invalidates them.
    pub(super) fn capture(inputs: &LookupInputs<'_>) -> Self {
        let shards = inputs.local_shards.shards();
        Self {
            metadata: Arc::downgrade(&inputs.local_shards.image.load()),
            shards: Arc::downgrade(&shards),
            shard_states: shards.values().map(|served| served.shard.state()).collect(),
            principal: inputs.principal.clone(),
            address: inputs.address,
            read_committed: inputs.read_committed,
            rack: inputs.rack.clone(),
        }
    }

    pub(super) fn is_current(&self, inputs: &LookupInputs<'_>) -> bool {
        let shards = inputs.local_shards.shards();
        self.metadata.as_ptr() == Arc::as_ptr(&inputs.local_shards.image.load())
            && self.shards.as_ptr() == Arc::as_ptr(&shards)
            && shards.values().zip(&self.shard_states).all(|(served, state)| served.shard.state() == *state)
            && self.principal.has_same_rights_as(inputs.principal)
            && (self.address, self.read_committed) == (inputs.address, inputs.read_committed)
            && self.rack == inputs.rack
    }
}
