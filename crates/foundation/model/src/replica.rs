//! The replicas of a shard.

use crate::BrokerId;

/// A replica of a shard on one broker's own disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The broker that holds the replica.
    pub broker: BrokerId,
    /// Whether the replica keeps up with the leader.
    pub is_in_sync: bool,
}
