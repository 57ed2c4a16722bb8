//! The partition state machine: batches, offsets, leader epochs, idempotent producers and their transactions. It does no I/O. One machine
//! holds all partitions of a shard.
//!
//! `replay` asserts two invariants: a partition's batches are contiguous, unless they were copied from another log; and the log start
//! offset is never above the log end offset. A third invariant is that a duplicate within a producer's window is acknowledged with its
//! original offset.

mod codec;
mod command;
mod compaction;
mod ending;
pub mod epochs;
mod forking;
pub mod layers;
mod lenient;
mod machine;
mod mirroring;
mod moving;
mod producer;
mod producer_counts;
mod producer_map;
mod record;
mod restoring;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transactions;
mod wire;

pub use codec::PartitionFormat;
pub use command::{
    Admits, Command, MoveLogStartError, Produce, ProduceError, Produced, ProducerSummary, Reply,
};
pub use compaction::{Compaction, KeyOffsetMap};
pub use ending::{EndTransactionError, TransactionEnd};
pub use epochs::EpochStart;
pub use forking::Fork;
pub use layers::Layer;
pub use machine::Partitions;
pub use mirroring::{MirrorError, MirrorProgress, MirrorStep};
pub use moving::{Move, MovePhase, MoveState, MoveStep};
pub use producer::{DEDUPLICATION_BATCHES_MAX, SequenceError};
pub use producer_counts::ProducerCounts;
pub use record::{PartitionRecord, StoredBatch};
pub use state::Partition;
pub use transactions::{AbortedTransaction, OpenTransaction, Transactions};
