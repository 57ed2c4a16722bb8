//! What the controller remembers of fenced brokers. Pure.
//!
//! A fenced broker stays registered, as in Kafka: it gets its id back, and counts for a new topic's replication factor. Brokers without
//! a fixed address never return, so registrations are bounded in age and number.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;

/// A broker that has been fenced for this long is not expected back soon.
pub(crate) const ABSENT: Duration = Duration::from_secs(60);
/// After this long it is unregistered.
const EXPIRED: Duration = Duration::from_secs(7 * 24 * 3600);
/// So are the absent brokers beyond this number, the oldest first.
const ABSENT_MAX: usize = 100;

struct Absence {
    since: Duration,
    /// It shut down in good order. Any other may be alive behind a network partition.
    has_left: bool,
}

#[derive(Default)]
pub(crate) struct Fenced(BTreeMap<BrokerId, Absence>);

impl Fenced {
    /// Takes note of which brokers are fenced now, and returns those to unregister.
    pub(crate) fn update(&mut self, fenced: &[BrokerId], now: Duration) -> Vec<BrokerId> {
        self.0.retain(|id, _| fenced.contains(id));
        for id in fenced {
            self.0.entry(*id).or_insert(Absence { since: now, has_left: false });
        }
        let all = self.0.iter().map(|(id, absence)| (absence.since, *id));
        let mut absent: Vec<_> = all.filter(|(since, _)| now > *since + ABSENT).collect();
        absent.sort_unstable();
        let expired = absent.partition_point(|(since, _)| now > *since + EXPIRED);
        absent.truncate(expired.max(absent.len().saturating_sub(ABSENT_MAX)));
        absent.into_iter().map(|(_, id)| id).collect()
    }

    /// A broker has shut down in good order.
    pub(crate) fn left(&mut self, id: BrokerId, now: Duration) {
        self.0.insert(id, Absence { since: now, has_left: true });
    }

    /// Whether it is not worth calling this broker.
    pub(crate) fn is_absent(&self, id: BrokerId, now: Duration) -> bool {
        self.0.get(&id).is_some_and(|absence| absence.has_left || now > absence.since + ABSENT)
    }

    /// When the last broker was fenced that may still be alive.
    pub(crate) fn last_lost(&self) -> Option<Duration> {
        self.0.values().filter(|absence| !absence.has_left).map(|absence| absence.since).max()
    }
}

#[test]
fn registrations_are_bounded_in_age_and_number() {
    let (mut fenced, hour) = (Fenced::default(), Duration::from_secs(3600));
    assert!(fenced.update(&[7], hour).is_empty());
    let many: Vec<_> = (1..=101).collect();
    assert!(fenced.update(&many, 2 * hour).is_empty());
    assert_eq!(fenced.update(&many, 3 * hour), [7]);
    assert_eq!(fenced.update(&[1, 200], 3 * hour + EXPIRED), [1]);
    fenced.left(200, 3 * hour + EXPIRED);
    assert_eq!(fenced.last_lost(), Some(2 * hour));
}
