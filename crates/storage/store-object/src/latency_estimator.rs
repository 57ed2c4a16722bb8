//! How long calls usually take, and so when one is worth sending again. Pure: times come in as arguments.
//! Invariant: no more than one call in [`ONE_IN`] is sent again over time, so a store that is slow for all gets little more to do.

use std::time::Duration;

/// No call is sent again before this time, however fast the store is.
const FLOOR: Duration = Duration::from_millis(50);
/// Bytes take time, so calls are compared with those of their size: up to 16 KiB, up to 64 KiB, and so on by four.
const SIZES: usize = 8;
const SMALLEST_BITS: u32 = 14;
/// How many calls of a size must be known before one of them is sent again.
const KNOWN_MIN: u32 = 16;
/// A new time counts for one in so many: what was usual is forgotten after a few times as many calls.
const MEMORY: u32 = 64;
/// "Much longer than usual" is the mean and so many mean deviations, as for TCP's retransmissions (RFC 6298).
/// Of the times of S3, about one in sixty is longer.
const DEVIATIONS: f64 = 4.0;
/// And at least half as long again, where all calls take the same time.
const DEVIATION_MIN: f64 = 0.5 / DEVIATIONS;
/// One call in so many may be sent again.
const ONE_IN: f64 = 20.0;
/// So many may be sent again at once after a quiet time.
const AT_ONCE: f64 = 4.0;

/// The times of one kind of call.
#[derive(Debug, Clone)]
pub(crate) struct LatencyEstimator {
    sizes: [Times; SIZES],
    /// How many calls may be sent again now.
    spare: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Times {
    known: u32,
    mean: f64,
    deviation: f64,
}

impl Default for LatencyEstimator {
    fn default() -> Self {
        Self { sizes: Default::default(), spare: AT_ONCE }
    }
}

fn size_class(bytes: u64) -> usize {
    let above = u64::BITS - (bytes.saturating_sub(1) >> SMALLEST_BITS).leading_zeros();
    (above.div_ceil(2) as usize).min(SIZES - 1)
}

impl LatencyEstimator {
    /// After how long a call with so many bytes takes much longer than usual. None while too little is known.
    pub(crate) fn long(&self, bytes: u64) -> Option<Duration> {
        let times = &self.sizes[size_class(bytes)];
        let deviation = times.deviation.max(DEVIATION_MIN * times.mean);
        (times.known >= KNOWN_MIN)
            .then(|| Duration::from_secs_f64(times.mean + DEVIATIONS * deviation).max(FLOOR))
    }

    /// A call with so many bytes was answered after this time.
    pub(crate) fn answered(&mut self, bytes: u64, after: Duration) {
        let (times, seconds) = (&mut self.sizes[size_class(bytes)], after.as_secs_f64());
        times.known = (times.known + 1).min(MEMORY);
        // The first ones give a plain average.
        let weight = 1.0 / f64::from(times.known);
        if times.known > 1 {
            times.deviation += weight * ((seconds - times.mean).abs() - times.deviation);
        }
        times.mean += weight * (seconds - times.mean);
        self.spare = (self.spare + 1.0 / ONE_IN).min(AT_ONCE);
    }

    /// Whether a call may be sent again now; if so, it counts as sent.
    pub(crate) fn send_again(&mut self) -> bool {
        let may = self.spare >= 1.0;
        if may {
            self.spare -= 1.0;
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn after(
        estimator: &mut LatencyEstimator,
        bytes: u64,
        times: impl IntoIterator<Item = u64>,
    ) -> Option<u128> {
        times.into_iter().for_each(|time| estimator.answered(bytes, ms(time)));
        estimator.long(bytes).map(|long| long.as_millis())
    }

    #[test]
    fn sizes_by_four() {
        let classes =
            [0, 1, 16 * KIB, 16 * KIB + 1, 64 * KIB, 64 * KIB + 1, 256 * KIB, 1 << 20, 4 << 20, 1 << 40];
        assert_eq!(classes.map(size_class), [0, 0, 0, 1, 1, 2, 2, 3, 4, 7]);
    }

    #[test]
    fn nothing_is_long_while_little_is_known() {
        let mut estimator = LatencyEstimator::default();
        assert_eq!(after(&mut estimator, 1, [100; 15]), None);
        assert_eq!(after(&mut estimator, 1, [100; 1]), Some(150));
        assert_eq!(estimator.long(1 << 20), None, "of another size nothing is known");
    }

    #[test]
    fn a_fast_store_has_the_floor() {
        assert_eq!(after(&mut LatencyEstimator::default(), 1, [1; 100]), Some(50));
    }

    #[test]
    fn scattered_times_make_it_longer() {
        let long = after(&mut LatencyEstimator::default(), 1, [60, 100].repeat(100)).unwrap();
        assert!((155..=165).contains(&long), "80 and 4 times 20: {long}");
    }

    #[test]
    fn what_was_usual_is_forgotten() {
        let mut estimator = LatencyEstimator::default();
        after(&mut estimator, 1, [60; 1000]);
        let one = after(&mut estimator, 1, [1000]).unwrap();
        assert!(one < 150, "one slow call changes little: {one}");
        let slower = after(&mut estimator, 1, [300; 500]).unwrap();
        assert!((445..=460).contains(&slower), "{slower}");
        let faster = after(&mut estimator, 1, [60; 500]).unwrap();
        assert!((90..=100).contains(&faster), "{faster}");
    }

    #[test]
    fn few_are_sent_again() {
        let mut estimator = LatencyEstimator::default();
        let mut again = 0;
        for _ in 0..1000 {
            estimator.answered(1, ms(60));
            again += u32::from(estimator.send_again());
        }
        assert!((50..=54).contains(&again), "one in twenty, and four at once: {again}");
    }
}
