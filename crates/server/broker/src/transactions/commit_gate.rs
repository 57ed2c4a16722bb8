//! Delays transaction commits while a backup takes its consistent cut (`docs/adr/0026`).
//!
//! Invariant: no permit is granted while a lease is active. Leases expire on their own, so a killed backup cannot block commits for long.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use klamm_env::Clock;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

/// The maximum duration of a lease.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(5);
/// The maximum number of concurrent leases.
const LEASES_MAX: usize = 16;

/// One broker's gate for commits. A commit needs a permit, and a backup takes a lease to stop new permits.
#[derive(Default)]
pub(crate) struct CommitGate {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The expiry time of each lease on the monotonic clock, by lease id.
    leases: BTreeMap<u64, Duration>,
    permits: usize,
}

/// Allows one commit decision. Dropping it returns the permit.
pub(crate) struct CommitPermit<'a>(&'a CommitGate);

impl Drop for CommitPermit<'_> {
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
    /// Waits until no lease is active, then returns a permit.
    pub(crate) async fn acquire_permit(&self, clock: &dyn Clock) -> CommitPermit<'_> {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let Some(wait) = self.take_permit_or_wait_time(clock.monotonic()) else {
                return CommitPermit(self);
            };
            let _ = timeout(wait, changed).await;
        }
    }

    /// Takes a permit and returns `None`, or returns the time until the earliest active lease expires.
    fn take_permit_or_wait_time(&self, now: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        state.leases.retain(|_, end| *end > now);
        let wait = state.leases.values().min().map(|end| *end - now);
        state.permits += usize::from(wait.is_none());
        wait
    }

    /// Closes the gate by starting a lease. Returns false if there are too many leases, or if this one is already active.
    pub(crate) fn close(&self, lease: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        state.leases.retain(|_, end| *end > now);
        let is_free = state.leases.len() < LEASES_MAX && !state.leases.contains_key(&lease);
        if is_free {
            state.leases.insert(lease, now + LEASE_DURATION);
        }
        is_free
    }

    /// Waits until all permits have been returned. Call it only while a lease is active.
    pub(crate) async fn wait_for_permits_returned(&self) {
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

    /// Releases a lease. Returns true if it had not expired yet.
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
        // A time far in the future, so that the lease outlasts the test.
        let now = Duration::from_secs(3600);
        let permit = gate.acquire_permit(&clock).await;
        assert!(gate.close(7, now) && !gate.close(7, now));
        let (mut drained, mut next) =
            (pin!(gate.wait_for_permits_returned()), pin!(gate.acquire_permit(&clock)));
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
        assert_eq!(gate.take_permit_or_wait_time(Duration::ZERO), Some(LEASE_DURATION));
        assert_eq!(gate.take_permit_or_wait_time(LEASE_DURATION), None);
        assert!(!gate.open(7, LEASE_DURATION));
    }
}
