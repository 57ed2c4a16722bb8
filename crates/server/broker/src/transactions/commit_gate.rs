//! Holds back decisions to commit while a backup takes its cut (`docs/adr/0026`).
//!
//! Invariant: no permit is given out while a lease runs. A lease ends by itself, so a backup that is killed stalls nobody for long.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use klamm_env::Clock;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

/// How long a lease runs at most.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
/// How many leases may run at a time.
const LEASES_MAX: usize = 16;

/// The gate of one broker.
#[derive(Default)]
pub(crate) struct CommitGate {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// When each lease ends, by the monotonic clock.
    leases: BTreeMap<u64, Duration>,
    permits: usize,
}

/// Allows one decision to commit.
pub(crate) struct Permit<'a>(&'a CommitGate);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let is_awaited = {
            let mut state = self.0.state.lock();
            state.permits -= 1;
            state.permits == 0 && !state.leases.is_empty()
        };
        if is_awaited {
            self.0.changed.notify_waiters();
        }
    }
}

impl CommitGate {
    /// Waits until no lease runs.
    pub(crate) async fn enter(&self, clock: &dyn Clock) -> Permit<'_> {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let Some(wait) = self.try_enter(clock.monotonic()) else { return Permit(self) };
            let _ = timeout(wait, changed).await;
        }
    }

    /// Counts a permit, or says how long the first lease still runs.
    fn try_enter(&self, now: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        state.leases.retain(|_, end| *end > now);
        let wait = state.leases.values().min().map(|end| *end - now);
        state.permits += usize::from(wait.is_none());
        wait
    }

    /// Begins a lease. False if there are too many, or if this one runs already.
    pub(crate) fn close(&self, lease: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        state.leases.retain(|_, end| *end > now);
        let is_free = state.leases.len() < LEASES_MAX && !state.leases.contains_key(&lease);
        if is_free {
            state.leases.insert(lease, now + LEASE);
        }
        is_free
    }

    /// Waits until all permits are returned. Call it while a lease runs.
    pub(crate) async fn drained(&self) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let permits = self.state.lock().permits;
            if permits == 0 {
                return;
            }
            changed.await;
        }
    }

    /// Ends a lease. Whether it ran until now.
    pub(crate) fn open(&self, lease: u64, now: Duration) -> bool {
        let end = self.state.lock().leases.remove(&lease);
        self.changed.notify_waiters();
        end.is_some_and(|end| end > now)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use klamm_env::OsClock;

    use super::*;

    #[tokio::test]
    async fn a_lease_waits_for_permits_and_blocks_new_ones() {
        let (gate, clock) = (CommitGate::default(), OsClock::new());
        // Far ahead, so that the lease outlasts the test.
        let now = Duration::from_secs(3600);
        let permit = gate.enter(&clock).await;
        assert!(gate.close(7, now) && !gate.close(7, now));
        let (mut drained, mut next) = (pin!(gate.drained()), pin!(gate.enter(&clock)));
        assert!(drained.as_mut().now_or_never().is_none());
        drop(permit);
        drained.await;
        assert!(next.as_mut().now_or_never().is_none());
        assert!(gate.open(7, now));
        next.await;
    }

    #[test]
    fn a_lease_expires() {
        let gate = CommitGate::default();
        assert!(gate.close(7, Duration::ZERO));
        assert_eq!(gate.try_enter(Duration::ZERO), Some(LEASE));
        assert_eq!(gate.try_enter(LEASE), None);
        assert!(!gate.open(7, LEASE));
    }
}
