//! The persisted records of the partition machine, version by tag. One enum, one file.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::{FormatLevel, Offset, PartitionId, ProducerId, TopicId, use_format_level};
use klamm_records::{BatchHeader, EndTxnMarker, HEAD_BYTES, PatchedHead, RecordIter};

use crate::{Fork, Partition, Phase, snapshot};

const BATCH: u8 = 1;
const CREATED: u8 = 2;
const DROPPED: u8 = 3;
const RESERVED: u8 = 4;
const LOG_START_MOVED: u8 = 5;
const CREATED_FOR: u8 = 6;
const FOREIGN_BATCH: u8 = 7;
const FORKED: u8 = 8;
const ARRIVING: u8 = 9;
const PHASE_SET: u8 = 10;
const SERVED: u8 = 11;
const FORGOTTEN: u8 = 12;
const TRANSACTIONAL_BATCH: u8 = 13;
const COMPACTED: u8 = 14;
const PRODUCERS_EXPIRED: u8 = 15;
/// Since format level 2.
const MIRRORED_BATCH: u8 = 16;
/// Since format level 2.
const MIRRORED_ABORTED_BATCH: u8 = 17;
/// Since format level 2.
const SKIPPED: u8 = 18;
/// Since format level 2.
const SEALED: u8 = 19;
/// Tag, partition, producer expiry, length: what stands before a batch's own bytes.
const BATCH_PREFIX_BYTES: usize = 1 + PartitionId::BYTES + 8 + 4;

/// A batch as it is stored and served: its head with offset and epoch filled in, and the rest as the producer sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBatch {
    /// The partition.
    pub partition: PartitionId,
    /// The patched head.
    pub head: PatchedHead,
    /// Everything after the head.
    pub rest: Bytes,
    /// How long a silent producer is remembered, in milliseconds.
    pub producer_expiration_ms: i64,
    /// Whether the producer's id is none of this cluster's. Older versions did not record it.
    pub foreign_producer: bool,
    /// The number of the transaction that the batch is part of, or that it ends. Not known of a copy that moves between shards.
    pub transaction: Option<u64>,
    /// Whether a mirror copied it from another cluster. Then it may leave a gap, and is in a transaction only if that was aborted.
    pub is_mirrored: bool,
}

impl StoredBatch {
    /// The head's fields.
    pub fn header(&self) -> BatchHeader {
        self.head.header()
    }

    /// How it ends a transaction, if it does.
    pub fn marker(&self) -> Option<EndTxnMarker> {
        let is_control = self.header().attributes.is_control();
        let record = is_control.then(|| RecordIter::new(&self.rest, 1).next()).flatten()?;
        EndTxnMarker::read(&record.ok()?)
    }

    /// The bytes of head and rest.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES + self.rest.len()
    }
}

/// A change of the partitions' state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionRecord {
    /// A batch was appended.
    Batch(StoredBatch),
    /// Partitions began.
    Created {
        /// The topic.
        topic: TopicId,
        /// Index, first offset, end of reserved offsets.
        partitions: Vec<(i32, Offset, Offset)>,
        /// See [`crate::Partition::forgotten_below`]; `i64::MAX` where it was not recorded.
        forgotten_below: ProducerId,
    },
    /// A topic's partitions are gone.
    Dropped {
        /// The topic.
        topic: TopicId,
    },
    /// Records before an offset are gone.
    LogStartMoved {
        /// The partition.
        partition: PartitionId,
        /// The first offset that is there.
        to: Offset,
    },
    /// A partition began with batches of another one.
    Forked(Fork),
    /// A partition began that takes batches of another shard.
    Arriving {
        /// The partition.
        partition: PartitionId,
        /// The move's number.
        number: u64,
        /// The id under which segments have its batches.
        stored: PartitionId,
        /// Its first offset.
        start: Offset,
    },
    /// A partition takes records again, or no more.
    PhaseSet {
        /// The partition.
        partition: PartitionId,
        /// Its phase.
        phase: Phase,
        /// The number of what asked for it.
        number: u64,
    },
    /// A partition that arrived is served from here, with this state.
    Served {
        /// The partition.
        partition: PartitionId,
        /// Its whole state.
        state: Arc<Partition>,
    },
    /// A partition is gone: another shard serves it.
    Forgotten(PartitionId),
    /// Batches before an offset were compacted: of aborted transactions nothing is left there.
    Compacted {
        /// The partition.
        partition: PartitionId,
        /// The offset.
        until: Offset,
    },
    /// Silent producers of these partitions were forgotten.
    ProducersExpired {
        /// The partitions.
        partitions: Vec<PartitionId>,
        /// How long they were silent, in milliseconds.
        expiration_ms: i64,
    },
    /// A mirrored partition is empty, and begins at a later offset.
    Skipped {
        /// The partition.
        partition: PartitionId,
        /// The offset.
        to: Offset,
    },
    /// A mirrored partition takes no more copies.
    Sealed(PartitionId),
    /// Offsets were reserved.
    Reserved {
        /// The partition.
        partition: PartitionId,
        /// The reservation's end.
        end: Offset,
    },
}

