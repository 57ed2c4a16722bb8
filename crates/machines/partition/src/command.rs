//! The commands of the partition state machine, and its replies.

use klamm_model::{Offset, PartitionId, ProducerEpoch, ProducerId, TopicId};
use klamm_records::ValidBatch;

use crate::{
    EndTransactionError, Fork, MirrorError, MirrorProgress, MirrorStep, Move, MoveState, SequenceError,
    TransactionEnd,
};

/// The batches that a partition accepts. The retry of a stored batch always succeeds, so that its producer does not take it for lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admits {
    /// Any batch.
    All,
    /// The first batch of a producer only if the partition has fewer producers than this.
    ProducersUpTo(usize),
    /// No new batch.
    OnlyRetries,
}

/// A command to append one batch to a partition.
#[derive(Debug)]
pub struct Produce {
    /// The partition to append to.
    pub partition: PartitionId,
    /// The batch, whose CRC and header have been verified.
    pub batch: ValidBatch,
    /// Whether the records get the broker's time as their timestamp (`message.timestamp.type=LogAppendTime`).
    pub append_time: bool,
    /// How long the state of an idle producer is retained, in milliseconds (`producer.id.expiration.ms`).
    pub producer_expiration_ms: i64,
    /// Whether this cluster never issued the producer id, as when the client obtained it before the cluster's data was wiped.
    pub foreign_producer: bool,
    /// The batches that the broker's limits leave room for.
    pub admits: Admits,
    /// The number of the transaction that the batch belongs to, as reported by the transaction coordinator.
    pub transaction: Option<u64>,
}

/// A command for the partition state machine.
#[derive(Debug)]
pub enum Command {
    /// Append a batch.
    Produce(Produce),
    /// Create partitions of a topic. Existing partitions are left unchanged, so the command is idempotent.
    Create {
        /// The topic.
        topic: TopicId,
        /// For each new partition: its index, its first offset, and the end of its reserved offsets (`i64::MAX` for no limit).
        partitions: Vec<(i32, Offset, Offset)>,
        /// Producers with ids below this one may have written to an earlier topic with the same name, so their first sequence need not be
        /// 0.
        forgotten_below: ProducerId,
    },
    /// Delete a topic's partitions and their data.
    Drop {
        /// The topic.
        topic: TopicId,
    },
    /// Advance the log start offset, which deletes the records before it (DeleteRecords, retention).
    MoveLogStart {
        /// The partition.
        partition: PartitionId,
        /// The new log start offset; None for the end of the log.
        to: Option<Offset>,
    },
    /// Extend the partition's offset reservation, so that offsets below `end` may be assigned to records.
    Reserve {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the reserved offsets.
        end: Offset,
    },
    /// Create a partition as a fork, which inherits the batches of a source partition.
    Fork(Fork),
    /// Perform one step of moving a partition between shards.
    Move(Move),
    /// Perform one step of mirroring a partition from another cluster.
    Mirror {
        /// The partition.
        partition: PartitionId,
        /// The step to perform.
        step: MirrorStep,
    },
    /// Commit or abort a transaction in a partition.
    End {
        /// The partition.
        partition: PartitionId,
        /// The transaction, and whether it commits or aborts.
        ending: TransactionEnd,
    },
    /// Record that the batches before an offset have been compacted.
    Compacted {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the compacted offsets.
        until: Offset,
    },
    /// Drop the state of idle producers, in all partitions.
    ExpireProducers {
        /// The idle time after which a producer expires, in milliseconds (`producer.id.expiration.ms`).
        expiration_ms: i64,
    },
    /// List the producers for which a partition has state. This command is read-only.
    DescribeProducers {
        /// The partition.
        partition: PartitionId,
    },
}

/// A producer's state in one partition, as DescribeProducers reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerSummary {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of the producer's last record, or -1.
    pub last_sequence: i32,
    /// The time of the producer's last write, in milliseconds.
    pub last_time_ms: i64,
    /// The epoch of the coordinator that ended the producer's last transaction, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of the producer's open transaction, or -1.
    pub transaction_start: Offset,
    /// The number that its coordinator gave that transaction.
    pub transaction_number: Option<u64>,
}

/// The result of a successful append. For a duplicate batch, it describes the original append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produced {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset after the batch's last record.
    pub next_offset: Offset,
    /// The partition's log start offset.
    pub log_start_offset: Offset,
    /// The log append time that the records were given, or -1.
    pub append_time_ms: i64,
    /// The end of the reserved offsets. The caller should extend the reservation before the log gets close to it.
    pub reserved_end: Offset,
    /// Whether the partition had no state for the batch's producer.
    pub is_new_producer: bool,
}

/// The reason that a batch was not appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProduceError {
    /// The shard has no such partition.
    UnknownPartition,
    /// The partition is being moved to another shard.
    Moving,
    /// The batch's sequence number or producer epoch is invalid.
    Sequence(SequenceError),
    /// The batch belongs to a transaction that has already ended.
    TransactionOver,
    /// The batch is not transactional, but its producer has an open transaction.
    InTransaction,
    /// The reserved offsets are used up. The caller must reserve more and retry.
    Unreserved,
    /// The broker's memory or a team's cap has no room for the state of another producer.
    TooManyProducers,
    /// The batch would exceed a cap on stored bytes.
    OverCap,
    /// The disk is full.
    Full,
    /// The batch is too large for a journal entry.
    TooLarge,
}

/// The reason that the log start offset was not advanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveLogStartError {
    /// The shard has no such partition.
    UnknownPartition,
    /// The partition is being moved to another shard.
    Moving,
    /// The requested offset is beyond the end of the log.
    OutOfRange,
}

/// The partition state machine's reply to a command.
#[derive(Debug)]
pub enum Reply {
    /// The reply to [`Command::Produce`].
    Produced(Result<Produced, ProduceError>),
    /// The reply to [`Command::MoveLogStart`]: the resulting log start offset.
    Moved(Result<Offset, MoveLogStartError>),
    /// The reply to [`Command::Move`]: the partition's state after the step. None if the partition is no longer in this shard, or if the
    /// step is out of order: it is stale, or other steps must come first.
    MoveState(Option<MoveState>),
    /// The reply to a [`Command::Move`] step that imported a batch.
    Imported,
    /// The reply to [`Command::Mirror`]: the partition's state after the step.
    MirrorProgress(Result<MirrorProgress, MirrorError>),
    /// The reply to [`Command::End`].
    Ended(Result<(), EndTransactionError>),
    /// The reply to [`Command::DescribeProducers`], ordered by producer id; None if the shard has no such partition.
    Producers(Option<Vec<ProducerSummary>>),
    /// The successful reply to all other commands.
    Done,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for a journal entry.
    TooLarge,
}
