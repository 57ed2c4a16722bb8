//! The commands of the transaction state machine, and its replies.

use klamm_model::ProducerId;

use crate::{Participants, Producer, TransactionalId};

/// A command for the transaction state machine: a request about one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The transactional id.
    pub id: TransactionalId,
    /// The operation to perform on it.
    pub request: Request,
}

/// An operation on a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Initialize a producer, or raise its epoch after an error (InitProducerId). An open transaction is aborted first.
    InitProducer {
        /// The timeout of the producer's transactions, in milliseconds.
        timeout_ms: i32,
        /// The producer's current id and epoch, if it is recovering from an error (KIP-360).
        current_producer: Option<Producer>,
        /// An unused producer id. The caller supplies one after a [`Reply::NeedsProducerId`].
        new_producer_id: Option<ProducerId>,
    },
    /// Add partitions or groups to the producer's transaction. The first addition starts the transaction.
    AddParticipants {
        /// The producer that sent the request.
        producer: Producer,
        /// The partitions and groups to add.
        participants: Participants,
    },
    /// Check that partitions are part of the open transaction (KIP-890, for clients that add partitions explicitly).
    Verify {
        /// The producer that sent the request.
        producer: Producer,
        /// The partitions and groups that must be part of the transaction.
        participants: Participants,
    },
    /// Commit or abort the producer's transaction (EndTxn).
    End {
        /// The producer that sent the request.
        producer: Producer,
        /// True to commit, false to abort.
        commit: bool,
        /// Whether the client continues with the raised epoch from the response (KIP-890, `transaction.version` 2).
        raises_epoch: bool,
        /// An unused producer id, as in [`Request::InitProducer`].
        new_producer_id: Option<ProducerId>,
    },
    /// Complete a transaction, after all its participants have received the marker.
    Complete {
        /// The transaction's number.
        number: u64,
    },
    /// Abort a transaction that has exceeded its timeout. The caller measures the time with a monotonic clock.
    TimeOut {
        /// The transaction's number.
        number: u64,
    },
    /// Remove the transactional id, if it is idle and has no transaction in progress.
    Expire {
        /// The id expires only if its last change was before this wall-clock time, in milliseconds.
        unchanged_since_ms: i64,
    },
    /// Use up the producer id, so that the next producer gets a new one. An open transaction is aborted. The reply is `Done` only once no
    /// markers are due, so the caller repeats it.
    Retire {
        /// Nothing changes unless the transactional id has this producer id.
        producer_id: ProducerId,
    },
}

/// The transaction state machine's reply to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// The reply to [`Request::InitProducer`] and [`Request::End`]: the producer id and epoch that the client must use from now on.
    Producer(Producer),
    /// The reply to [`Request::AddParticipants`] and [`Request::Verify`]: the transaction's number.
    Joined(u64),
    /// The caller must allocate a new producer id, and repeat the request with it.
    NeedsProducerId,
    /// The request was rejected with this error.
    Refused(TransactionError),
    /// The reply to `Complete`, `TimeOut`, `Expire` and `Retire`.
    Done,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for a journal entry.
    TooLarge,
}

/// The reason that a request is rejected. Each variant except `NotInTransaction` maps to the Kafka error code of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionError {
    /// The transactional id is unknown, or belongs to another producer id.
    InvalidProducerIdMapping,
    /// A newer producer has taken over the transactional id.
    ProducerFenced,
    /// The previous transaction's markers are still being written. The client should retry soon.
    ConcurrentTransactions,
    /// No transaction is open, or it has already ended with the opposite result.
    InvalidTxnState,
    /// A partition is not part of an open transaction.
    NotInTransaction,
}
