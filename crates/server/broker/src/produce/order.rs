//! The order of one connection's Produce requests.
//!
//! Invariant: a batch that was pipelined behind a retriably refused one gets a retriable error too. OUT_OF_ORDER_SEQUENCE_NUMBER would
//! make its producer bump the epoch and resend batches that an earlier leader has stored. And a partition that does not know the
//! producer would append it ahead of its predecessor.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{BatchHeader, next_sequence};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::coop::unconstrained};

use super::window::Window;

/// A refused batch that does not come again within this time was sent to another broker, or given up.
const REFUSAL_MAX: Duration = Duration::from_secs(30);
/// Refusals that are kept of one sequence. Clients have at most five batches in flight.
const REFUSALS_MAX: usize = 8;
/// Sequences with refusals that are kept of one connection.
const SEQUENCES_MAX: usize = 16_384;

/// The place of an idempotent batch among those of its producer to its partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequenced {
    /// A hash of partition, producer id and epoch. A collision costs one retry.
    key: u64,
    first: i32,
    next: i32,
}

impl Sequenced {
    /// None for a batch that is not idempotent. The topic is named as in the request: this broker may not know it yet.
    pub(crate) fn of(topic: &str, id: Uuid, index: i32, header: &BatchHeader) -> Option<Self> {
        if !header.has_producer_id() || header.base_sequence < 0 || header.last_offset_delta < 0 {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (topic, id, index, header.producer_id, header.producer_epoch).hash(&mut hasher);
        let next = next_sequence(header.last_sequence(), 1);
        Some(Self { key: hasher.finish(), first: header.base_sequence, next })
    }

    /// Sequence numbers wrap around after `i32::MAX`.
    fn precedes(self, other: Self) -> bool {
        (1..1 << 30).contains(&(other.first.wrapping_sub(self.first) & i32::MAX))
    }
}

struct Refusal {
    batch: Sequenced,
    code: ErrorCode,
    expires: Duration,
    /// Whether its successor is to be refused untried. Once only: another broker may have taken the batch since.
    bars_successor: bool,
}

/// Batches that were refused retriably, and have no final outcome yet. Pure; times are monotonic.
#[derive(Default)]
pub(crate) struct Refusals {
    by_key: BTreeMap<u64, Vec<Refusal>>,
    next_sweep: Duration,
}

impl Refusals {
    /// Takes up a batch that arrives. The error is that of its refused predecessor.
    pub(crate) fn arrive(&mut self, batch: Sequenced, now: Duration) -> Result<(), ErrorCode> {
        let mut result = Ok(());
        for refusal in self.by_key.get_mut(&batch.key).into_iter().flatten() {
            if refusal.batch.first == batch.first {
                refusal.bars_successor = false;
            } else if refusal.batch.next == batch.first
                && std::mem::take(&mut refusal.bars_successor)
                && now < refusal.expires
            {
                result = Err(refusal.code);
            }
        }
        result
    }

    /// Notes the error of a batch, if it is a retriable one.
    pub(crate) fn refuse(&mut self, batch: Sequenced, code: ErrorCode, now: Duration) {
        let is_full = self.by_key.len() >= SEQUENCES_MAX && !self.by_key.contains_key(&batch.key);
        if !comes_again(code) || is_full {
            return;
        }
        let refusals = self.by_key.entry(batch.key).or_default();
        refusals.retain(|refusal| refusal.batch.first != batch.first);
        if refusals.len() == REFUSALS_MAX {
            refusals.remove(0);
        }
        refusals.push(Refusal { batch, code, expires: now + REFUSAL_MAX, bars_successor: true });
    }

    /// Notes the outcome of a batch, and returns the code for the response. To be called in the order of the requests.
    pub(crate) fn conclude(&mut self, batch: Sequenced, mut code: ErrorCode, now: Duration) -> ErrorCode {
        if now >= self.next_sweep {
            self.by_key.retain(|_, refusals| refusals.iter().any(|refusal| now < refusal.expires));
            self.next_sweep = now + REFUSAL_MAX;
        }
        if let Some(refusals) = self.by_key.get_mut(&batch.key) {
            refusals.retain(|refusal| {
                let is_stored = code.is_ok() && refusal.batch.precedes(batch);
                now < refusal.expires && refusal.batch.first != batch.first && !is_stored
            });
            if code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                && let Some(earlier) = refusals.iter().find(|refusal| refusal.batch.precedes(batch))
            {
                code = earlier.code;
            }
        }
        self.refuse(batch, code, now);
        code
    }
}

/// Whether a batch with this error is missing from the log for a passing reason.
fn comes_again(code: ErrorCode) -> bool {
    code.is_retriable()
        && ![ErrorCode::CORRUPT_MESSAGE, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND].contains(&code)
}

/// What the Produce requests of a connection share.
#[derive(Default)]
pub(crate) struct ProduceOrder {
    /// Held until a request's batches are in their shards' queues. It guards the end of the last request with idempotent batches.
    turn: tokio::sync::Mutex<Option<oneshot::Receiver<()>>>,
    pub(crate) refusals: Mutex<Refusals>,
    /// No request is held for a shard before this time (monotonic).
    pub(crate) holds_from: Mutex<Duration>,
    pub(crate) window: Window,
}

/// The right to put batches into queues.
pub(crate) struct Turn<'a>(tokio::sync::MutexGuard<'a, Option<oneshot::Receiver<()>>>);

/// A request's place among those that conclude. The next one concludes after this is dropped.
pub(crate) struct Ticket {
    previous: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
}

impl ProduceOrder {
    /// Requests get their turns in the order of their first polls.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        // A task that has used up its budget would yield without joining the line.
        Turn(unconstrained(self.turn.lock()).await)
    }
}

impl Turn<'_> {
    pub(crate) fn ticket(&mut self) -> Ticket {
        let (_done, end) = oneshot::channel();
        Ticket { previous: self.0.replace(end), _done }
    }
}

impl Ticket {
    /// Waits until the request before has concluded.
    pub(crate) async fn due(&mut self) {
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    const GAP: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;

    fn batch(first: i32) -> Sequenced {
        Sequenced { key: 1, first, next: next_sequence(first, 1) }
    }

    #[test]
    fn a_gap_is_retriable_until_the_refused_batch_has_an_outcome() {
        let (mut refusals, now) = (Refusals::default(), Duration::ZERO);
        refusals.conclude(batch(i32::MAX), NOT_LEADER, now);
        assert_eq!(refusals.arrive(batch(i32::MAX), now), Ok(()), "its retry overtakes the next outcome");
        assert_eq!(refusals.conclude(batch(0), GAP, now), NOT_LEADER);
        assert_eq!(refusals.conclude(Sequenced { key: 2, ..batch(0) }, GAP, now), GAP);
        refusals.conclude(batch(i32::MAX), ErrorCode::MESSAGE_TOO_LARGE, now);
        assert_eq!(refusals.conclude(batch(0), GAP, now), GAP);
    }

    #[test]
    fn a_batch_that_never_comes_again_blocks_nothing_for_good() {
        let (mut refusals, now) = (Refusals::default(), Duration::ZERO);
        refusals.conclude(batch(4), NOT_LEADER, now);
        assert_eq!([(); 2].map(|()| refusals.arrive(batch(5), now)), [Err(NOT_LEADER), Ok(())]);
        assert_eq!(refusals.conclude(batch(5), GAP, REFUSAL_MAX / 2), NOT_LEADER);
        assert_eq!(refusals.conclude(batch(5), GAP, REFUSAL_MAX), GAP);
    }
}
