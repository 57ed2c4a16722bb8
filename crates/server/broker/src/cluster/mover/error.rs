//! The errors of a partition's move.

use std::ops::Range;

use klamm_model::Offset;
use klamm_peer::PeerError;
use klamm_shard::ShardError;

/// Why a partition did not move.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    /// The cluster does not want it any more.
    #[error("the move was aborted")]
    GivenUp,
    /// A step found something else than the one before it left: it has to begin anew.
    #[error("the partition changed meanwhile")]
    Changed,
    #[error("no broker serves one of its shards")]
    NoOwner,
    #[error("there is no space for it")]
    Full,
    #[error("the other store does not respond")]
    TimedOut,
    /// The new shard would take the gap for one that compaction has made.
    #[error("it has lost the offsets {} to {}; put the missing segment back, or delete the records up to there", .0.start, .0.end - 1)]
    Lost(Range<Offset>),
    #[error("its records can't be read: {0}")]
    Read(#[from] klamm_shard::ReadError),
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}
