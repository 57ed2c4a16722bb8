//! The durable storage of shards: journals, segments and snapshots.
//!
//! Code map:
//!
//! - [`entry`] is the persisted form of a journal entry.
//! - [`Driver`] has the primitives that a storage backend must provide: put-if-absent, get, list and delete.
//! - [`Carrier`] implements the journal protocol of `docs/adr/0002` over any driver.
//! - [`acquire`] takes over a shard for a new owner.
//! - [`Segments`] and [`Snapshots`] store the data that checkpoints refer to. [`Merge`] rewrites segments.
//! - [`ExtentList`] holds extents in memory, compressed.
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
mod error;
mod extent_list;
mod gate;
mod head;
pub mod index;
mod journal;
mod lifetimes;
mod manifest;
pub mod memory;
mod merge;
mod pace;
mod pressure;
mod read_only;
mod replication;
mod segments;
mod snapshots;
pub mod suite;
mod unconfirmed;
mod usage;

pub use acquire::{AcquireError, Claim, Ownership, acquire, acquire_checked};
pub use backend::{Backend, ConnectError};
pub use batch_time::BatchTime;
pub use blobs::{BlobInfo, Blobs};
pub use carrier::Carrier;
pub use driver::{
    Driver, LISTING_AGE_MAX, Listing, Name, PutError, Small, Value, Written, entry_range, flatten, slice,
    small, value_bytes,
};
pub use entry::{Entry, EntryHash, EntryKind, Header, Key, Nonce};
pub use error::{Fault, Item, StorageError};
pub use extent_list::{ExtentIter, ExtentList};
pub use gate::{
    Admission, Bundled, HeldCounts, LARGE_PUT_BYTES, Staged, StagedLocation, Staging, StagingWriter,
    WriteGate,
};
pub use head::Head;
pub use journal::{AppendError, Journal, Tail};
pub use lifetimes::{Lifetime, Lifetimes, PartGroups};
pub use manifest::{ManifestEntry, ManifestStream};
pub use merge::{BatchCheck, Merge, MergeKind, MergeSink, Rewrite};
pub use pace::Pace;
pub use pressure::SpacePressure;
pub use read_only::{JournalSource, ReadOnlyDriver};
pub use replication::Replication;
pub use segments::{
    BatchAt, CompressedSegment, Extent, Keep, KeepOf, Place, SegmentId, SegmentInfo, Segments, StorageCheck,
    Tiering, extents,
};
pub use snapshots::Snapshots;
pub use usage::{Count, Request, Usage};

use std::sync::Arc;

/// The storage of one shard: its journal, segments and snapshots.
#[derive(Clone)]
pub struct ShardStore {
    /// The shard's journal, which is the only durable write path.
    pub journal: Arc<dyn Journal>,
    /// The sealed parts of the journal. Also reads batches by their location.
    pub segments: Arc<dyn Segments>,
    /// Snapshots of the shard's state machine.
    pub snapshots: Arc<dyn Snapshots>,
    /// The batching and pipelining limits for journal writes.
    pub pace: Pace,
    /// Whether another process can take the shard over while this one runs.
    pub is_shared: bool,
    /// The shard's replicas on the brokers' disks, if the store is replicated.
    pub replication: Option<Arc<dyn Replication>>,
}
