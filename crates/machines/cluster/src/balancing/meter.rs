//! Converts the byte counters that owners report into each shard's write rate in the last measurement windows. A window counts only if
//! every shard in use was measured throughout it by one owner, so that a shard without a report is not mistaken for an idle one.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use klamm_model::{Epoch, ShardId};

use super::{MEASUREMENT_WINDOWS, WindowRates};

/// Rates are capped at this value, so that their sums and products can't overflow.
const RATE_MAX: u128 = 1 << 40;

/// A sample of a shard's write counter, as its owner reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterReading {
    /// The epoch in which the owner serves the shard.
    pub epoch: Epoch,
    /// The bytes that the owner has appended to the shard's journal.
    pub bytes: u64,
    /// The time at which the controller received the report, by its monotonic clock.
    pub at: Duration,
}

impl CounterReading {
    /// Returns the bytes per second since an earlier reading. None if that reading is from another epoch, or no time has passed.
    fn rate_since(&self, start: &Self) -> Option<u64> {
        let bytes = self.bytes.checked_sub(start.bytes).filter(|_| self.epoch == start.epoch)?;
        let rate = (u128::from(bytes) * 1000).checked_div(self.at.checked_sub(start.at)?.as_millis())?;
        Some(rate.min(RATE_MAX) as u64)
    }
}

#[derive(Debug, Default)]
pub(super) struct WriteRateMeter {
    readings: BTreeMap<ShardId, CounterReading>,
    /// The time at which the current window started. `start_readings` has the readings at that time.
    window_start: Duration,
    start_readings: BTreeMap<ShardId, CounterReading>,
    /// The shards' rates in the latest consecutive complete windows, oldest first.
    windows: VecDeque<BTreeMap<ShardId, u64>>,
    /// The rates in the last complete window, however old it is.
    latest_rates: BTreeMap<ShardId, u64>,
    /// The rates of the shards that were measured in the last window, even if others were not.
    partial_rates: BTreeMap<ShardId, u64>,
    windows_closed: u64,
}

impl WriteRateMeter {
    pub(super) fn report(&mut self, shard: ShardId, reading: CounterReading) {
        self.readings.insert(shard, reading);
    }

    /// Closes the current window if its interval has elapsed. Returns true if it did.
    pub(super) fn close_window(&mut self, shards: &[ShardId], interval: Duration, now: Duration) -> bool {
        if now < self.window_start + interval {
            return false;
        }
        let rate =
            |id: &ShardId| Some((*id, self.readings.get(id)?.rate_since(self.start_readings.get(id)?)?));
        let rates: Option<BTreeMap<ShardId, u64>> = shards.iter().map(rate).collect();
        self.partial_rates = shards.iter().filter_map(rate).collect();
        self.windows_closed += 1;
        match rates {
            Some(rates) => {
                self.latest_rates.clone_from(&rates);
                if self.windows.len() == MEASUREMENT_WINDOWS {
                    self.windows.pop_front();
                }
                self.windows.push_back(rates);
            }
            None => self.discard_windows(),
        }
        self.window_start = now;
        self.start_readings.clone_from(&self.readings);
        true
    }

    /// Discards the windows measured so far, so that they can't justify a move.
    pub(super) fn discard_windows(&mut self) {
        self.windows.clear();
    }

    /// Returns a shard's rate in each window, or None until there are enough windows.
    pub(super) fn loads(&self, shard: ShardId) -> Option<WindowRates> {
        let rates = self.windows.iter().map(|rates| rates.get(&shard).copied().unwrap_or_default());
        WindowRates::try_from(rates.collect::<Vec<u64>>()).ok()
    }

    /// Returns a shard's last known rate.
    pub(super) fn latest_rate(&self, shard: ShardId) -> u64 {
        self.latest_rates.get(&shard).copied().unwrap_or_default()
    }

    /// Returns a shard's rate in the last window, or 0 if it was not measured there.
    pub(super) fn measured_rate(&self, shard: ShardId) -> u64 {
        self.partial_rates.get(&shard).copied().unwrap_or_default()
    }

    pub(super) fn windows_closed(&self) -> u64 {
        self.windows_closed
    }

    /// Returns the sum of the last known rates of all shards.
    pub(super) fn total_rate(&self) -> u64 {
        self.latest_rates.values().sum()
    }
}
