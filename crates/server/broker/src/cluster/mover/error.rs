//! The errors of a partition's move.

use std::ops::Range;

use klamm_model::Offset;
use klamm_peer::PeerError;
use klamm_shard::ShardError;

/// The reason why an attempt to move a partition failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    /// The metadata no longer lists this move.
    #[error("the move was aborted")]
    Aborted,
    /// A step found the partition in a different state than the previous step left it in. The move must restart.
    #[error("the partition changed meanwhile")]
    Changed,
    #[error("no broker serves one of its shards")]
    NoOwner,
    #[error("there is no space for it")]
    Full,
    #[error("the other store does not respond")]
    TimedOut,
    /// The source has lost these offsets. The target shard would mistake the gap for the result of compaction.
    #[error("it has lost the offsets {} to {}; put the missing segment back, or delete the records up to there", .0.start, .0.end - 1)]
    Lost(Range<Offset>),
    #[error("its records can't be read: {0}")]
    Read(#[from] klamm_shard::ReadError),
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}
