//! The rules by which a request to commit or abort is rejected. Several reasons share one Kafka error code, so the broker logs the reason.

use std::fmt;

use crate::{Producer, Stage, Transaction, TransactionError, Transactions};

/// The reason that a [`Request::End`](crate::Request::End) is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EndRefusal {
    /// The transactional id was never initialized, or has expired.
    UnknownTransactionalId,
    /// The transactional id has another producer id.
    ProducerIdMismatch,
    /// The transactional id has another epoch.
    EpochMismatch,
    /// The markers of the previous transaction are still being written.
    MarkersPending,
    /// No partition or group has been added since the producer got its epoch.
    NoOpenTransaction,
    /// The request aborts a transaction that was committed.
    AlreadyCommitted,
    /// The request commits a transaction that was aborted, by its producer or after its timeout.
    AlreadyAborted,
}

impl EndRefusal {
    /// Returns the error that is reported to the client.
    pub fn error(self) -> TransactionError {
        match self {
            Self::UnknownTransactionalId | Self::ProducerIdMismatch => {
                TransactionError::InvalidProducerIdMapping
            }
            Self::EpochMismatch => TransactionError::ProducerFenced,
            Self::MarkersPending => TransactionError::ConcurrentTransactions,
            Self::NoOpenTransaction | Self::AlreadyCommitted | Self::AlreadyAborted => {
                TransactionError::InvalidTxnState
            }
        }
    }
}

impl fmt::Display for EndRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownTransactionalId => "the transactional id is unknown or has expired",
            Self::ProducerIdMismatch => "the transactional id has another producer id",
            Self::EpochMismatch => "the transactional id has another epoch",
            Self::MarkersPending => "the markers of the previous transaction are still being written",
            Self::NoOpenTransaction => "no transaction is open",
            Self::AlreadyCommitted => "the transaction was already committed",
            Self::AlreadyAborted => "the transaction was already aborted",
        })
    }
}

impl Transaction {
    /// Returns true if the request has the epoch that the end of the last transaction replaced. Either the response to an earlier request
    /// was lost, or the transaction timed out.
    pub(crate) fn is_end_retry(&self, producer: Producer, raises_epoch: bool) -> bool {
        let is_decided = !matches!(self.stage, Stage::Empty | Stage::Ongoing);
        raises_epoch && is_decided && self.previous_producer == Some(producer)
    }

    pub(crate) fn check_end(
        &self,
        producer: Producer,
        commit: bool,
        raises_epoch: bool,
    ) -> Result<(), EndRefusal> {
        let has_same_result = self.stage.complete() == Stage::prepare(commit).complete();
        let opposite_result = if commit { EndRefusal::AlreadyAborted } else { EndRefusal::AlreadyCommitted };
        if self.is_end_retry(producer, raises_epoch) {
            if !has_same_result {
                return Err(opposite_result);
            }
            // An abort after a timeout can exhaust the epochs. The new producer id must wait for the markers.
            let must_wait = !self.producer.can_write() && self.stage.awaits_markers();
            return if must_wait { Err(EndRefusal::MarkersPending) } else { Ok(()) };
        }
        if producer.id != self.producer.id {
            return Err(EndRefusal::ProducerIdMismatch);
        }
        if producer.epoch != self.producer.epoch {
            return Err(EndRefusal::EpochMismatch);
        }
        match (self.stage, raises_epoch) {
            (Stage::Ongoing, _) => Ok(()),
            (Stage::PrepareCommit | Stage::PrepareAbort, true) => Err(EndRefusal::MarkersPending),
            // The client cannot know whether a failed batch opened a transaction, so it may always abort.
            (_, true) if !commit => Ok(()),
            (_, true) | (Stage::Empty, false) => Err(EndRefusal::NoOpenTransaction),
            // A client that keeps its epoch retries with the current one.
            (_, false) if has_same_result => Ok(()),
            (_, false) => Err(opposite_result),
        }
    }
}

impl Transactions {
    /// Checks a [`Request::End`](crate::Request::End) with these fields against this state.
    ///
    /// # Errors
    /// The reason for which the machine refuses the request.
    pub fn check_end(
        &self,
        id: &str,
        producer: Producer,
        commit: bool,
        raises_epoch: bool,
    ) -> Result<(), EndRefusal> {
        self.get(id).ok_or(EndRefusal::UnknownTransactionalId)?.check_end(producer, commit, raises_epoch)
    }
}
