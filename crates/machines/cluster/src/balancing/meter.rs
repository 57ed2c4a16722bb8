//! Turns the counters that owners report into each shard's load in the last windows. A window counts only if every shard in use was
//! measured throughout, by one owner: a shard without a report must not pass for an idle one.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use klamm_model::{Epoch, ShardId};

use super::{Loads, WINDOWS};

/// A higher rate counts as this one, so that sums and products can't overflow.
const RATE_MAX: u128 = 1 << 40;

/// A shard's counter, as its owner reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The epoch in which the owner serves the shard.
    pub epoch: Epoch,
    /// The bytes that it has appended to the shard's journal.
    pub bytes: u64,
    /// When the controller got the report, by its monotonic clock.
    pub at: Duration,
}

impl Reading {
    /// Bytes per second since an earlier reading; None if that was of another ownership, or is the same one.
    fn rate_since(&self, start: &Self) -> Option<u64> {
        let bytes = self.bytes.checked_sub(start.bytes).filter(|_| self.epoch == start.epoch)?;
        let rate = (u128::from(bytes) * 1000).checked_div(self.at.checked_sub(start.at)?.as_millis())?;
        Some(rate.min(RATE_MAX) as u64)
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    readings: BTreeMap<ShardId, Reading>,
    /// When the current window began, and the readings then.
    began: Duration,
    at_start: BTreeMap<ShardId, Reading>,
    /// The rates in the last windows that followed each other without a gap, oldest first.
    windows: VecDeque<BTreeMap<ShardId, u64>>,
    /// The rates in the last complete window, however old it is.
    latest: BTreeMap<ShardId, u64>,
}

impl Meter {
    pub(super) fn report(&mut self, shard: ShardId, reading: Reading) {
        self.readings.insert(shard, reading);
    }

    /// Ends the current window if it is over, and says so.
    pub(super) fn end_window(&mut self, shards: &[ShardId], interval: Duration, now: Duration) -> bool {
        if now < self.began + interval {
            return false;
        }
        let rate = |id: &ShardId| Some((*id, self.readings.get(id)?.rate_since(self.at_start.get(id)?)?));
        let rates: Option<BTreeMap<ShardId, u64>> = shards.iter().map(rate).collect();
        match rates {
            Some(rates) => {
                self.latest.clone_from(&rates);
                if self.windows.len() == WINDOWS {
                    self.windows.pop_front();
                }
                self.windows.push_back(rates);
            }
            None => self.restart(),
        }
        self.began = now;
        self.at_start.clone_from(&self.readings);
        true
    }

    /// The windows so far justify no move.
    pub(super) fn restart(&mut self) {
        self.windows.clear();
    }

    /// None until there are enough windows.
    pub(super) fn loads(&self, shard: ShardId) -> Option<Loads> {
        let rates = self.windows.iter().map(|rates| rates.get(&shard).copied().unwrap_or_default());
        Loads::try_from(rates.collect::<Vec<u64>>()).ok()
    }

    /// A shard's last known rate.
    pub(super) fn latest(&self, shard: ShardId) -> u64 {
        self.latest.get(&shard).copied().unwrap_or_default()
    }

    /// The sum of those.
    pub(super) fn total(&self) -> u64 {
        self.latest.values().sum()
    }
}
