//! The journal records of the partition state machine, and their codec. A new version of a record gets a new tag.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, Record, codec};
use klamm_model::{Offset, PartitionId, ProducerId, TopicId};
use klamm_records::{BatchHeader, EndTxnMarker, HEAD_BYTES, PatchedHead, RecordIter};

use crate::{Fork, MovePhase, Partition, codec::PartitionFormat};

const BATCH_TAG: u8 = 1;
const FOREIGN_BATCH_TAG: u8 = 7;
const TRANSACTIONAL_BATCH_TAG: u8 = 13;
const MIRRORED_BATCH_TAG: u8 = 16;
const MIRRORED_ABORTED_BATCH_TAG: u8 = 17;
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

codec! {
    in PartitionFormat;
    enum PartitionRecord {
        2 => Created { topic, partitions; forgotten_below = ProducerId::MAX } if *forgotten_below == ProducerId::MAX,
        3 => Dropped { topic },
        4 => Reserved { partition, end },
        5 => LogStartMoved { partition, to },
        6 => Created { topic, forgotten_below, partitions },
        8 => Forked(fork),
        9 => Arriving { partition, number, stored_id, start },
        10 => PhaseSet { partition, phase, number },
        11 => Served { partition, state },
        12 => Forgotten(partition),
        14 => Compacted { partition, until },
        15 => ProducersExpired { expiration_ms, partitions },
        18 => Skipped { partition, to },
        19 => Sealed(partition),
        // The constants at the top of this file are the tags of batches.
        _ => Batch(batch),
    };
}

/// A batch's tag also encodes its flags.
impl Codec<PartitionFormat> for StoredBatch {
    fn put(&self, out: &mut PayloadWriter) {
        out.u8(match self.transaction {
            Some(_) if self.is_mirrored => MIRRORED_ABORTED_BATCH_TAG,
            None if self.is_mirrored => MIRRORED_BATCH_TAG,
            Some(_) => TRANSACTIONAL_BATCH_TAG,
            None if self.foreign_producer => FOREIGN_BATCH_TAG,
            None => BATCH_TAG,
        });
        out.raw(&self.partition.to_bytes());
        out.i64(self.producer_expiration_ms);
        self.transaction.into_iter().for_each(|number| out.u64(number));
        out.u32(u32::try_from(self.bytes()).expect("a batch fits in a frame"));
        out.raw(self.head.as_bytes());
        out.shared(&self.rest);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let tag @ (BATCH_TAG
        | FOREIGN_BATCH_TAG
        | TRANSACTIONAL_BATCH_TAG
        | MIRRORED_BATCH_TAG
        | MIRRORED_ABORTED_BATCH_TAG) = input.u8()?
        else {
            return Err(Corrupt::Unknown("an unknown kind of partition record"));
        };
        let partition = PartitionId::from_bytes(input.array()?);
        let producer_expiration_ms = input.i64()?;
        let is_numbered = matches!(tag, TRANSACTIONAL_BATCH_TAG | MIRRORED_ABORTED_BATCH_TAG);
        let transaction = is_numbered.then(|| input.u64()).transpose()?;
        let bytes = input.u32()? as usize;
        let head = PatchedHead::from_stored(input.array()?).ok_or(Corrupt::Malformed("a batch's head"))?;
        if head.header().batch_bytes() != bytes {
            return Err(Corrupt::Malformed("a batch's length"));
        }
        let rest = input.take(bytes - HEAD_BYTES)?;
        let foreign_producer = tag == FOREIGN_BATCH_TAG;
        Ok(Self {
            partition,
            head,
            rest,
            producer_expiration_ms,
            foreign_producer,
            transaction,
            is_mirrored: matches!(tag, MIRRORED_BATCH_TAG | MIRRORED_ABORTED_BATCH_TAG),
        })
    }
}

impl Record for PartitionRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        PartitionFormat::put(out, self);
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        PartitionFormat::get(input)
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
