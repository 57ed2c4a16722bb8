//! Latency histograms with fixed buckets.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The inclusive upper bounds of the latency buckets, in seconds.
pub const LATENCY_BUCKET_BOUNDS_S: [f64; 12] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0, 5.0];

/// A latency histogram. Any number of tasks may record and read concurrently.
#[derive(Debug, Default)]
pub struct LatencyHistogram {
    sum_us: AtomicU64,
    /// One counter for each bound in [`LATENCY_BUCKET_BOUNDS_S`], and a last one for longer durations.
    steps: [AtomicU64; LATENCY_BUCKET_BOUNDS_S.len() + 1],
}

/// A snapshot of a latency histogram.
#[derive(Debug, Clone, PartialEq)]
pub struct Counted {
    /// The sum of all recorded durations, in seconds.
    pub sum_s: f64,
    /// The count of each bucket, not cumulative: one for each bound in [`LATENCY_BUCKET_BOUNDS_S`], and a last one for longer durations.
    pub steps: Vec<u64>,
}

impl LatencyHistogram {
    /// Records one duration.
    pub fn count(&self, duration: Duration) {
        let bucket = LATENCY_BUCKET_BOUNDS_S.partition_point(|end| *end < duration.as_secs_f64());
        self.steps[bucket].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns a snapshot of the histogram.
    pub fn read(&self) -> Counted {
        let steps = self.steps.iter().map(|step| step.load(Relaxed)).collect();
        Counted { sum_s: self.sum_us.load(Relaxed) as f64 / 1e6, steps }
    }
}

impl Counted {
    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.steps.iter().sum()
    }
}

#[test]
fn durations_are_counted_in_buckets() {
    let times = LatencyHistogram::default();
    [50, 100, 101, 60_000_000].into_iter().for_each(|us| times.count(Duration::from_micros(us)));
    let read = times.read();
    assert_eq!((read.count(), read.steps[0], read.steps[1], read.steps[12]), (4, 2, 1, 1));
    assert_eq!(read.sum_s, 60.000251);
}
