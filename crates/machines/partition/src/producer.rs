//! The state of idempotent producers (KIP-98), with a deduplication window of each producer's last five batches. Invariant: the batches of
//! a window are in order of both sequence number and offset.

use std::collections::VecDeque;

use klamm_model::{Offset, ProducerEpoch, ProducerId};
use klamm_records::{BatchHeader, next_sequence};

/// The number of batches in a producer's deduplication window. As in Kafka, it is five, because clients have at most five requests in
/// flight.
pub const DEDUPLICATION_BATCHES_MAX: usize = 5;

/// The reason that a batch's producer epoch or sequence number was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceError {
    /// The producer has already written with a higher epoch.
    StaleEpoch {
        /// The producer's current epoch.
        current: ProducerEpoch,
    },
    /// The sequence number leaves a gap, or repeats a batch that is older than the deduplication window.
    OutOfOrder {
        /// The next valid sequence number.
        expected: i32,
        /// The base sequence number of the rejected batch.
        got: i32,
    },
}

/// The sequence numbers and offsets of an appended batch, which are retained to detect duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) base_sequence: i32,
    pub(crate) last_sequence: i32,
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) append_time_ms: i64,
}

/// A partition's state for one idempotent producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) last_time_ms: i64,
    /// Whether the producer id was issued by another cluster.
    pub(crate) foreign: bool,
    /// The number of the producer's last committed or aborted transaction, or 0.
    pub(crate) last_ended_transaction: u64,
    /// The epoch of the coordinator that ended that transaction, or -1.
    pub(crate) coordinator_epoch: i32,
    pub(crate) window: VecDeque<BatchMetadata>,
}

/// The result of a successful sequence check: the batch is new, or it is a duplicate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SequenceOutcome {
    Append,
    Duplicate(BatchMetadata),
}

impl Producer {
    pub(crate) fn new(id: ProducerId, epoch: ProducerEpoch) -> Self {
        let window = VecDeque::with_capacity(1);
        Self {
            id,
            epoch,
            last_time_ms: 0,
            foreign: false,
            last_ended_transaction: 0,
            coordinator_epoch: -1,
            window,
        }
    }

    /// Checks a batch's producer epoch and sequence number. An unknown producer whose state may have been dropped can start at any sequence
    /// number. A producer that has never written must start at 0, because any other first batch is the successor of a rejected one.
    pub(crate) fn check_sequence(
        producer: Option<&Self>,
        may_be_forgotten: bool,
        batch: &BatchHeader,
    ) -> Result<SequenceOutcome, SequenceError> {
        let got = batch.base_sequence;
        let Some(producer) = producer else {
            return if may_be_forgotten || got == 0 {
                Ok(SequenceOutcome::Append)
            } else {
                Err(SequenceError::OutOfOrder { expected: 0, got })
            };
        };
        if batch.producer_epoch < producer.epoch {
            return Err(SequenceError::StaleEpoch { current: producer.epoch });
        }
        if batch.producer_epoch > producer.epoch {
            return if got == 0 {
                Ok(SequenceOutcome::Append)
            } else {
                Err(SequenceError::OutOfOrder { expected: 0, got })
            };
        }
        let same = |w: &&BatchMetadata| w.base_sequence == got && w.last_sequence == batch.last_sequence();
        if let Some(metadata) = producer.window.iter().find(same) {
            return Ok(SequenceOutcome::Duplicate(*metadata));
        }
        match producer.window.back() {
            // The window is empty because a transaction marker raised the producer's epoch, or was its first write.
            None if got == 0 => Ok(SequenceOutcome::Append),
            None => Err(SequenceError::OutOfOrder { expected: 0, got }),
            Some(last) => match next_sequence(last.last_sequence, 1) {
                expected if expected == got => Ok(SequenceOutcome::Append),
                expected => Err(SequenceError::OutOfOrder { expected, got }),
            },
        }
    }

    fn raise_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.window.clear();
        }
    }

    /// Updates the producer's state for a commit or abort marker.
    pub(crate) fn record_marker(
        &mut self,
        epoch: ProducerEpoch,
        number: u64,
        coordinator_epoch: i32,
        time_ms: i64,
    ) {
        self.raise_epoch(epoch);
        self.last_ended_transaction = self.last_ended_transaction.max(number);
        self.coordinator_epoch = coordinator_epoch;
        self.last_time_ms = self.last_time_ms.max(time_ms);
    }

    /// Adds an appended batch to the deduplication window, and evicts the oldest batch if the window is full.
    pub(crate) fn record_append(&mut self, epoch: ProducerEpoch, metadata: BatchMetadata, time_ms: i64) {
        assert!(epoch >= self.epoch, "a producer's epoch never goes back");
        self.raise_epoch(epoch);
        if self.window.len() == DEDUPLICATION_BATCHES_MAX {
            self.window.pop_front();
        }
        if let Some(last) = self.window.back() {
            assert!(last.last_offset < metadata.base_offset, "a window's offsets rise");
        }
        self.window.push_back(metadata);
        self.last_time_ms = self.last_time_ms.max(time_ms);
    }
}
