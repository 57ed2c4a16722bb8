//! Tracks when open transactions time out. It does no I/O.
//!
//! Invariant: the wall clock is used once per transaction, when the transaction is first seen. After that, only the monotonic clock is
//! used.

use std::{collections::BTreeMap, time::Duration};

use klamm_transaction::{Transaction, TransactionalId};

/// For each transactional id, the number of its open transaction and that transaction's deadline on the monotonic clock.
#[derive(Default)]
pub(super) struct TransactionDeadlines(BTreeMap<TransactionalId, (u64, Duration)>);

/// Returns the time until a transaction times out. A start time in the future gives the full timeout, but no more.
fn time_left(started_ms: i64, timeout_ms: i32, wall_ms: i64) -> Duration {
    let age_ms = wall_ms.saturating_sub(started_ms).max(0);
    Duration::from_millis(i64::from(timeout_ms).saturating_sub(age_ms).max(0).unsigned_abs())
}

impl TransactionDeadlines {
    /// Updates the deadlines from the set of all open transactions, and returns the ids of those that have timed out.
    pub(super) fn update_and_find_overdue<'a>(
        &mut self,
        open: impl Iterator<Item = (&'a TransactionalId, &'a Transaction)>,
        now: Duration,
        wall_ms: i64,
    ) -> Vec<TransactionalId> {
        let (before, mut overdue) = (std::mem::take(&mut self.0), Vec::new());
        for (id, transaction) in open {
            let deadline = match before.get(id) {
                Some(&(number, deadline)) if number == transaction.number => deadline,
                _ => now + time_left(transaction.started_ms, transaction.timeout_ms, wall_ms),
            };
            self.0.insert(id.clone(), (transaction.number, deadline));
            overdue.extend((deadline <= now).then(|| id.clone()));
        }
        overdue
    }
}

#[test]
fn the_time_left_is_within_the_timeout() {
    let left = [0, 1000, 1400, 1500, 9000].map(|wall_ms| time_left(1000, 500, wall_ms).as_millis());
    assert_eq!(left, [500, 500, 100, 0, 0]);
}
