//! The journal records of the transaction state machine, and their codec. A new version of a record gets a new tag.

use std::{collections::BTreeSet, sync::Arc};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::PartitionId;

use crate::{Participants, Producer, TransactionalId};

/// The lowest tag of a transaction record. Group records, which share the journal, have lower tags.
pub const RECORD_TAG_MIN: u8 = 0x40;
const PRODUCER_INITIALIZED_TAG: u8 = RECORD_TAG_MIN;
const PARTICIPANTS_ADDED_TAG: u8 = 0x41;
const END_DECIDED_TAG: u8 = 0x42;
const COMPLETED_TAG: u8 = 0x43;
const EXPIRED_TAG: u8 = 0x44;

/// A journal record: one change of a transactional id's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionRecord {
    /// A producer id and epoch were assigned to the transactional id.
    ProducerInitialized {
        /// The transactional id.
        id: TransactionalId,
        /// The new producer id and epoch.
        producer: Producer,
        /// The id and epoch that the producer had before, by which a retried request is recognized.
        previous_producer: Option<Producer>,
        /// The timeout of the producer's transactions, in milliseconds.
        timeout_ms: i32,
    },
    /// Partitions or groups were added to the open transaction, or started a new one.
    ParticipantsAdded {
        /// The transactional id.
        id: TransactionalId,
        /// The partitions and groups that were added.
        participants: Participants,
    },
    /// The coordinator decided to commit or abort the transaction. The markers are sent afterwards.
    EndDecided {
        /// The transactional id.
        id: TransactionalId,
        /// True to commit, false to abort.
        commit: bool,
        /// The producer id and epoch that are valid from now on.
        producer: Producer,
        /// The id and epoch that the producer had before, by which a retried request is recognized.
        previous_producer: Option<Producer>,
        /// The producer id and epoch that the markers carry.
        marker: Producer,
    },
    /// All participants have received the transaction's marker.
    Completed(TransactionalId),
    /// The transactional id expired, and its state was removed.
    Expired(TransactionalId),
}

pub(crate) fn put_id(out: &mut PayloadWriter, id: &TransactionalId) {
    out.bytes(id.as_str().as_bytes());
}

pub(crate) fn read_id(input: &mut PayloadReader) -> Result<TransactionalId, Corrupt> {
    Ok(TransactionalId::from(&*input.text()?))
}

pub(crate) fn put_producer(out: &mut PayloadWriter, producer: Producer) {
    out.i64(producer.id);
    out.i32(producer.epoch.into());
}

pub(crate) fn read_producer(input: &mut PayloadReader) -> Result<Producer, Corrupt> {
    let (id, epoch) = (input.i64()?, input.i32()?);
    Ok(Producer { id, epoch: epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch"))? })
}

pub(crate) fn put_optional_producer(out: &mut PayloadWriter, producer: Option<Producer>) {
    out.u8(producer.is_some().into());
    producer.into_iter().for_each(|producer| put_producer(out, producer));
}

pub(crate) fn read_flag(input: &mut PayloadReader) -> Result<bool, Corrupt> {
    match input.u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(Corrupt::Malformed("a flag of a transaction")),
    }
}

pub(crate) fn read_optional_producer(input: &mut PayloadReader) -> Result<Option<Producer>, Corrupt> {
    read_flag(input)?.then(|| read_producer(input)).transpose()
}

impl Participants {
    /// Encodes the participants in the format that [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.u32(self.partitions.len() as u32);
        self.partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
        out.u32(self.groups.len() as u32);
        self.groups.iter().for_each(|group| out.bytes(group.as_bytes()));
    }

    /// Decodes participants that `encode` wrote.
    ///
    /// # Errors
    /// If the input is truncated or malformed.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let count = input.count(PartitionId::BYTES)?;
        let partitions = (0..count).map(|_| Ok(PartitionId::from_bytes(input.array()?)));
        let partitions = partitions.collect::<Result<BTreeSet<_>, Corrupt>>()?;
        let count = input.count(4)?;
        let groups = (0..count).map(|_| Ok(Arc::from(input.text()?)));
        Ok(Self { partitions, groups: groups.collect::<Result<_, Corrupt>>()? })
    }
}

impl Record for TransactionRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::ProducerInitialized { id, producer, previous_producer, timeout_ms } => {
                out.u8(PRODUCER_INITIALIZED_TAG);
                put_id(out, id);
                put_producer(out, *producer);
                put_optional_producer(out, *previous_producer);
                out.i32(*timeout_ms);
            }
            Self::ParticipantsAdded { id, participants } => {
                out.u8(PARTICIPANTS_ADDED_TAG);
                put_id(out, id);
                participants.encode(out);
            }
            Self::EndDecided { id, commit, producer, previous_producer, marker } => {
                out.u8(END_DECIDED_TAG);
                put_id(out, id);
                out.u8((*commit).into());
                put_producer(out, *producer);
                put_optional_producer(out, *previous_producer);
                put_producer(out, *marker);
            }
            Self::Completed(id) => {
                out.u8(COMPLETED_TAG);
                put_id(out, id);
            }
            Self::Expired(id) => {
                out.u8(EXPIRED_TAG);
                put_id(out, id);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match input.u8()? {
            PRODUCER_INITIALIZED_TAG => Self::ProducerInitialized {
                id: read_id(input)?,
                producer: read_producer(input)?,
                previous_producer: read_optional_producer(input)?,
                timeout_ms: input.i32()?,
            },
            PARTICIPANTS_ADDED_TAG => {
                Self::ParticipantsAdded { id: read_id(input)?, participants: Participants::decode(input)? }
            }
            END_DECIDED_TAG => Self::EndDecided {
                id: read_id(input)?,
                commit: read_flag(input)?,
                producer: read_producer(input)?,
                previous_producer: read_optional_producer(input)?,
                marker: read_producer(input)?,
            },
            COMPLETED_TAG => Self::Completed(read_id(input)?),
            EXPIRED_TAG => Self::Expired(read_id(input)?),
            _ => return Err(Corrupt::Unknown("an unknown kind of transaction record")),
        })
    }
}
