//! The controller compares the wall clocks of all brokers, and finds the time on which a majority agrees (`docs/adr/0051`).

use std::{collections::BTreeMap, time::Duration};

use klamm_cluster::Cluster;
use klamm_env::{CLOCK_SKEW_MAX_MS, Clock as _, ClockAgreement, SteadyClock};
use klamm_model::BrokerId;

/// If a majority of the registered brokers is missing for this long, agreement among the live ones is enough. With a shared store, brokers
/// that are gone for good stay registered for days. By default, retention first runs five minutes after a start, by which time the other
/// brokers are back.
const MISSING_MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);

/// The wall clocks that the other brokers have reported.
#[derive(Default)]
pub(crate) struct PeerClocks {
    /// Each broker's wall time minus this broker's monotonic time, in milliseconds.
    offsets: BTreeMap<BrokerId, i64>,
    /// The monotonic time of the first comparison.
    started: Option<Duration>,
}

/// Finds `count` of the sorted `times` that are within the allowed clock skew of each other, and returns the earliest of them.
fn agreed_time(times: &[i64], count: usize) -> Option<i64> {
    let agree = |times: &&[i64]| times[0].abs_diff(times[count - 1]) <= CLOCK_SKEW_MAX_MS;
    times.windows(count).find(agree).map(|times| times[0])
}

impl PeerClocks {
    /// Records a broker's wall time. `now` is the monotonic time.
    pub(crate) fn report(&mut self, broker: BrokerId, wall_ms: i64, now: Duration) {
        self.offsets.insert(broker, wall_ms.saturating_sub(now.as_millis() as i64));
    }

    /// Compares the clocks of the live brokers, and sets the resulting cluster time on this broker's clock.
    pub(crate) fn update_cluster_time(&mut self, cluster: &Cluster, clock: &SteadyClock) {
        let (now, registered) = (clock.monotonic(), cluster.brokers().count());
        self.offsets.retain(|id, _| cluster.broker(*id).is_some_and(|broker| broker.is_live()));
        let others = self.offsets.values().map(|offset| offset.saturating_add(now.as_millis() as i64));
        let mut times: Vec<i64> = others.chain([clock.local_steady_ms()]).collect();
        times.sort_unstable();
        let has_waited = now >= *self.started.get_or_insert(now) + MISSING_MAJORITY_TIMEOUT;
        let was_agreed = matches!(clock.cluster_time(), ClockAgreement::Agreed(_));
        clock.set_cluster_time(match agreed_time(&times, registered / 2 + 1) {
            _ if registered <= 1 => ClockAgreement::Unchecked,
            Some(wall_ms) => ClockAgreement::Agreed(wall_ms),
            None if has_waited && !was_agreed && agreed_time(&times, times.len()).is_some() => {
                ClockAgreement::Unchecked
            }
            None => ClockAgreement::Disputed,
        });
    }
}

#[test]
fn a_majority_outvotes_clocks_on_both_sides() {
    const DAY_MS: i64 = 86_400_000;
    assert_eq!(agreed_time(&[5, 900, DAY_MS], 2), Some(5));
    assert_eq!(agreed_time(&[-DAY_MS, 5, 900], 2), Some(5));
    assert_eq!(agreed_time(&[-DAY_MS, 5, 7, 900, DAY_MS], 3), Some(5));
    assert_eq!(
        [agreed_time(&[5, DAY_MS], 2), agreed_time(&[5], 2), agreed_time(&[-DAY_MS, 5, DAY_MS], 2)],
        [None; 3]
    );
}
