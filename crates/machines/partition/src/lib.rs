//! The partition machine: batches, offsets, leader epochs, idempotent producers and their transactions. It has no I/O. One
//! machine holds all partitions of a shard.
//!
//! `replay` asserts these invariants: the batches of a partition are contiguous, unless they are copies; log start <= next offset.
//! Another invariant: a duplicate within a producer's window gets its first offset again.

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
mod record;
mod restoring;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transactions;
mod wire;

pub use command::{Command, MoveError, Produce, ProduceError, Produced, ProducerSummary, Reply};
pub use compaction::{Compaction, LastOffsets};
pub use ending::{EndError, Ending};
pub use epochs::EpochStart;
pub use forking::Fork;
pub use layers::Layer;
pub use machine::Partitions;
pub use mirroring::{MirrorError, MirrorStep, Mirrored};
pub use moving::{Move, Phase, Standing, Step};
pub use producer::{BATCHES_KEPT, SequenceError};
pub use record::{PartitionRecord, StoredBatch};
pub use state::Partition;
pub use transactions::{AbortedTransaction, OpenTransaction, Transactions};
