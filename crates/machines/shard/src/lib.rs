//! The shard runtime: queue -> decide -> replay -> append (pipelined) -> release once durable.
//!
//! Code map: [`Shard`] is the handle that requests go through, and `runtime` is the task behind it. Its `background` module seals files and
//! trims the journal. `scheduler` decides when requests are written, `pipeline` tracks the entries in flight, `room` limits writes to a
//! full disk, and `recovery` loads a shard if its journal agrees with the [`Evidence`].
//! `following` and `read_replica` read a shard that another broker owns, `checkpoint` saves snapshots and manifests, and `cleaning` deletes
//! and merges old segments. A [`View`] is the state that readers see, and contains only durable data. The cluster's view is an [`Image`].
//! The view of partitions is [`Partitions`], which fetches read without entering the queue. A [`Reorderer`] chooses the
//! segments that are sorted by partition.
//!
//! Invariant: every reply waits until the last entry that had been appended when the request was decided is durable. This also holds for
//! replies to reads and duplicates. When an append fails, the whole state is dropped and reloaded; nothing is undone in place.

mod checkpoint;
mod cleaning;
mod following;
mod halt;
mod handle;
mod image;
mod inspection;
mod partitions;
mod pipeline;
mod read_replica;
mod recovery;
mod reordering;
mod room;
mod runtime;
mod scheduler;
mod takeover_permit;
#[cfg(test)]
mod tests;
mod view;

pub use checkpoint::{Checkpoint, chunk_pairs, chunk_position, is_chunk_intact, restore_chunk};
pub use following::{FollowError, Follower};
pub use halt::Halt;
pub use handle::{Ack, ReadyError, Shard, ShardError, ShardProgress, ShardState};
pub use image::{Image, ImageView, Observer};
pub use inspection::{ShardInspection, inspect, inspect_partitions};
pub use klamm_store::HeldCounts;
pub use klamm_store::Lifetime;
pub use klamm_store::{
    Admission, Keep, Replication, ShardStore, StagedLocation, Staging, StagingWriter, StorageError,
};
pub use partitions::{
    ChangeTracker, Compacted, CompactionPlan, DamageCheckStep, DirtyStats, EraseError, Fetched, LiveOffsets,
    PRODUCER_BYTES, PartitionRead, PartitionView, Partitions, PartitionsView, ReadError, ReadLimits,
    RecordsMemory, SegmentMetrics, TimestampQuery, Waiter, Watermarks, are_batches_intact, grown_file_bytes,
    read_partitions, reserve_and_read_partitions,
};
pub use read_replica::ReadReplica;
pub use recovery::Evidence;
pub use reordering::Reorderer;
pub use runtime::ShardConfig;
pub use scheduler::{Patience, RecentWrites, ResponsePacer};
pub use takeover_permit::TakeoverPermit;
pub use view::{PositionedRecord, PublishedEntry, ServedBytes, View};
