//! Decides when data is cold, and when it is scattered. This module does no I/O.

use std::{collections::VecDeque, ops::Range, time::Duration};

use klamm_model::Slot;

/// Reads of this size reach the sequential speed of a disk with 3,000 IOPS and 190 MB/s, so longer runs are not worth sorting.
pub(super) const SEQUENTIAL_RUN_BYTES: u64 = 64 << 10;
/// Sorting must replace at least this many reads by one.
pub(super) const SCATTERED_RUNS_MIN: u64 = 4;
/// Batches with a gap of up to this size form one run, because headers lie between neighboring batches.
const RUN_GAP_BYTES_MAX: u64 = 512;
const SAMPLES_PER_AGE: u32 = 8;

/// Returns true if reading these byte ranges of a file, in this order, takes many small reads.
pub(super) fn is_scattered(ranges: &[Range<u64>]) -> bool {
    let runs = ranges.chunk_by(|one, next| (one.end..=one.end + RUN_GAP_BYTES_MAX).contains(&next.start));
    let runs = runs.count() as u64;
    let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
    runs >= SCATTERED_RUNS_MIN && bytes < runs * SEQUENTIAL_RUN_BYTES
}

/// Tracks the slot that a journal had reached some time ago. Record timestamps can't tell, because producers choose them.
#[derive(Debug, Default)]
pub(super) struct ColdHorizon {
    /// Monotonic times that are younger than the age, each with the journal's slot at that time.
    samples: VecDeque<(Duration, Slot)>,
    cold_below: Slot,
}

impl ColdHorizon {
    /// Records that the journal has `reached` a slot by the monotonic time `now`. Returns a slot that it had reached at least `age` ago.
    pub(super) fn advance(&mut self, now: Duration, reached: Slot, age: Duration) -> Slot {
        if self.samples.back().is_none_or(|(at, _)| now.saturating_sub(*at) >= age / SAMPLES_PER_AGE) {
            self.samples.push_back((now, reached));
        }
        while let Some(&(at, slot)) = self.samples.front()
            && now.saturating_sub(at) >= age
        {
            self.cold_below = slot;
            self.samples.pop_front();
        }
        self.cold_below
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_short_runs_are_scattered() {
        let check = |count: u64, bytes: u64, stride: u64| {
            is_scattered(&(0..count).map(|n| n * stride..n * stride + bytes).collect::<Vec<_>>())
        };
        assert!(check(80, 4096, 200 * 4096));
        assert!(!check(80, 4096, 4200), "the batches are neighbors");
        assert!(!check(80, 1 << 20, 8 << 20), "the batches are large");
        assert!(!check(3, 4096, 200 * 4096), "sorting would save two reads");
    }

    #[test]
    fn the_horizon_trails_by_the_age_with_few_samples() {
        let (mut horizon, age) = (ColdHorizon::default(), Duration::from_secs(80));
        for second in 0..1000_u64 {
            let cold = horizon.advance(Duration::from_secs(second), Slot(second), age);
            assert_eq!(cold, Slot(second.saturating_sub(80) / 10 * 10));
            assert!(horizon.samples.len() <= SAMPLES_PER_AGE as usize);
        }
    }
}
