//! When the controller wakes (`docs/adr/0028`). Pure.
//!
//! Wake-ups are most of what an idle broker costs. So the controller's periodic work shares the phase of all brokers:
//! see [`klamm_peer::phase`].
//!
//! Invariant: checks are at least [`TICK`] apart, and whatever is urgent is checked within one `TICK`.

use std::time::Duration;

use crate::fenced::ABSENT;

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

/// While a broker that was fenced may come back, something is written this often: one that sees only the store learns from it that
/// there is a controller.
pub(crate) const BEAT: Duration = Duration::from_secs(1);
/// The same once such a broker is [`ABSENT`]: it may still see the store.
const SLOW_BEAT: Duration = Duration::from_secs(10);
/// A beat that is this late may be too late: less than what the other brokers' patience adds to the interval.
const BEAT_GRACE: Duration = Duration::from_millis(500);

/// How often the controller has to write to shard 0, so that brokers that it does not hear do not replace it. `silence`: the longest
/// of a live broker. `lost`: for how long the last broker that may still be alive has been fenced.
pub(crate) fn beat_interval(silence: Duration, lost: Option<Duration>) -> Option<Duration> {
    match silence > BEAT || lost.is_some_and(|lost| lost <= ABSENT) {
        true => Some(BEAT),
        false => lost.map(|_| SLOW_BEAT),
    }
}

/// Whether another broker may have replaced a controller whose last successful beat began `unwritten` ago.
pub(crate) fn may_be_replaced(interval: Option<Duration>, unwritten: Duration) -> bool {
    interval.is_some_and(|interval| unwritten > interval + BEAT_GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_controller_that_cannot_write_doubts_its_role_while_a_broker_is_unheard() {
        // The case; the silence of live brokers, for how long one is fenced, the time since the last beat; whether it doubts.
        let cases = [
            ("all are heard", 400, None, 600_000, false),
            ("a live one is silent", 1200, None, 1600, true),
            ("a live one is silent, and beats succeed", 1200, None, 1100, false),
            ("one is fenced, and the others are heard", 400, Some(5000), 1600, true),
            ("one is fenced, and beats succeed", 400, Some(5000), 1100, false),
            ("one is absent", 400, Some(90_000), 10_100, false),
            ("one is absent, and beats fail", 400, Some(90_000), 11_000, true),
        ];
        for (case, silence, lost, unwritten, doubts) in cases {
            let interval = beat_interval(ms(silence), lost.map(ms));
            assert_eq!(may_be_replaced(interval, ms(unwritten)), doubts, "{case}");
        }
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
