//! Decides when data is cold. This module does no I/O.

use std::{collections::VecDeque, time::Duration};

use klamm_model::Slot;

const SAMPLES_PER_AGE: u32 = 8;

/// Tracks the slot that a journal had reached some time ago. Record timestamps can't tell, because producers choose them.
#[derive(Debug, Default)]
pub(super) struct ColdHorizon {
    /// Monotonic times that are younger than the age, each with the journal's slot at that time.
    samples: VecDeque<(Duration, Slot)>,
    cold_below: Slot,
}

impl ColdHorizon {
    /// Returns the last result of [`Self::advance`].
    pub(super) fn cold_below(&self) -> Slot {
        self.cold_below
    }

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
    fn the_horizon_trails_by_the_age_with_few_samples() {
        let (mut horizon, age) = (ColdHorizon::default(), Duration::from_secs(80));
        for second in 0..1000_u64 {
            let cold = horizon.advance(Duration::from_secs(second), Slot(second), age);
            assert_eq!(cold, Slot(second.saturating_sub(80) / 10 * 10));
            assert!(horizon.samples.len() <= SAMPLES_PER_AGE as usize);
        }
    }
}
