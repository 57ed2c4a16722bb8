//! The journal records of the partition state machine, and their codec. A new version of a record gets a new tag.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::{FormatLevel, Offset, PartitionId, ProducerId, TopicId, record_format_level_use};
use klamm_records::{BatchHeader, EndTxnMarker, HEAD_BYTES, PatchedHead, RecordIter};

use crate::{Fork, MovePhase, Partition, snapshot};

const BATCH_TAG: u8 = 1;
const CREATED_TAG: u8 = 2;
const DROPPED_TAG: u8 = 3;
const OFFSETS_RESERVED_TAG: u8 = 4;
const LOG_START_MOVED_TAG: u8 = 5;
const CREATED_WITH_PRODUCER_BOUND_TAG: u8 = 6;
const FOREIGN_BATCH_TAG: u8 = 7;
const FORKED_TAG: u8 = 8;
const MOVE_ARRIVING_TAG: u8 = 9;
const MOVE_PHASE_SET_TAG: u8 = 10;
const MOVE_SERVED_TAG: u8 = 11;
const MOVE_FORGOTTEN_TAG: u8 = 12;
const TRANSACTIONAL_BATCH_TAG: u8 = 13;
const COMPACTED_TAG: u8 = 14;
const PRODUCERS_EXPIRED_TAG: u8 = 15;
/// Since format level 2.
const MIRRORED_BATCH_TAG: u8 = 16;
/// Since format level 2.
const MIRRORED_ABORTED_BATCH_TAG: u8 = 17;
/// Since format level 2.
const MIRROR_SKIPPED_TAG: u8 = 18;
/// Since format level 2.
const MIRROR_SEALED_TAG: u8 = 19;
/// The size of the fields that precede a batch in its record: tag, partition id, producer expiration and length.
const BATCH_PREFIX_BYTES: usize = 1 + PartitionId::BYTES + 8 + 4;

/// A batch as it is stored and served: a header with the offset and leader epoch filled in, and the remaining bytes as the producer sent
/// them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBatch {
    /// The partition that the batch belongs to.
    pub partition: PartitionId,
    /// The batch header, with the base offset and leader epoch filled in.
    pub head: PatchedHead,
    /// The batch's bytes after the header.
    pub rest: Bytes,
    /// How long the state of an idle producer is retained, in milliseconds.
    pub producer_expiration_ms: i64,
    /// Whether the producer id was issued by another cluster. Older versions did not record this.
    pub foreign_producer: bool,
    /// The number of the transaction that the batch belongs to or ends. None for a batch that a move imported.
    pub transaction: Option<u64>,
    /// Whether a mirror copied the batch from another cluster. Such a batch may follow an offset gap, and has a `transaction` only if that
    /// was aborted.
    pub is_mirrored: bool,
}

impl StoredBatch {
    /// Returns the parsed batch header.
    pub fn header(&self) -> BatchHeader {
        self.head.header()
    }

    /// Returns the commit or abort marker, if this is a control batch that has one.
    pub fn marker(&self) -> Option<EndTxnMarker> {
        let is_control = self.header().attributes.is_control();
        let record = is_control.then(|| RecordIter::new(&self.rest, 1).next()).flatten()?;
        EndTxnMarker::read(&record.ok()?)
    }

    /// Returns the size of the complete batch, in bytes.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES + self.rest.len()
    }
}

/// A journal record: one change of the partition state machine's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionRecord {
    /// A batch was appended.
    Batch(StoredBatch),
    /// Partitions of a topic were created.
    Created {
        /// The topic.
        topic: TopicId,
        /// For each new partition: its index, its first offset, and the end of its reserved offsets.
        partitions: Vec<(i32, Offset, Offset)>,
        /// The new partitions' [`crate::Partition::forgotten_below`]; `i64::MAX` in older records, which lack this field.
        forgotten_below: ProducerId,
    },
    /// A topic's partitions were deleted.
    Dropped {
        /// The topic.
        topic: TopicId,
    },
    /// A partition's log start offset advanced, which deleted the records before it.
    LogStartMoved {
        /// The partition.
        partition: PartitionId,
        /// The new log start offset.
        to: Offset,
    },
    /// A partition was created as a fork, which inherits the batches of a source partition.
    Forked(Fork),
    /// A partition was created as the destination of a move, to import batches from another shard.
    Arriving {
        /// The partition.
        partition: PartitionId,
        /// The move's number.
        number: u64,
        /// The partition id under which segments store the imported batches.
        stored_id: PartitionId,
        /// The first offset to import.
        start: Offset,
    },
    /// A moving partition changed its phase, so it stopped or resumed accepting records.
    PhaseSet {
        /// The partition.
        partition: PartitionId,
        /// The new phase.
        phase: MovePhase,
        /// The number of the move or outbox effect that requested the change.
        number: u64,
    },
    /// A move to this shard completed, and the shard now serves the partition.
    Served {
        /// The partition.
        partition: PartitionId,
        /// The partition's complete state, which replaces the state that the import built.
        state: Arc<Partition>,
    },
    /// A partition was removed from this shard, because another shard serves it.
    Forgotten(PartitionId),
    /// The batches before an offset were compacted, so no records of aborted transactions remain there.
    Compacted {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the compacted offsets.
        until: Offset,
    },
    /// The state of idle producers was dropped in these partitions.
    ProducersExpired {
        /// The partitions.
        partitions: Vec<PartitionId>,
        /// The idle time after which a producer expires, in milliseconds.
        expiration_ms: i64,
    },
    /// A mirrored partition discarded its log, and restarted it at a later offset.
    Skipped {
        /// The partition.
        partition: PartitionId,
        /// The new log start offset, which is also the new log end offset.
        to: Offset,
    },
    /// A mirrored partition was promoted, and accepts no more mirrored batches.
    Sealed(PartitionId),
    /// A partition's offset reservation was extended.
    Reserved {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the reserved offsets.
        end: Offset,
    },
}

