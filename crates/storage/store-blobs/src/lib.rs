//! Shard storage on remote stores: object stores and databases.
//!
//! ```text
//! log store     the journal's entries, one by one, until they are sealed; large ones can stay as parts of a segment
//!               shard-0001/segments/<slots>-<epoch>-<serial>        batches, sorted by partition and offset
//! index store   shard-0001/indexes/<the same name>                  the position of each batch in its segment
//!               shard-0001/snapshots/<chunk>                        machine state, and the list of segments
//! ```
//! Code map:
//!
//! - [`RemoteShard`] implements the journal's driver and the segments.
//! - `entries` caches journal entries in memory until they are trimmed.
//! - `table` tracks the segments, and encodes them for a checkpoint's manifest. `check` compares it with the stores.
//! - `parts` describes the blobs of a segment, `part_stores` locates them, and `combining` creates multipart segments.
//! - `retained` keeps large journal entries as parts, so that their batches are not uploaded again.
//! - `blocks` is the read cache, which `prefetch` fills. `local` bypasses it for replicas on this broker's disk.
//! - `tiers` moves segments from a near store to a far one.
//! - `sweep` deletes the blobs that no segment refers to, and `salvage` recovers segments from damaged stores.
//! - [`BlobSnapshots`] stores snapshots, and a [`Label`] binds a store to its cluster.
//!
//! **Valid segments.** A segment is valid only if the newest checkpoint on the journal's chain refers to it, or if this owner sealed it. An
//! owner that is fenced but has not noticed yet can still write blobs. No broker reads them, and the next owner's sweep deletes them. Such
//! an owner may also still make its newest checkpoint the head, and delete the data that this checkpoint does not need. So a new owner
//! loads from the newest checkpoint, even if the head marker points to an older one. Slots above the checkpoint are always replayed from
//! the journal, never taken from segments.

mod backlog;
mod blocks;
mod check;
mod combining;
mod entries;
mod label;
mod local;
mod part_stores;
mod parts;
mod prefetch;
mod retained;
mod salvage;
mod segments;
mod shard;
mod snapshots;
mod sweep;
mod table;
mod tiers;

use std::sync::Arc;

use klamm_model::ShardId;
use klamm_store::{Blobs, Carrier, Driver, Pace, ShardStore};

pub use backlog::Backlog;
pub use blocks::BlockCache;
pub use label::Label;
pub use salvage::{BatchParser, SegmentScan, is_manifest_pair};
pub use shard::RemoteShard;
pub use snapshots::BlobSnapshots;
pub use tiers::MARKER_BLOB_NAME as FAR_STORE_MARKER;

/// Returns the folder that holds a shard's blobs.
pub fn folder(shard: ShardId) -> String {
    format!("shard-{:04}", shard.0)
}

/// Like [`open`], for a shard of the storage class `tiered`, whose sealed segments move from `log` to `far`.
pub fn open_tiered(
    shard: ShardId,
    driver: Arc<dyn Driver>,
    log: Arc<dyn Blobs>,
    far: Arc<dyn Blobs>,
    index: Arc<dyn Blobs>,
    cache: Arc<BlockCache>,
    pace: Pace,
) -> ShardStore {
    shard_store(Arc::new(RemoteShard::new(shard, driver, log, index, cache).with_far_store(far)), pace)
}

/// Opens a shard's storage, with its journal in `driver`, its segments in `log`, and its indexes and snapshots in `index`.
pub fn open(
    shard: ShardId,
    driver: Arc<dyn Driver>,
    log: Arc<dyn Blobs>,
    index: Arc<dyn Blobs>,
    cache: Arc<BlockCache>,
    pace: Pace,
) -> ShardStore {
    shard_store(Arc::new(RemoteShard::new(shard, driver, log, index, cache)), pace)
}

/// Returns the journal, the segments and the snapshots of a remote shard.
pub fn shard_store(remote: Arc<RemoteShard>, pace: Pace) -> ShardStore {
    ShardStore {
        journal: Arc::new(Carrier::new(Arc::clone(&remote), remote.shard)),
        snapshots: Arc::new(BlobSnapshots::new(remote.shard, Arc::clone(&remote.index))),
        segments: remote,
        pace,
        is_shared: true,
        replication: None,
    }
}
