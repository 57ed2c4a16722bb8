//! The persisted records, version by tag.

use std::{collections::BTreeSet, sync::Arc};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::PartitionId;

use crate::{Participants, Producer, TransactionalId};

/// The lowest tag; those of groups, which share the journal, are lower.
pub const TAGS_FROM: u8 = 0x40;
const BEGUN: u8 = TAGS_FROM;
const JOINED: u8 = 0x41;
const ENDING: u8 = 0x42;
const COMPLETED: u8 = 0x43;
const FORGOTTEN: u8 = 0x44;

/// A change of a transactional id's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionRecord {
    /// A producer has the id.
    Begun {
        /// The id.
        id: TransactionalId,
        /// The producer.
        producer: Producer,
        /// Who it was.
        before: Option<Producer>,
        /// How long its transactions may take, in milliseconds.
        timeout_ms: i32,
    },
    /// More take part in the transaction, or in a new one.
    Joined {
        /// The id.
        id: TransactionalId,
        /// Those that are new.
        participants: Participants,
    },
    /// The transaction ends.
    Ending {
        /// The id.
        id: TransactionalId,
        /// Whether it takes effect.
        commit: bool,
        /// Who may go on.
        producer: Producer,
        /// Who that was.
        before: Option<Producer>,
        /// As whom it ends.
        marker: Producer,
    },
    /// All know of the end.
    Completed(TransactionalId),
    /// Nothing is known of the id any more.
    Forgotten(TransactionalId),
}

pub(crate) fn put_id(out: &mut PayloadWriter, id: &TransactionalId) {
    out.bytes(id.as_str().as_bytes());
}

pub(crate) fn id(input: &mut PayloadReader) -> Result<TransactionalId, Corrupt> {
    Ok(TransactionalId::from(&*input.text()?))
}

pub(crate) fn put_producer(out: &mut PayloadWriter, producer: Producer) {
    out.i64(producer.id);
    out.i32(producer.epoch.into());
}

pub(crate) fn producer(input: &mut PayloadReader) -> Result<Producer, Corrupt> {
    let (id, epoch) = (input.i64()?, input.i32()?);
    Ok(Producer { id, epoch: epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch"))? })
}

pub(crate) fn put_before(out: &mut PayloadWriter, before: Option<Producer>) {
    out.u8(before.is_some().into());
    before.into_iter().for_each(|before| put_producer(out, before));
}

pub(crate) fn flag(input: &mut PayloadReader) -> Result<bool, Corrupt> {
    match input.u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(Corrupt::Malformed("a flag of a transaction")),
    }
}

pub(crate) fn before(input: &mut PayloadReader) -> Result<Option<Producer>, Corrupt> {
    flag(input)?.then(|| producer(input)).transpose()
}

impl Participants {
    /// Writes what [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.u32(self.partitions.len() as u32);
        self.partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
        out.u32(self.groups.len() as u32);
        self.groups.iter().for_each(|group| out.bytes(group.as_bytes()));
    }

    /// Reads participants.
    ///
    /// # Errors
    /// If these are other bytes.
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
            Self::Begun { id, producer, before, timeout_ms } => {
                out.u8(BEGUN);
                put_id(out, id);
                put_producer(out, *producer);
                put_before(out, *before);
                out.i32(*timeout_ms);
            }
            Self::Joined { id, participants } => {
                out.u8(JOINED);
                put_id(out, id);
                participants.encode(out);
            }
            Self::Ending { id, commit, producer, before, marker } => {
                out.u8(ENDING);
                put_id(out, id);
                out.u8((*commit).into());
                put_producer(out, *producer);
                put_before(out, *before);
                put_producer(out, *marker);
            }
            Self::Completed(id) => {
                out.u8(COMPLETED);
                put_id(out, id);
            }
            Self::Forgotten(id) => {
                out.u8(FORGOTTEN);
                put_id(out, id);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match input.u8()? {
            BEGUN => Self::Begun {
                id: id(input)?,
                producer: producer(input)?,
                before: before(input)?,
                timeout_ms: input.i32()?,
            },
            JOINED => Self::Joined { id: id(input)?, participants: Participants::decode(input)? },
            ENDING => Self::Ending {
                id: id(input)?,
                commit: flag(input)?,
                producer: producer(input)?,
                before: before(input)?,
                marker: producer(input)?,
            },
            COMPLETED => Self::Completed(id(input)?),
            FORGOTTEN => Self::Forgotten(id(input)?),
            _ => return Err(Corrupt::Unknown("an unknown kind of transaction record")),
        })
    }
}
