//! Measures in time how far a follower is behind, as Kafka's `replica.lag.time.max.ms` does. Pure.

use std::time::Duration;

/// A follower that needs longer to reach an earlier end of the leader's log is out of sync.
const LAG_TIME_MAX: Duration = Duration::from_secs(10);

/// A follower's progress toward the end that the leader's log had at one moment.
#[derive(Default)]
pub(crate) struct Lag {
    target: Option<(u64, Duration)>,
    is_late: bool,
}

impl Lag {
    /// Returns whether the follower keeps up. One that was late must reach a new target in time.
    pub(crate) fn keeps_up(&mut self, matched: u64, last: u64, now: Duration) -> bool {
        let (index, since) = *self.target.get_or_insert((last, now));
        let is_overdue = now > since + LAG_TIME_MAX;
        self.is_late = matched < last && (is_overdue || self.is_late && matched < index);
        if matched >= index.min(last) {
            self.target = (matched < last).then_some((last, now));
        }
        !self.is_late
    }
}

#[test]
fn a_follower_that_responds_but_receives_nothing_falls_out_of_sync() {
    let mut lag = Lag::default();
    // Columns: the second, the follower's index, the leader's, and whether the follower keeps up.
    let steps = [
        (0, 5, 5, true),
        (60, 5, 6, true),
        (70, 5, 7, true),
        (71, 5, 8, false),
        (72, 6, 9, false),
        (73, 9, 10, true),
    ];
    for (second, matched, last, expected) in steps {
        assert_eq!(lag.keeps_up(matched, last, Duration::from_secs(second)), expected, "at {second}");
    }
}
