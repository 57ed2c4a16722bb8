//! The controller's in-memory record of fenced brokers. It does no I/O.
//!
//! A fenced broker stays registered, as in Kafka: it gets its id back when it returns, and counts toward a new topic's replication factor.
//! Brokers without a fixed address never return, so these registrations are bounded in age and number.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;

/// A broker that has been fenced for this long is not expected back soon.
pub(crate) const ABSENT_AFTER: Duration = Duration::from_secs(60);
/// A broker that has been fenced for this long is unregistered.
const UNREGISTER_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// The maximum number of absent brokers that stay registered. Beyond it, the oldest are unregistered first.
const ABSENT_BROKERS_MAX: usize = 100;

struct FencedBroker {
    since: Duration,
    /// True if the broker shut down gracefully. Otherwise it may still be alive behind a network partition.
    has_left: bool,
}

#[derive(Default)]
pub(crate) struct FencedBrokers(BTreeMap<BrokerId, FencedBroker>);

impl FencedBrokers {
    /// Updates the set of fenced brokers, and returns those to unregister.
    pub(crate) fn update(&mut self, fenced: &[BrokerId], now: Duration) -> Vec<BrokerId> {
        self.0.retain(|id, _| fenced.contains(id));
        for id in fenced {
            self.0.entry(*id).or_insert(FencedBroker { since: now, has_left: false });
        }
        let all = self.0.iter().map(|(id, absence)| (absence.since, *id));
        let mut absent: Vec<_> = all.filter(|(since, _)| now > *since + ABSENT_AFTER).collect();
        absent.sort_unstable();
        let expired = absent.partition_point(|(since, _)| now > *since + UNREGISTER_AFTER);
        absent.truncate(expired.max(absent.len().saturating_sub(ABSENT_BROKERS_MAX)));
        absent.into_iter().map(|(_, id)| id).collect()
    }

    /// Records that a broker has shut down gracefully.
    pub(crate) fn record_graceful_shutdown(&mut self, id: BrokerId, now: Duration) {
        self.0.insert(id, FencedBroker { since: now, has_left: true });
    }

    /// Returns whether the broker has shut down or has been fenced for so long that calling it is pointless.
    pub(crate) fn is_absent(&self, id: BrokerId, now: Duration) -> bool {
        self.0.get(&id).is_some_and(|absence| absence.has_left || now > absence.since + ABSENT_AFTER)
    }

    /// Returns the most recent time at which a broker that may still be alive was fenced.
    pub(crate) fn last_unclean_fence_time(&self) -> Option<Duration> {
        self.0.values().filter(|absence| !absence.has_left).map(|absence| absence.since).max()
    }
}

#[test]
fn registrations_are_bounded_in_age_and_number() {
    let (mut fenced, hour) = (FencedBrokers::default(), Duration::from_secs(3600));
    assert!(fenced.update(&[7], hour).is_empty());
    let many: Vec<_> = (1..=101).collect();
    assert!(fenced.update(&many, 2 * hour).is_empty());
    assert_eq!(fenced.update(&many, 3 * hour), [7]);
    assert_eq!(fenced.update(&[1, 200], 3 * hour + UNREGISTER_AFTER), [1]);
    fenced.record_graceful_shutdown(200, 3 * hour + UNREGISTER_AFTER);
    assert_eq!(fenced.last_unclean_fence_time(), Some(2 * hour));
}
