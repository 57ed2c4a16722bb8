//! Brokers of mixed format levels: which release each start of a broker runs, and what must hold of the cluster's level.
//!
//! An old release is today's code, limited to the oldest served level by `klamm.format.level.max`. Invariants:
//!
//! - Nothing above the oldest served level is stored or sent unless a raise was requested, and not refused. Encoders report what they write
//!   ([`highest_format_level_used`]); that needs the feature `planted`, and a process for each seed.
//! - The level is never raised while a broker that has served with the old release has not been started with the new one. So the old
//!   release can always come back before the raise, and never serves after it.

use std::{collections::BTreeSet, sync::Arc};

use klamm_model::{FormatLevel, highest_format_level_used};
use parking_lot::Mutex;

use crate::{Log, Rng};

/// The releases of a run. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Releases(Arc<Mutex<State>>);

struct State {
    rng: Rng,
    log: Log,
    /// From then on, all starts run the new release.
    calm_at: u64,
    /// Hosts whose last start ran the old release.
    old: BTreeSet<String>,
    /// Those of them that have served with it.
    served: BTreeSet<String>,
    /// Requests for a raise that were not refused.
    raises: u64,
    /// Whether one was acknowledged.
    is_raised: bool,
}

impl Releases {
    pub(crate) fn new(rng: Rng, log: Log, calm_at: u64) -> Self {
        let (old, served) = Default::default();
        Self(Arc::new(Mutex::new(State { rng, log, calm_at, old, served, raises: 0, is_raised: false })))
    }

    /// Chooses the release for a start of a broker; true for the old one.
    pub(crate) fn start(&self, host: &str) -> bool {
        let state = &mut *self.0.lock();
        let now = state.log.millis();
        // Upgrades and rollbacks are mixed at first. Then upgrades prevail, so that runs come to a raise.
        let is_old = match now {
            0 => !state.rng.one_in(4),
            _ if now < state.calm_at / 3 => state.rng.one_in(2),
            _ if now < state.calm_at => state.rng.one_in(if state.is_raised { 3 } else { 8 }),
            _ => false,
        };
        state.log.note(host, format_args!("runs the {} release", if is_old { "old" } else { "new" }));
        if is_old {
            let was_new = state.old.insert(host.to_owned());
            state.log.count("rollback to the old release", u64::from(was_new && now > 0));
        } else {
            let was_old = state.old.remove(host);
            state.served.remove(host);
            state.log.count("work: upgrades to the new release", u64::from(was_old));
        }
        is_old
    }

    /// A broker has joined its cluster with the old release.
    pub(crate) fn old_serves(&self, host: &str) {
        self.0.lock().served.insert(host.to_owned());
    }

    /// Whether the last start of a broker ran the old release.
    pub(crate) fn is_old(&self, host: &str) -> bool {
        self.0.lock().old.contains(host)
    }

    /// Whether a raise was acknowledged.
    pub(crate) fn is_raised(&self) -> bool {
        self.0.lock().is_raised
    }

    /// A raise is about to be requested.
    pub(crate) fn raise_requested(&self) {
        self.0.lock().raises += 1;
    }

    /// The controller has decided on a raise that was requested.
    pub(crate) fn raise_decided(&self, is_raised: bool) {
        let mut state = self.0.lock();
        if is_raised {
            state.is_raised = true;
        } else {
            state.raises -= 1;
        }
    }

    /// The invariant that does not hold, if there is one.
    pub(crate) fn violation(&self) -> Option<String> {
        self.0.lock().violation(highest_format_level_used())
    }
}

impl State {
    fn violation(&self, used: FormatLevel) -> Option<String> {
        let is_used = used > FormatLevel::OLDEST_SERVED;
        if is_used && self.raises == 0 {
            return Some(format!("something of format level {used} was stored or sent without a raise"));
        }
        let old = self.served.first().filter(|_| is_used || self.is_raised);
        old.map(|host| format!("the format level was raised, although {host} has the old release"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Time;

    #[test]
    fn both_invariants_can_fail() {
        let releases = Releases::new(Rng::new(0, "releases"), Log::new(Time::default()), 0);
        let violation = |used| releases.0.lock().violation(FormatLevel(used)).unwrap_or_default();
        releases.raise_requested();
        releases.raise_decided(false);
        assert_eq!(violation(4), "");
        assert!(violation(5).contains("without a raise"));
        releases.raise_requested();
        assert_eq!(violation(5), "");
        releases.old_serves("broker0");
        assert!(violation(5).contains("broker0 has the old release"));
        assert_eq!(violation(4), "");
        releases.raise_decided(true);
        assert!(violation(4).contains("broker0 has the old release"));
    }
}
