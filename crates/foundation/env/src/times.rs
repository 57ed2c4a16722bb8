//! How long something takes, counted in steps.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The ends of the steps, in seconds.
pub const STEPS_S: [f64; 12] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0, 5.0];

/// Counts how long something took. Any number of tasks may count and read.
#[derive(Debug, Default)]
pub struct Times {
    sum_us: AtomicU64,
    /// By [`STEPS_S`]; one more for all that took longer.
    steps: [AtomicU64; STEPS_S.len() + 1],
}

/// What was counted.
#[derive(Debug, Clone, PartialEq)]
pub struct Counted {
    /// How long all of it took, in seconds.
    pub sum_s: f64,
    /// How often it took how long: by [`STEPS_S`], and longer.
    pub steps: Vec<u64>,
}

impl Times {
    /// Counts one.
    pub fn count(&self, took: Duration) {
        let step = STEPS_S.partition_point(|end| *end < took.as_secs_f64());
        self.steps[step].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// What was counted so far.
    pub fn read(&self) -> Counted {
        let steps = self.steps.iter().map(|step| step.load(Relaxed)).collect();
        Counted { sum_s: self.sum_us.load(Relaxed) as f64 / 1e6, steps }
    }
}

impl Counted {
    /// How often it happened.
    pub fn count(&self) -> u64 {
        self.steps.iter().sum()
    }
}

#[test]
fn times_are_counted_in_steps() {
    let times = Times::default();
    [50, 100, 101, 60_000_000].into_iter().for_each(|us| times.count(Duration::from_micros(us)));
    let read = times.read();
    assert_eq!((read.count(), read.steps[0], read.steps[1], read.steps[12]), (4, 2, 1, 1));
    assert_eq!(read.sum_s, 60.000251);
}