impl Record for PartitionRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::Batch(batch) => {
                if batch.is_mirrored {
                    record_format_level_use(FormatLevel::MIRRORS);
                }
                out.u8(match batch.transaction {
                    Some(_) if batch.is_mirrored => MIRRORED_ABORTED_BATCH_TAG,
                    None if batch.is_mirrored => MIRRORED_BATCH_TAG,
                    Some(_) => TRANSACTIONAL_BATCH_TAG,
                    None if batch.foreign_producer => FOREIGN_BATCH_TAG,
                    None => BATCH_TAG,
                });
                out.raw(&batch.partition.to_bytes());
                out.i64(batch.producer_expiration_ms);
                batch.transaction.into_iter().for_each(|number| out.u64(number));
                out.u32(u32::try_from(batch.bytes()).expect("a batch fits in a frame"));
                out.raw(batch.head.as_bytes());
                out.shared(&batch.rest);
            }
            Self::Created { topic, partitions, forgotten_below } => {
                out.u8(if *forgotten_below == ProducerId::MAX {
                    CREATED_TAG
                } else {
                    CREATED_WITH_PRODUCER_BOUND_TAG
                });
                out.raw(&topic.0);
                if *forgotten_below != ProducerId::MAX {
                    out.i64(*forgotten_below);
                }
                out.u32(u32::try_from(partitions.len()).expect("partitions are counted in 32 bits"));
                for (index, start, end) in partitions {
                    out.i32(*index);
                    out.i64(*start);
                    out.i64(*end);
                }
            }
            Self::Dropped { topic } => {
                out.u8(DROPPED_TAG);
                out.raw(&topic.0);
            }
            Self::Forked(fork) => {
                out.u8(FORKED_TAG);
                fork.encode(out);
            }
            Self::Arriving { partition, number, stored_id, start } => {
                out.u8(MOVE_ARRIVING_TAG);
                out.raw(&partition.to_bytes());
                out.u64(*number);
                out.raw(&stored_id.to_bytes());
                out.i64(*start);
            }
            Self::PhaseSet { partition, phase, number } => {
                out.u8(MOVE_PHASE_SET_TAG);
                out.raw(&partition.to_bytes());
                out.u8(snapshot::phase_tag(*phase));
                out.u64(*number);
            }
            Self::Served { partition, state } => {
                out.u8(MOVE_SERVED_TAG);
                out.raw(&partition.to_bytes());
                out.bytes(&snapshot::encode(state));
            }
            Self::Forgotten(partition) => {
                out.u8(MOVE_FORGOTTEN_TAG);
                out.raw(&partition.to_bytes());
            }
            Self::LogStartMoved { partition, to } => {
                out.u8(LOG_START_MOVED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*to);
            }
            Self::Compacted { partition, until } => {
                out.u8(COMPACTED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*until);
            }
            Self::ProducersExpired { partitions, expiration_ms } => {
                out.u8(PRODUCERS_EXPIRED_TAG);
                out.i64(*expiration_ms);
                out.u32(u32::try_from(partitions.len()).expect("partitions are counted in 32 bits"));
                partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
            }
            Self::Skipped { partition, to } => {
                record_format_level_use(FormatLevel::MIRRORS);
                out.u8(MIRROR_SKIPPED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*to);
            }
            Self::Sealed(partition) => {
                record_format_level_use(FormatLevel::MIRRORS);
                out.u8(MIRROR_SEALED_TAG);
                out.raw(&partition.to_bytes());
            }
            Self::Reserved { partition, end } => {
                out.u8(OFFSETS_RESERVED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*end);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            tag @ (BATCH_TAG
            | FOREIGN_BATCH_TAG
            | TRANSACTIONAL_BATCH_TAG
            | MIRRORED_BATCH_TAG
            | MIRRORED_ABORTED_BATCH_TAG) => {
                let partition = PartitionId::from_bytes(input.array()?);
                let producer_expiration_ms = input.i64()?;
                let is_numbered = matches!(tag, TRANSACTIONAL_BATCH_TAG | MIRRORED_ABORTED_BATCH_TAG);
                let transaction = is_numbered.then(|| input.u64()).transpose()?;
                let bytes = input.u32()? as usize;
                let head =
                    PatchedHead::from_stored(input.array()?).ok_or(Corrupt::Malformed("a batch's head"))?;
                if head.header().batch_bytes() != bytes {
                    return Err(Corrupt::Malformed("a batch's length"));
                }
                let rest = input.take(bytes - HEAD_BYTES)?;
                let foreign_producer = tag == FOREIGN_BATCH_TAG;
                Ok(Self::Batch(StoredBatch {
                    partition,
                    head,
                    rest,
                    producer_expiration_ms,
                    foreign_producer,
                    transaction,
                    is_mirrored: matches!(tag, MIRRORED_BATCH_TAG | MIRRORED_ABORTED_BATCH_TAG),
                }))
            }
            tag @ (CREATED_TAG | CREATED_WITH_PRODUCER_BOUND_TAG) => {
                let topic = TopicId(input.array()?);
                let forgotten_below = if tag == CREATED_TAG { ProducerId::MAX } else { input.i64()? };
                let count = input.count(20)?;
                let partitions = (0..count).map(|_| Ok((input.i32()?, input.i64()?, input.i64()?)));
                let partitions = partitions.collect::<Result<_, Corrupt>>()?;
                Ok(Self::Created { topic, partitions, forgotten_below })
            }
            DROPPED_TAG => Ok(Self::Dropped { topic: TopicId(input.array()?) }),
            OFFSETS_RESERVED_TAG => {
                Ok(Self::Reserved { partition: PartitionId::from_bytes(input.array()?), end: input.i64()? })
            }
            LOG_START_MOVED_TAG => Ok(Self::LogStartMoved {
                partition: PartitionId::from_bytes(input.array()?),
                to: input.i64()?,
            }),
            COMPACTED_TAG => Ok(Self::Compacted {
                partition: PartitionId::from_bytes(input.array()?),
                until: input.i64()?,
            }),
            PRODUCERS_EXPIRED_TAG => {
                let expiration_ms = input.i64()?;
                let count = input.count(PartitionId::BYTES)?;
                let partitions = (0..count).map(|_| Ok(PartitionId::from_bytes(input.array()?)));
                let partitions = partitions.collect::<Result<_, Corrupt>>()?;
                Ok(Self::ProducersExpired { partitions, expiration_ms })
            }
            MIRROR_SKIPPED_TAG => {
                Ok(Self::Skipped { partition: PartitionId::from_bytes(input.array()?), to: input.i64()? })
            }
            MIRROR_SEALED_TAG => Ok(Self::Sealed(PartitionId::from_bytes(input.array()?))),
            FORKED_TAG => Fork::decode(input).map(Self::Forked),
            MOVE_ARRIVING_TAG => Ok(Self::Arriving {
                partition: PartitionId::from_bytes(input.array()?),
                number: input.u64()?,
                stored_id: PartitionId::from_bytes(input.array()?),
                start: input.i64()?,
            }),
            MOVE_PHASE_SET_TAG => Ok(Self::PhaseSet {
                partition: PartitionId::from_bytes(input.array()?),
                phase: snapshot::phase_from_tag(input.u8()?)?,
                number: input.u64()?,
            }),
            MOVE_SERVED_TAG => Ok(Self::Served {
                partition: PartitionId::from_bytes(input.array()?),
                state: Arc::new(snapshot::decode(input.bytes()?)?),
            }),
            MOVE_FORGOTTEN_TAG => Ok(Self::Forgotten(PartitionId::from_bytes(input.array()?))),
            _ => Err(Corrupt::Unknown("an unknown kind of partition record")),
        }
    }

    fn served(&self) -> Option<Range<usize>> {
        match self {
            Self::Batch(batch) => {
                let start = BATCH_PREFIX_BYTES + if batch.transaction.is_some() { 8 } else { 0 };
                Some(start..start + batch.bytes())
            }
            _ => None,
        }
    }
}
