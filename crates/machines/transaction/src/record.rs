//! The journal records of the transaction state machine, and their codec. A new version of a record gets a new tag.

use klamm_machine::{Corrupt, Format, PayloadReader, PayloadWriter, Record, codec};

use crate::{Participants, Producer, TransactionalId};

/// The lowest tag of a transaction record. Group records, which share the journal, have lower tags.
pub const RECORD_TAG_MIN: u8 = 0x40;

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

/// The format of the transactions' records and snapshots.
pub enum TransactionFormat {}

impl Format for TransactionFormat {
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        match byte {
            0 | 1 => Ok(byte == 1),
            _ => Err(Corrupt::Malformed("a flag of a transaction")),
        }
    }
}

codec! {
    in TransactionFormat;
    enum TransactionRecord {
        0x40 => ProducerInitialized { id, producer, previous_producer, timeout_ms },
        0x41 => ParticipantsAdded { id, participants },
        0x42 => EndDecided { id, commit, producer, previous_producer, marker },
        0x43 => Completed(id),
        0x44 => Expired(id),
    } else Corrupt::Unknown("an unknown kind of transaction record");
    struct TransactionalId { 0 }
    struct Participants { partitions, groups }
    struct Producer { id, epoch }
    convert i16 => i32 {
        put: |epoch| i32::from(*epoch),
        get: |epoch| epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch")),
    }
}

impl Record for TransactionRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        TransactionFormat::put(out, self);
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        TransactionFormat::get(input)
    }
}