impl Record for PartitionRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::Batch(batch) => {
                if batch.is_mirrored {
                    use_format_level(FormatLevel::MIRRORS);
                }
                out.u8(match batch.transaction {
                    Some(_) if batch.is_mirrored => MIRRORED_ABORTED_BATCH,
                    None if batch.is_mirrored => MIRRORED_BATCH,
                    Some(_) => TRANSACTIONAL_BATCH,
                    None if batch.foreign_producer => FOREIGN_BATCH,
                    None => BATCH,
                });
                out.raw(&batch.partition.to_bytes());
                out.i64(batch.producer_expiration_ms);
                batch.transaction.into_iter().for_each(|number| out.u64(number));
                out.u32(u32::try_from(batch.bytes()).expect("a batch fits in a frame"));
                out.raw(batch.head.as_bytes());
                out.shared(&batch.rest);
            }
            Self::Created { topic, partitions, forgotten_below } => {
                out.u8(if *forgotten_below == ProducerId::MAX { CREATED } else { CREATED_FOR });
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
                out.u8(DROPPED);
                out.raw(&topic.0);
            }
            Self::Forked(fork) => {
                out.u8(FORKED);
                fork.encode(out);
            }
            Self::Arriving { partition, number, stored, start } => {
                out.u8(ARRIVING);
                out.raw(&partition.to_bytes());
                out.u64(*number);
                out.raw(&stored.to_bytes());
                out.i64(*start);
            }
            Self::PhaseSet { partition, phase, number } => {
                out.u8(PHASE_SET);
                out.raw(&partition.to_bytes());
                out.u8(snapshot::phase_tag(*phase));
                out.u64(*number);
            }
            Self::Served { partition, state } => {
                out.u8(SERVED);
                out.raw(&partition.to_bytes());
                out.bytes(&snapshot::encode(state));
            }
            Self::Forgotten(partition) => {
                out.u8(FORGOTTEN);
                out.raw(&partition.to_bytes());
            }
            Self::LogStartMoved { partition, to } => {
                out.u8(LOG_START_MOVED);
                out.raw(&partition.to_bytes());
                out.i64(*to);
            }
            Self::Compacted { partition, until } => {
                out.u8(COMPACTED);
                out.raw(&partition.to_bytes());
                out.i64(*until);
            }
            Self::ProducersExpired { partitions, expiration_ms } => {
                out.u8(PRODUCERS_EXPIRED);
                out.i64(*expiration_ms);
                out.u32(u32::try_from(partitions.len()).expect("partitions are counted in 32 bits"));
                partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
            }
            Self::Skipped { partition, to } => {
                use_format_level(FormatLevel::MIRRORS);
                out.u8(SKIPPED);
                out.raw(&partition.to_bytes());
                out.i64(*to);
            }
            Self::Sealed(partition) => {
                use_format_level(FormatLevel::MIRRORS);
                out.u8(SEALED);
                out.raw(&partition.to_bytes());
            }
            Self::Reserved { partition, end } => {
                out.u8(RESERVED);
                out.raw(&partition.to_bytes());
                out.i64(*end);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            tag @ (BATCH | FOREIGN_BATCH | TRANSACTIONAL_BATCH | MIRRORED_BATCH | MIRRORED_ABORTED_BATCH) => {
                let partition = PartitionId::from_bytes(input.array()?);
                let producer_expiration_ms = input.i64()?;
                let is_numbered = matches!(tag, TRANSACTIONAL_BATCH | MIRRORED_ABORTED_BATCH);
                let transaction = is_numbered.then(|| input.u64()).transpose()?;
                let bytes = input.u32()? as usize;
                let head =
                    PatchedHead::from_stored(input.array()?).ok_or(Corrupt::Malformed("a batch's head"))?;
                if head.header().batch_bytes() != bytes {
                    return Err(Corrupt::Malformed("a batch's length"));
                }
                let rest = input.take(bytes - HEAD_BYTES)?;
                let foreign_producer = tag == FOREIGN_BATCH;
                Ok(Self::Batch(StoredBatch {
                    partition,
                    head,
                    rest,
                    producer_expiration_ms,
                    foreign_producer,
                    transaction,
                    is_mirrored: matches!(tag, MIRRORED_BATCH | MIRRORED_ABORTED_BATCH),
                }))
            }
            tag @ (CREATED | CREATED_FOR) => {
                let topic = TopicId(input.array()?);
                let forgotten_below = if tag == CREATED { ProducerId::MAX } else { input.i64()? };
                let count = input.count(20)?;
                let partitions = (0..count).map(|_| Ok((input.i32()?, input.i64()?, input.i64()?)));
                let partitions = partitions.collect::<Result<_, Corrupt>>()?;
                Ok(Self::Created { topic, partitions, forgotten_below })
            }
            DROPPED => Ok(Self::Dropped { topic: TopicId(input.array()?) }),
            RESERVED => {
                Ok(Self::Reserved { partition: PartitionId::from_bytes(input.array()?), end: input.i64()? })
            }
            LOG_START_MOVED => Ok(Self::LogStartMoved {
                partition: PartitionId::from_bytes(input.array()?),
                to: input.i64()?,
            }),
            COMPACTED => Ok(Self::Compacted {
                partition: PartitionId::from_bytes(input.array()?),
                until: input.i64()?,
            }),
            PRODUCERS_EXPIRED => {
                let expiration_ms = input.i64()?;
                let count = input.count(PartitionId::BYTES)?;
                let partitions = (0..count).map(|_| Ok(PartitionId::from_bytes(input.array()?)));
                let partitions = partitions.collect::<Result<_, Corrupt>>()?;
                Ok(Self::ProducersExpired { partitions, expiration_ms })
            }
            SKIPPED => {
                Ok(Self::Skipped { partition: PartitionId::from_bytes(input.array()?), to: input.i64()? })
            }
            SEALED => Ok(Self::Sealed(PartitionId::from_bytes(input.array()?))),
            FORKED => Fork::decode(input).map(Self::Forked),
            ARRIVING => Ok(Self::Arriving {
                partition: PartitionId::from_bytes(input.array()?),
                number: input.u64()?,
                stored: PartitionId::from_bytes(input.array()?),
                start: input.i64()?,
            }),
            PHASE_SET => Ok(Self::PhaseSet {
                partition: PartitionId::from_bytes(input.array()?),
                phase: snapshot::phase_of(input.u8()?)?,
                number: input.u64()?,
            }),
            SERVED => Ok(Self::Served {
                partition: PartitionId::from_bytes(input.array()?),
                state: Arc::new(snapshot::decode(input.bytes()?)?),
            }),
            FORGOTTEN => Ok(Self::Forgotten(PartitionId::from_bytes(input.array()?))),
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
