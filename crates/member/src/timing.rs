//! When the controller wakes (`docs/adr/0028`). Pure.
//!
//! Wake-ups are most of what an idle broker costs. So the controller's periodic work shares the phase of all brokers:
//! see [`klamm_peer::phase`].
//!
//! Invariant: checks are at least [`TICK`] apart, and whatever is urgent is checked within one `TICK`.

use std::time::Duration;

/// The interval of heartbeats without news, their round trip included. A healthy broker seems silent for up to two of them.
pub(crate) const PERIOD: Duration = klamm_peer::phase::PERIOD;
/// The controller acts on no silence, and on no wait for a store, that is shorter.
pub(crate) const SUSPECT: Duration = Duration::from_secs(1);
/// Between two checks while something is urgent.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// What decides how soon the controller checks the cluster again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Urgency {
    /// The longest silence of a live broker.
    pub(crate) silence: Duration,
    /// The longest wait of a broker for its stores.
    pub(crate) store_wait: Duration,
    /// The metadata has changed, a broker leaves or was fenced lately, or the controller is cut off.
    pub(crate) is_unsettled: bool,
}

/// The time until the controller's next check, if the last one ended at `last`, and the first phase after that is at `phase`. Zero if
/// it is due.
pub(crate) fn until_check(last: Duration, phase: Duration, now: Duration, urgency: Urgency) -> Duration {
    let needed = if urgency.is_unsettled || urgency.store_wait > SUSPECT {
        now
    } else {
        phase.min(now + SUSPECT.saturating_sub(urgency.silence))
    };
    needed.max(last + TICK).saturating_sub(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn controller_ticks_only_while_urgent() {
        // The case; last check, now, silence, store wait; unsettled; the expected wait. The phase is at 5200 ms.
        let cases = [
            ("idle: the shared phase", [4800, 4802, 400, 0], false, 398),
            ("the phase has come", [4800, 5201, 800, 0], false, 0),
            ("the phase is too close", [5180, 5180, 400, 0], false, 100),
            ("suspect before the phase", [4800, 4800, 700, 0], false, 300),
            ("suspect within a tick", [4800, 4800, 960, 0], false, 100),
            ("suspect", [4800, 4830, 2000, 0], false, 70),
            ("a heartbeat reports a long silence", [4800, 5000, 1200, 0], false, 0),
            ("an ordinary write", [4800, 4802, 400, 250], false, 398),
            ("a store hangs", [4800, 4802, 480, 1001], false, 98),
            ("a change just after a check", [4800, 4810, 480, 0], true, 90),
            ("a change later", [4800, 5000, 680, 0], true, 0),
        ];
        for (case, times, is_unsettled, wait) in cases {
            let [last, now, silence, store_wait] = times.map(ms);
            let urgency = Urgency { silence, store_wait, is_unsettled };
            assert_eq!(until_check(last, ms(5200), now, urgency), ms(wait), "{case}");
        }
    }
}
