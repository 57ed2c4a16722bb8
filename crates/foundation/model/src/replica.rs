//! Copies of a shard.

use crate::BrokerId;

/// A broker's copy of a shard, on its own disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The broker.
    pub broker: BrokerId,
    /// Whether the copy keeps up with the leader's.
    pub is_in_sync: bool,
}
