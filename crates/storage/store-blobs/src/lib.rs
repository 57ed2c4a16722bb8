//! What a shard is kept in on remote stores: object stores and databases.
//!
//! ```text
//! log store     the journal's entries, one by one, until they are sealed
//!               shard-0001/segments/<slots>-<generation>-<epoch>    batches, sorted by partition and offset
//! index store   shard-0001/indexes/<the same name>                  where each batch is in its segment
//!               shard-0001/snapshots/<chunk>                        machine state, and the list of segments
//! ```
//! Code map: [`RemoteShard`] is the journal's driver and the segments; `entries` keeps entries in memory until they are
//! sealed; `table` knows the segments and what a checkpoint remembers of them; `parts` describes the values of a segment,
//! and `combining` makes segments of several; `blocks` is the cache for reading, which `prefetch` fills;
//! `local` reads past it from replicas on this disk; `tiers` brings segments from a near store to a far one; [`BlobSnapshots`] keeps snapshots.
//!
//! **What counts.** A segment counts only if the newest checkpoint on the journal's chain names it, or if this owner sealed
//! it. An owner that was replaced and does not know it yet can write what it likes. Nobody reads it, and the next owner's
//! sweep removes it. Such an owner may also still make its newest checkpoint the head, and delete what that checkpoint does
//! not need. So a new owner loads from the newest checkpoint, even if the head marker names an older one. Slots above the
//! checkpoint are always replayed from the journal, never taken from segments.

mod blocks;
mod combining;
mod entries;
mod local;
mod parts;
mod prefetch;
mod segments;
mod shard;
mod snapshots;
mod table;
mod tiers;

use std::sync::Arc;

use klamm_model::ShardId;
use klamm_store::{Blobs, Carrier, Driver, Pace, ShardStore};

pub use blocks::BlockCache;
pub use shard::RemoteShard;
pub use snapshots::BlobSnapshots;

use crate::tiers::Tiers;

/// The folder of a shard's named values.
fn folder(shard: ShardId) -> String {
    format!("shard-{:04}", shard.0)
}

/// What a shard of the storage class `tiered` is kept in: complete segments come from `log` to `far`. See [`open`].
pub fn open_tiered(
    shard: ShardId,
    driver: Arc<dyn Driver>,
    log: Arc<dyn Blobs>,
    far: Arc<dyn Blobs>,
    index: Arc<dyn Blobs>,
    cache: Arc<BlockCache>,
    pace: Pace,
) -> ShardStore {
    let tiers = Arc::new(Tiers::new(log, far));
    let remote = RemoteShard::new(shard, driver, Arc::clone(&tiers) as _, Arc::clone(&index), cache);
    store(shard, RemoteShard { tiers: Some(tiers), ..remote }, index, pace)
}

/// What a shard is kept in: its journal behind `driver`, segments in `log`, indexes and snapshots in `index`.
pub fn open(
    shard: ShardId,
    driver: Arc<dyn Driver>,
    log: Arc<dyn Blobs>,
    index: Arc<dyn Blobs>,
    cache: Arc<BlockCache>,
    pace: Pace,
) -> ShardStore {
    store(shard, RemoteShard::new(shard, driver, log, Arc::clone(&index), cache), index, pace)
}

fn store(shard: ShardId, remote: RemoteShard, index: Arc<dyn Blobs>, pace: Pace) -> ShardStore {
    let remote = Arc::new(remote);
    ShardStore {
        journal: Arc::new(Carrier::new(Arc::clone(&remote), shard)),
        segments: remote,
        snapshots: Arc::new(BlobSnapshots::new(shard, index)),
        pace,
        is_shared: true,
        replication: None,
    }
}
