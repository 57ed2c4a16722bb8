//! The broker's access to the placement of replicas, which the storage backend owns.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use klamm_cluster::Cluster;
use klamm_model::BrokerId;
use klamm_shard::StorageError;
use prost::{Enumeration, Message};

/// An operation on the placement of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub enum PlacementAction {
    /// Describe the moves that are under way.
    Describe = 0,
    /// Describe the moves that would balance the disks.
    Preview = 1,
    /// Start those moves.
    Balance = 2,
    /// Stop the moves that no leaving or lost disk needs.
    Cancel = 3,
}

impl PlacementAction {
    /// Returns whether it changes the placement.
    pub fn is_change(self) -> bool {
        matches!(self, Self::Balance | Self::Cancel)
    }
}

/// A disk before and after the planned moves.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiskPlan {
    /// The disk's broker.
    #[prost(int32, tag = "1")]
    pub broker: i32,
    /// The broker's rack.
    #[prost(string, tag = "2")]
    pub rack: String,
    /// The bytes of its replicas. None if it does not respond.
    #[prost(uint64, optional, tag = "3")]
    pub bytes: Option<u64>,
    /// Its free bytes. None if it does not respond.
    #[prost(uint64, optional, tag = "4")]
    pub free_bytes: Option<u64>,
    /// The bytes of its replicas after the moves.
    #[prost(uint64, tag = "5")]
    pub planned_bytes: u64,
    /// The missing bytes of each shard whose replica it has yet to receive.
    #[prost(btree_map = "uint32, uint64", tag = "6")]
    pub incoming: BTreeMap<u32, u64>,
}

/// The placement of replicas on the brokers' own disks.
#[async_trait]
pub trait ReplicaPlacement: Send + Sync {
    /// Measures the disks, and performs the action.
    async fn plan(&self, cluster: &Cluster, action: PlacementAction) -> Result<Vec<DiskPlan>, StorageError>;

    /// Returns whether a broker's disk is leaving the cluster, or has left it.
    fn is_departing(&self, broker: BrokerId) -> bool;
}

/// Finds out whether disks and stores take writes now, by making one.
#[async_trait]
pub trait WriteProof: Send + Sync {
    /// Returns whether all remote stores with journals work for this broker.
    async fn are_remote_stores_working(&self) -> bool;

    /// Returns the brokers whose disks fail to complete a write now.
    async fn unproven_brokers(&self) -> BTreeSet<BrokerId>;
}
