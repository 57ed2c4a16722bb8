//! What the machine is asked, and what it answers.

use klamm_model::ProducerId;

use crate::{Participants, Producer, TransactionalId};

/// What the machine is asked about a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The id.
    pub id: TransactionalId,
    /// What is asked.
    pub request: Request,
}

/// The requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// A producer begins, or goes on after an error (InitProducerId). An open transaction is aborted first.
    Begin {
        /// How long its transactions may take, in milliseconds.
        timeout_ms: i32,
        /// Who it was, if it goes on (KIP-360).
        was: Option<Producer>,
        /// An id that nobody had, once [`Reply::NeedsProducerId`] asked for it.
        fresh: Option<ProducerId>,
    },
    /// Partitions or groups are to take part. The transaction begins with the first of them.
    Join {
        /// Who asks.
        producer: Producer,
        /// Who is to take part.
        participants: Participants,
    },
    /// Whether partitions take part (KIP-890, for clients that add them by themselves).
    Verify {
        /// Who asks.
        producer: Producer,
        /// Who should take part.
        participants: Participants,
    },
    /// Commit or abort.
    End {
        /// Who asks.
        producer: Producer,
        /// Whether the transaction takes effect.
        commit: bool,
        /// Whether the client goes on with the epoch in the answer (KIP-890, `transaction.version` 2).
        raises_epoch: bool,
        /// As in [`Request::Begin`].
        fresh: Option<ProducerId>,
    },
    /// All who take part in the transaction of this number know that it ended.
    Complete {
        /// The transaction.
        number: u64,
    },
    /// The transaction of this number took too long. The caller measures that by a monotonic clock.
    TimeOut {
        /// The transaction.
        number: u64,
    },
    /// Forget the id, if nothing happened since this time (wall clock, in milliseconds).
    Expire {
        /// The time.
        unchanged_since_ms: i64,
    },
}

/// What the machine answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// To [`Request::Begin`] and [`Request::End`]: who the client is from now on.
    Producer(Producer),
    /// To [`Request::Join`] and [`Request::Verify`]: the transaction's number.
    Joined(u64),
    /// Ask again with a new producer id.
    NeedsProducerId,
    /// It is not possible.
    Refused(TransactionError),
    /// To the others.
    Done,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for an entry.
    TooLarge,
}

/// Why a request is refused. Each but `NotInTransaction` maps to the Kafka error code of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionError {
    /// The transactional id is not known, or has another producer id.
    InvalidProducerIdMapping,
    /// A newer producer has the transactional id.
    ProducerFenced,
    /// The last transaction is still ending: try again soon.
    ConcurrentTransactions,
    /// There is nothing to end, or it ended the other way.
    InvalidTxnState,
    /// A partition does not take part in an open transaction.
    NotInTransaction,
}
