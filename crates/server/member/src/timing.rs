//! Pure functions that decide when the controller wakes (`docs/adr/0028`).
//!
//! Wake-ups are most of an idle broker's cost, so the controller's periodic work is aligned with the phase that all brokers share; see
//! [`klamm_peer::phase`].
//!
//! Invariant: checks are at least [`URGENT_CHECK_INTERVAL`] apart, and anything urgent is checked within one `URGENT_CHECK_INTERVAL`.
//! Only evidence of a crash starts a check sooner.

use std::time::Duration;

use crate::fenced::ABSENT_AFTER;

/// The interval of heartbeats while the metadata does not change, including their round trip. A healthy broker appears silent for up to two
/// intervals.
pub(crate) const PERIOD: Duration = klamm_peer::phase::PERIOD;
/// The shortest heartbeat silence on which the controller acts.
pub(crate) const SUSPECT_BROKER_AFTER: Duration = Duration::from_secs(1);
/// The interval between the controller's checks while something is urgent.
pub(crate) const URGENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The facts that decide how soon the controller checks the cluster again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckUrgency {
    /// The longest time since the last contact with a live broker.
    pub(crate) silence: Duration,
    /// True if the metadata has changed, a broker is leaving or was recently fenced, or the controller is cut off.
    pub(crate) is_unsettled: bool,
}

/// Returns the time until the controller's next check, or zero if it is due. The previous check ended at `last`, and `phase` is the first
/// shared wake-up after that.
pub(crate) fn time_until_next_check(
    last: Duration,
    phase: Duration,
    now: Duration,
    urgency: CheckUrgency,
) -> Duration {
    let needed = if urgency.is_unsettled {
        now
    } else {
        phase.min(now + SUSPECT_BROKER_AFTER.saturating_sub(urgency.silence))
    };
    needed.max(last + URGENT_CHECK_INTERVAL).saturating_sub(now)
}

/// The interval of the controller's keepalive writes to shard 0 while a silent or fenced broker may come back. A broker that can reach only
/// the store learns from them that there is a controller.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The keepalive interval once such a broker has been fenced for [`ABSENT_AFTER`]. It may still be able to reach the store.
const SLOW_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// A keepalive that is this late may be too late. This is less than the margin by which the followers' election timeout exceeds the
/// interval.
const KEEPALIVE_GRACE: Duration = Duration::from_millis(500);

/// Returns how often the controller must write to shard 0, so that brokers that can't reach it do not replace it. `silence` is the longest
/// silence of a live broker. `lost` is the time since the most recent fencing of a broker that may still be alive.
pub(crate) fn keepalive_interval(silence: Duration, lost: Option<Duration>) -> Option<Duration> {
    match silence > KEEPALIVE_INTERVAL || lost.is_some_and(|lost| lost <= ABSENT_AFTER) {
        true => Some(KEEPALIVE_INTERVAL),
        false => lost.map(|_| SLOW_KEEPALIVE_INTERVAL),
    }
}

/// Returns whether another broker may have replaced a controller whose last successful keepalive started `unwritten` ago.
pub(crate) fn may_be_replaced(interval: Option<Duration>, unwritten: Duration) -> bool {
    interval.is_some_and(|interval| unwritten > interval + KEEPALIVE_GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn controller_may_be_replaced_if_keepalives_fail_while_a_broker_is_silent() {
        // Columns: the case, the silence of live brokers, the time since a broker was fenced, the time since the last keepalive, and the
        // expected result.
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
            let interval = keepalive_interval(ms(silence), lost.map(ms));
            assert_eq!(may_be_replaced(interval, ms(unwritten)), doubts, "{case}");
        }
    }

    #[test]
    fn controller_ticks_only_while_urgent() {
        // Columns: the case, the times (last check, now, silence), `is_unsettled`, and the expected wait. The phase is at 5200
        // ms.
        let cases = [
            ("idle: the shared phase", [4800, 4802, 400], false, 398),
            ("the phase has come", [4800, 5201, 800], false, 0),
            ("the phase is too close", [5180, 5180, 400], false, 100),
            ("suspect before the phase", [4800, 4800, 700], false, 300),
            ("suspect within a tick", [4800, 4800, 960], false, 100),
            ("suspect", [4800, 4830, 2000], false, 70),
            ("a heartbeat reports a long silence", [4800, 5000, 1200], false, 0),
            ("a change just after a check", [4800, 4810, 480], true, 90),
            ("a change later", [4800, 5000, 680], true, 0),
        ];
        for (case, times, is_unsettled, wait) in cases {
            let [last, now, silence] = times.map(ms);
            let urgency = CheckUrgency { silence, is_unsettled };
            assert_eq!(time_until_next_check(last, ms(5200), now, urgency), ms(wait), "{case}");
        }
    }
}
