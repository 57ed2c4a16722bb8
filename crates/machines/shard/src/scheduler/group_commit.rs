//! Group commit: lets a busy shard wait for the requests that its own responses trigger (`docs/adr/0035-group-commit.md`).
//!
//! A client with a limit on requests in flight sends a new request for each response. If the first of these is written at once, the rest
//! need another entry and another sync. So the shard waits until as many requests have arrived as it acknowledged, for at most twice the
//! duration of its last append. Clients that send at their own rate make such waits expire, and the shard then stops waiting.

use std::time::Duration;

/// A batch of this size outweighs the fixed cost of an entry, and is never held.
const HELD_BATCH_BYTES_MAX: usize = 256 << 10;
/// The longest wait, however slow the last append was.
const HOLD_TIME_MAX: Duration = Duration::from_millis(10);
/// After this long without a request, the state is reset.
const IDLE_RESET_TIMEOUT: Duration = Duration::from_millis(100);
/// The number of entries in close succession after which waiting starts. The number doubles whenever the credit runs out.
const WARM_UP_ENTRIES_MIN: u32 = 64;
const WARM_UP_ENTRIES_MAX: u32 = 8192;
/// The credit that an expired wait costs. A wait that ends in time earns one credit.
const EXPIRED_WAIT_CREDIT_COST: u32 = 4;
const WAIT_CREDIT_INITIAL: u32 = 2 * EXPIRED_WAIT_CREDIT_COST;
const WAIT_CREDIT_MAX: u32 = 16 * EXPIRED_WAIT_CREDIT_COST;

/// Decides whether the pending requests are held until more arrive.
#[derive(Debug)]
pub(super) struct GroupCommit {
    /// The number of requests that the next entry should have. The shard waits for them until `deadline`.
    expected: usize,
    deadline: Duration,
    /// Requests are held only while this is above zero.
    credit: u32,
    /// Counts the entries in close succession while there is no credit. Waiting starts when it reaches `warm_up`.
    streak: u32,
    warm_up: u32,
}

impl Default for GroupCommit {
    fn default() -> Self {
        Self { expected: 0, deadline: Duration::ZERO, credit: 0, streak: 0, warm_up: WARM_UP_ENTRIES_MIN }
    }
}

impl GroupCommit {
    /// True if a batch of this many `requests` and `bytes` is held back. `is_idle` is true if no entry is in flight.
    pub(super) fn should_hold_batch(
        &self,
        now: Duration,
        requests: usize,
        bytes: usize,
        is_idle: bool,
    ) -> bool {
        self.credit > 0
            && bytes < HELD_BATCH_BYTES_MAX
            && (!is_idle || requests < self.expected && now < self.deadline)
    }

    /// Records that an append completed in `took`. `requests` counts those that it acknowledged and those that are pending.
    pub(super) fn on_entry_durable(&mut self, now: Duration, took: Duration, requests: usize) {
        (self.expected, self.deadline) = (requests, now + (2 * took).min(HOLD_TIME_MAX));
    }

    /// Records that the batch was written, and adjusts the credit by whether the wait expired.
    pub(super) fn on_batch_written(&mut self, now: Duration, is_idle: bool) {
        let is_in_time = !is_idle || now < self.deadline;
        if !is_in_time && now >= self.deadline + IDLE_RESET_TIMEOUT {
            *self = Self::default();
        } else if self.credit == 0 {
            self.streak = if is_in_time {
                self.streak + 1
            } else {
                self.streak.saturating_sub(EXPIRED_WAIT_CREDIT_COST)
            };
            if self.streak >= self.warm_up {
                (self.streak, self.credit) = (0, WAIT_CREDIT_INITIAL);
            }
        } else if is_in_time {
            self.credit = (self.credit + 1).min(WAIT_CREDIT_MAX);
            if self.credit == WAIT_CREDIT_MAX {
                self.warm_up = WARM_UP_ENTRIES_MIN;
            }
        } else {
            self.credit = self.credit.saturating_sub(EXPIRED_WAIT_CREDIT_COST);
            if self.credit == 0 {
                self.warm_up = (self.warm_up * 2).min(WARM_UP_ENTRIES_MAX);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const SYNC_US: u64 = 500;

    #[derive(Clone, Copy)]
    enum Load {
        /// A closed loop with `in_flight` requests. Each response triggers the next request after `turnaround_us`, and requests are 20 µs
        /// apart.
        Closed { in_flight: u64, turnaround_us: u64 },
        /// An open loop, which sends one request in each interval regardless of the responses.
        Open { interval_us: u64 },
    }

    #[derive(Debug, Default)]
    struct Outcome {
        requests: usize,
        entries: usize,
        /// The number of requests that were held while the disk was idle.
        delayed: usize,
    }

    /// Simulates ten seconds of a disk that syncs one entry at a time, in steps of 10 µs.
    fn run(load: Load, request_bytes: usize) -> Outcome {
        let (mut commit, mut outcome) = (GroupCommit::default(), Outcome::default());
        let mut arrivals: VecDeque<u64> = match load {
            Load::Closed { in_flight, .. } => (0..in_flight).map(|number| number * 20).collect(),
            Load::Open { interval_us } => (0..10_000_000 / interval_us).map(|n| n * interval_us).collect(),
        };
        let (mut pending, mut delayed, mut syncing) = (0, 0, None::<(u64, usize)>);
        for us in (0..10_000_000).step_by(10) {
            let now = Duration::from_micros(us);
            while arrivals.pop_front_if(|at| *at <= us).is_some() {
                pending += 1;
            }
            if let Some((_, acknowledged)) = syncing.take_if(|(end, _)| *end <= us) {
                commit.on_entry_durable(now, Duration::from_micros(SYNC_US), acknowledged + pending);
                outcome.requests += acknowledged;
                if let Load::Closed { turnaround_us, .. } = load {
                    arrivals.extend((0..acknowledged as u64).map(|number| us + turnaround_us + number * 20));
                }
            }
            if pending == 0 || syncing.is_some() {
                continue;
            }
            if commit.should_hold_batch(now, pending, pending * request_bytes, true) {
                delayed = pending;
            } else {
                commit.on_batch_written(now, true);
                syncing = Some((us + SYNC_US, std::mem::take(&mut pending)));
                outcome.entries += 1;
                outcome.delayed += std::mem::take(&mut delayed);
            }
        }
        outcome
    }

    #[test]
    fn a_window_of_requests_shares_one_sync() {
        let load = Load::Closed { in_flight: 5, turnaround_us: 100 };
        let (small, large) = (run(load, 16 << 10), run(load, 1 << 20));
        assert!(small.requests > small.entries * 49 / 10, "{small:?}");
        assert!(large.requests < large.entries * 3 && large.delayed == 0, "{large:?}");
        assert!(small.requests > large.requests * 14 / 10, "{small:?} {large:?}");
    }

    #[test]
    fn a_single_request_in_flight_is_never_held() {
        assert_eq!(run(Load::Closed { in_flight: 1, turnaround_us: 50 }, 100).delayed, 0);
    }

    #[test]
    fn clients_that_do_not_wait_for_responses_are_seldom_held() {
        for interval_us in [20, 100, 300, 700, 5000] {
            let outcome = run(Load::Open { interval_us }, 100);
            assert!(outcome.delayed * 100 < outcome.requests, "each {interval_us} µs: {outcome:?}");
        }
    }

    #[test]
    fn distant_clients_are_seldom_held() {
        let outcome = run(Load::Closed { in_flight: 20, turnaround_us: 2000 }, 100);
        assert!(outcome.delayed * 100 < outcome.requests, "{outcome:?}");
    }
}
