//! Estimates the usual latency of calls, to decide when a call is worth hedging. Pure: durations are passed in as arguments.
//! Invariant: over time, at most one call in `CALLS_PER_HEDGE` is hedged, so a store that is slow for all calls gets little extra load.

use std::time::Duration;

/// No call is hedged before this time has passed, however fast the store is.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(50);
/// The number of size classes: up to 16 KiB, up to 64 KiB, and so on by factors of four. Latency depends on size, so each class has its own
/// estimate.
const SIZE_CLASSES: usize = 8;
const SMALLEST_CLASS_BYTES_LOG2: u32 = 14;
/// The number of latency samples that a size class needs before its calls are hedged.
const SAMPLES_BEFORE_HEDGING_MIN: u32 = 16;
/// The window of the moving average: a new sample has a weight of one over this number. Old samples fade after a few windows.
const MOVING_AVERAGE_SAMPLES: u32 = 64;
/// A call is hedged after the mean latency plus this many mean deviations, as for TCP's retransmissions (RFC 6298). About one in sixty
/// calls to S3 takes longer.
const HEDGE_DELAY_DEVIATIONS: f64 = 4.0;
/// The lowest deviation, as a fraction of the mean. Even if all calls take the same time, none is hedged before 1.5 times the mean.
const RELATIVE_DEVIATION_MIN: f64 = 0.5 / HEDGE_DELAY_DEVIATIONS;
/// The number of completed calls that earn the budget for one hedge.
const CALLS_PER_HEDGE: f64 = 20.0;
/// The most hedges that the budget can hold, and so the largest burst after a quiet period.
const HEDGE_BUDGET_MAX: f64 = 4.0;

/// The latency estimates and the hedge budget for one kind of call.
#[derive(Debug, Clone)]
pub(crate) struct LatencyEstimator {
    size_classes: [LatencyStats; SIZE_CLASSES],
    /// The number of calls that may be hedged now.
    hedge_budget: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct LatencyStats {
    samples: u32,
    mean: f64,
    deviation: f64,
}

impl Default for LatencyEstimator {
    fn default() -> Self {
        Self { size_classes: Default::default(), hedge_budget: HEDGE_BUDGET_MAX }
    }
}

fn size_class(bytes: u64) -> usize {
    let above = u64::BITS - (bytes.saturating_sub(1) >> SMALLEST_CLASS_BYTES_LOG2).leading_zeros();
    (above.div_ceil(2) as usize).min(SIZE_CLASSES - 1)
}

impl LatencyEstimator {
    /// Returns how long to wait before hedging a call of `bytes` bytes, or None while its size class has too few samples.
    pub(crate) fn hedge_delay(&self, bytes: u64) -> Option<Duration> {
        let stats = &self.size_classes[size_class(bytes)];
        let deviation = stats.deviation.max(RELATIVE_DEVIATION_MIN * stats.mean);
        (stats.samples >= SAMPLES_BEFORE_HEDGING_MIN).then(|| {
            Duration::from_secs_f64(stats.mean + HEDGE_DELAY_DEVIATIONS * deviation).max(HEDGE_DELAY_MIN)
        })
    }

    /// Records that a call of `bytes` bytes got its response after `latency`.
    pub(crate) fn record(&mut self, bytes: u64, latency: Duration) {
        let (stats, seconds) = (&mut self.size_classes[size_class(bytes)], latency.as_secs_f64());
        stats.samples = (stats.samples + 1).min(MOVING_AVERAGE_SAMPLES);
        // Until the window is full, this is a plain average.
        let weight = 1.0 / f64::from(stats.samples);
        if stats.samples > 1 {
            stats.deviation += weight * ((seconds - stats.mean).abs() - stats.deviation);
        }
        stats.mean += weight * (seconds - stats.mean);
        self.hedge_budget = (self.hedge_budget + 1.0 / CALLS_PER_HEDGE).min(HEDGE_BUDGET_MAX);
    }

    /// Takes one hedge from the budget. Returns false if the budget is exhausted.
    pub(crate) fn try_spend_hedge_budget(&mut self) -> bool {
        let has_budget = self.hedge_budget >= 1.0;
        if has_budget {
            self.hedge_budget -= 1.0;
        }
        has_budget
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn delay_ms_after(
        estimator: &mut LatencyEstimator,
        bytes: u64,
        times: impl IntoIterator<Item = u64>,
    ) -> Option<u128> {
        times.into_iter().for_each(|time| estimator.record(bytes, ms(time)));
        estimator.hedge_delay(bytes).map(|delay| delay.as_millis())
    }

    #[test]
    fn size_classes_grow_by_factors_of_four() {
        let classes =
            [0, 1, 16 * KIB, 16 * KIB + 1, 64 * KIB, 64 * KIB + 1, 256 * KIB, 1 << 20, 4 << 20, 1 << 40];
        assert_eq!(classes.map(size_class), [0, 0, 0, 1, 1, 2, 2, 3, 4, 7]);
    }

    #[test]
    fn does_not_hedge_with_too_few_samples() {
        let mut estimator = LatencyEstimator::default();
        assert_eq!(delay_ms_after(&mut estimator, 1, [100; 15]), None);
        assert_eq!(delay_ms_after(&mut estimator, 1, [100; 1]), Some(150));
        assert_eq!(estimator.hedge_delay(1 << 20), None, "of another size nothing is known");
    }

    #[test]
    fn fast_store_gets_the_minimum_delay() {
        assert_eq!(delay_ms_after(&mut LatencyEstimator::default(), 1, [1; 100]), Some(50));
    }

    #[test]
    fn latency_variance_lengthens_the_delay() {
        let delay = delay_ms_after(&mut LatencyEstimator::default(), 1, [60, 100].repeat(100)).unwrap();
        assert!((155..=165).contains(&delay), "80 and 4 times 20: {delay}");
    }

    #[test]
    fn estimate_follows_changes_in_latency() {
        let mut estimator = LatencyEstimator::default();
        delay_ms_after(&mut estimator, 1, [60; 1000]);
        let one = delay_ms_after(&mut estimator, 1, [1000]).unwrap();
        assert!(one < 150, "one slow call changes little: {one}");
        let slower = delay_ms_after(&mut estimator, 1, [300; 500]).unwrap();
        assert!((445..=460).contains(&slower), "{slower}");
        let faster = delay_ms_after(&mut estimator, 1, [60; 500]).unwrap();
        assert!((90..=100).contains(&faster), "{faster}");
    }

    #[test]
    fn budget_limits_the_hedge_rate() {
        let mut estimator = LatencyEstimator::default();
        let mut hedges = 0;
        for _ in 0..1000 {
            estimator.record(1, ms(60));
            hedges += u32::from(estimator.try_spend_hedge_budget());
        }
        assert!((50..=54).contains(&hedges), "one in twenty, and four at once: {hedges}");
    }
}
