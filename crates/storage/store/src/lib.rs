//! The durable storage of shards: journals, segments and snapshots.
//!
//! Code map:
//!
//! - [`entry`] is the persisted form of a journal entry.
//! - [`Driver`] is what a carrier must offer: `put-if-absent | get | list | delete`.
//! - [`Carrier`] is the logic of the journal over any driver, by the rules of `docs/adr/0002`.
//! - [`acquire`] takes over a shard for a new owner.
//! - [`Segments`] and [`Snapshots`] hold what checkpoints need. [`Merge`] rewrites segments.
//! - [`ExtentList`] keeps extents in memory, compressed.
//! - [`memory`] implements all of this in memory.
//! - [`suite`] contains the tests that every carrier must pass.

mod acquire;
mod ahead;
mod backend;
mod batch_time;
mod blobs;
mod carrier;
mod chain;
mod driver;
pub mod entry;
mod extent_list;
mod head;
pub mod index;
mod journal;
mod manifest;
pub mod memory;
mod merge;
mod newer;
mod pace;
mod pressure;
mod replication;
mod segments;
mod snapshots;
pub mod suite;
mod unconfirmed;
mod usage;

pub use acquire::{AcquireError, Claim, Ownership, acquire, acquire_when};
pub use backend::{Backend, ConnectError};
pub use batch_time::BatchTime;
pub use blobs::{BlobError, BlobInfo, Blobs};
pub use carrier::Carrier;
pub use driver::{
    Driver, DriverError, Listing, Name, PutError, Small, Value, Written, flatten, slice, value_bytes,
};
pub use entry::{Entry, EntryHash, EntryKind, Header, Key, Nonce};
pub use extent_list::{ExtentIter, ExtentList};
pub use head::Head;
pub use journal::{AppendError, Journal, ReadError, Tail, TrimError};
pub use manifest::{ManifestEntry, ManifestStream};
pub use merge::{BatchCheck, Merge, MergeSink, Rewrite};
pub use newer::NewerSet;
pub use pace::Pace;
pub use pressure::SpacePressure;
pub use replication::Replication;
pub use segments::{
    BatchAt, CompressedSegment, Extent, Keep, KeepOf, Place, SegmentError, SegmentId, SegmentInfo, Segments,
    StorageCheck, Tiering, extents,
};
pub use snapshots::{SnapshotError, Snapshots};
pub use usage::{Count, Request, Usage};

use std::sync::Arc;

/// What one shard is kept in.
#[derive(Clone)]
pub struct ShardStore {
    /// The only durable write path.
    pub journal: Arc<dyn Journal>,
    /// Sealed parts of the journal, and batches by position.
    pub segments: Arc<dyn Segments>,
    /// Machine snapshots.
    pub snapshots: Arc<dyn Snapshots>,
    /// How often the journal wants to be written to.
    pub pace: Pace,
    /// Whether another process can take the shard over while this one runs.
    pub is_shared: bool,
    /// The copies on the disks of several brokers, if there are some.
    pub replication: Option<Arc<dyn Replication>>,
}
