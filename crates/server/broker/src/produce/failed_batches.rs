//! Tracks the idempotent batches of one connection that failed with a retriable error.
//!
//! Invariant: a batch that was pipelined behind such a batch gets a retriable error too. OUT_OF_ORDER_SEQUENCE_NUMBER would make its
//! producer bump the epoch and resend batches that an earlier leader has stored. And a partition that does not know the producer would
//! append the batch ahead of its predecessor.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{BatchHeader, next_sequence};

/// The error message of a batch that fails because its predecessor did.
pub(super) const PREDECESSOR_FAILED_MESSAGE: &str =
    "an earlier batch of this producer has to be sent again first";

/// A failed batch that is not retried within this time was sent to another broker, or abandoned.
const FAILURE_TTL: Duration = Duration::from_secs(30);
/// The maximum number of failures that are tracked for one producer and partition. Clients have at most five batches in flight.
const FAILURES_PER_PRODUCER_PARTITION_MAX: usize = 8;
/// The maximum number of pairs of producer and partition that one connection tracks.
const PRODUCER_PARTITIONS_MAX: usize = 16_384;

/// The sequence numbers of an idempotent batch, with its producer and partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSequence {
    /// A hash of partition, producer id and epoch. A collision costs one retry.
    key: u64,
    first: i32,
    next: i32,
}

impl BatchSequence {
    /// Returns None if the batch is not idempotent. The topic is named as in the request, because this broker may not know it yet.
    pub(super) fn of(topic: &str, id: Uuid, index: i32, header: &BatchHeader) -> Option<Self> {
        if !header.has_producer_id() || header.base_sequence < 0 || header.last_offset_delta < 0 {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (topic, id, index, header.producer_id, header.producer_epoch).hash(&mut hasher);
        let next = next_sequence(header.last_sequence(), 1);
        Some(Self { key: hasher.finish(), first: header.base_sequence, next })
    }

    /// Returns true if this batch comes before `other`, given that sequence numbers wrap around after `i32::MAX`.
    fn precedes(self, other: Self) -> bool {
        (1..1 << 30).contains(&(other.first.wrapping_sub(self.first) & i32::MAX))
    }
}

struct FailedBatch {
    batch: BatchSequence,
    code: ErrorCode,
    expires: Duration,
    /// Whether the next batch is refused without an attempt to append it. This happens only once, because another broker may have
    /// accepted the failed batch since.
    blocks_successor: bool,
}

/// The batches that failed with a retriable error and have no final outcome yet. All times are monotonic.
#[derive(Default)]
pub(super) struct FailedBatches {
    by_key: BTreeMap<u64, Vec<FailedBatch>>,
    next_sweep: Duration,
}

impl FailedBatches {
    /// Records that a batch has arrived. Returns the error of its direct predecessor if that has failed and was not retried yet.
    pub(super) fn check_predecessor(&mut self, batch: BatchSequence, now: Duration) -> Result<(), ErrorCode> {
        let mut result = Ok(());
        for failure in self.by_key.get_mut(&batch.key).into_iter().flatten() {
            if failure.batch.first == batch.first {
                failure.blocks_successor = false;
            } else if failure.batch.next == batch.first
                && std::mem::take(&mut failure.blocks_successor)
                && now < failure.expires
            {
                result = Err(failure.code);
            }
        }
        result
    }

    /// Records a batch's error if the producer will retry the batch.
    pub(super) fn record_failure(&mut self, batch: BatchSequence, code: ErrorCode, now: Duration) {
        let is_full = self.by_key.len() >= PRODUCER_PARTITIONS_MAX && !self.by_key.contains_key(&batch.key);
        if !is_transient(code) || is_full {
            return;
        }
        let failures = self.by_key.entry(batch.key).or_default();
        failures.retain(|failure| failure.batch.first != batch.first);
        if failures.len() == FAILURES_PER_PRODUCER_PARTITION_MAX {
            failures.remove(0);
        }
        failures.push(FailedBatch { batch, code, expires: now + FAILURE_TTL, blocks_successor: true });
    }

    /// Records a batch's outcome and returns the error code for its response. Calls must follow the order of the requests.
    pub(super) fn record_outcome(
        &mut self,
        batch: BatchSequence,
        mut code: ErrorCode,
        now: Duration,
    ) -> ErrorCode {
        if now >= self.next_sweep {
            self.by_key.retain(|_, failures| failures.iter().any(|failure| now < failure.expires));
            self.next_sweep = now + FAILURE_TTL;
        }
        if let Some(failures) = self.by_key.get_mut(&batch.key) {
            failures.retain(|failure| {
                let is_stored = code.is_ok() && failure.batch.precedes(batch);
                now < failure.expires && failure.batch.first != batch.first && !is_stored
            });
            if code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                && let Some(earlier) = failures.iter().find(|failure| failure.batch.precedes(batch))
            {
                code = earlier.code;
            }
        }
        self.record_failure(batch, code, now);
        code
    }
}

/// Whether a batch with this error is missing from the log for a transient reason.
fn is_transient(code: ErrorCode) -> bool {
    code.is_retriable()
        && ![ErrorCode::CORRUPT_MESSAGE, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND].contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    const GAP: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;

    fn batch(first: i32) -> BatchSequence {
        BatchSequence { key: 1, first, next: next_sequence(first, 1) }
    }

    #[test]
    fn a_gap_is_retriable_until_the_refused_batch_has_an_outcome() {
        let (mut failed, now) = (FailedBatches::default(), Duration::ZERO);
        failed.record_outcome(batch(i32::MAX), NOT_LEADER, now);
        assert_eq!(
            failed.check_predecessor(batch(i32::MAX), now),
            Ok(()),
            "its retry overtakes the next outcome"
        );
        assert_eq!(failed.record_outcome(batch(0), GAP, now), NOT_LEADER);
        assert_eq!(failed.record_outcome(BatchSequence { key: 2, ..batch(0) }, GAP, now), GAP);
        failed.record_outcome(batch(i32::MAX), ErrorCode::MESSAGE_TOO_LARGE, now);
        assert_eq!(failed.record_outcome(batch(0), GAP, now), GAP);
    }

    #[test]
    fn a_batch_that_is_never_retried_does_not_block_forever() {
        let (mut failed, now) = (FailedBatches::default(), Duration::ZERO);
        failed.record_outcome(batch(4), NOT_LEADER, now);
        assert_eq!([(); 2].map(|()| failed.check_predecessor(batch(5), now)), [Err(NOT_LEADER), Ok(())]);
        assert_eq!(failed.record_outcome(batch(5), GAP, FAILURE_TTL / 2), NOT_LEADER);
        assert_eq!(failed.record_outcome(batch(5), GAP, FAILURE_TTL), GAP);
    }
}
