//! Lets a shard's tail grow while a consumer follows the producers at a distance (`docs/adr/0009`). This module does no I/O.
//!
//! Without such a consumer, a larger tail would only cost memory, and a page fault for each new page.

use std::collections::VecDeque;

use klamm_model::Slot;

/// A consumer that is further behind reads from the store.
const LAG_MS_MAX: i64 = 60_000;
const SAMPLE_INTERVAL_MS: i64 = 100;
/// A miss counts only if the shard is written this often. A backlog that no longer grows can't be brought into the tail.
const WRITE_GAP_MS_MAX: i64 = 1000;
/// In each such time, the wanted size shrinks by an eighth. A consumer that still needs it then misses a few batches, which restores it.
const SHRINK_INTERVAL_MS: i64 = 10_000;

/// The recent writes of a shard, and the reads that found them evicted.
#[derive(Debug, Default)]
pub(super) struct TailSize {
    /// The bytes of all batches so far.
    written: u64,
    written_at_ms: i64,
    /// The writes of the last [`LAG_MS_MAX`], oldest first.
    samples: VecDeque<Sample>,
    /// The longest distance of a miss from the end, in bytes, since the last write.
    missed: u64,
    wanted: u64,
    wanted_at_ms: i64,
}

#[derive(Debug)]
struct Sample {
    slot: Slot,
    time_ms: i64,
    written_before: u64,
}

impl TailSize {
    /// Returns the size at which the tail would serve the consumers that follow it.
    pub(super) fn wanted_bytes(&self) -> usize {
        usize::try_from(self.wanted).unwrap_or(usize::MAX)
    }

    /// Records that a consumer had to read a batch of this slot from the store.
    pub(super) fn on_miss(&mut self, slot: Slot) {
        if let Some(at) = self.samples.partition_point(|sample| sample.slot <= slot).checked_sub(1) {
            self.missed = self.missed.max(self.written - self.samples[at].written_before);
        }
    }

    /// Gives up the wanted size if the shard is no longer written. Returns true if there was one.
    pub(super) fn expire(&mut self, time_ms: i64) -> bool {
        time_ms.abs_diff(self.written_at_ms) >= LAG_MS_MAX.unsigned_abs()
            && std::mem::take(&mut self.wanted) > 0
    }

    /// Records an entry with this many `bytes` of batches. Its time is the wall clock's, and may go back. A consumer that is more than
    /// `bytes_max` behind gains nothing from the tail.
    pub(super) fn on_write(&mut self, slot: Slot, time_ms: i64, bytes: u64, bytes_max: u64) {
        self.expire(time_ms);
        let has_passed = |since_ms: i64, ms: i64| time_ms.abs_diff(since_ms) >= ms.unsigned_abs();
        let missed = std::mem::take(&mut self.missed);
        if !has_passed(self.written_at_ms, WRITE_GAP_MS_MAX) && missed + missed / 2 > self.wanted {
            (self.wanted, self.wanted_at_ms) = (missed + missed / 2, time_ms);
        } else if has_passed(self.wanted_at_ms, SHRINK_INTERVAL_MS) {
            let elapsed_ms = time_ms.abs_diff(self.wanted_at_ms).min(LAG_MS_MAX.unsigned_abs());
            for _ in 0..elapsed_ms / SHRINK_INTERVAL_MS.unsigned_abs() {
                self.wanted -= self.wanted / 8;
            }
            self.wanted_at_ms = time_ms;
        }
        let written = self.written;
        let is_outdated = |sample: &mut Sample| {
            has_passed(sample.time_ms, LAG_MS_MAX) || written - sample.written_before > bytes_max
        };
        while self.samples.pop_front_if(is_outdated).is_some() {}
        if self.samples.len() as i64 > LAG_MS_MAX / SAMPLE_INTERVAL_MS {
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|last| has_passed(last.time_ms, SAMPLE_INTERVAL_MS)) {
            self.samples.push_back(Sample { slot, time_ms, written_before: self.written });
        }
        (self.written, self.written_at_ms) = (self.written + bytes, time_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY_BYTES: u64 = 1000;
    const BYTES_MAX: u64 = 3000 * ENTRY_BYTES;

    /// A shard that writes an entry each 10 ms, and whose tail has 10 entries unless more are wanted.
    #[derive(Default)]
    struct Shard {
        size: TailSize,
        end: u64,
        resident: u64,
    }

    impl Shard {
        /// Returns how many entries a consumer misses that is `lag` entries behind.
        fn run(&mut self, seconds: u64, lag: u64) -> u64 {
            let mut misses = 0;
            for _ in 0..seconds * 100 {
                self.size.on_write(Slot(self.end), self.end as i64 * 10, ENTRY_BYTES, BYTES_MAX);
                self.end += 1;
                self.resident = (self.resident + 1).min(10.max(self.size.wanted / ENTRY_BYTES));
                if lag > self.resident && lag <= self.end {
                    self.size.on_miss(Slot(self.end - lag));
                    misses += 1;
                }
            }
            misses
        }
    }

    #[test]
    fn the_tail_grows_for_a_lagging_consumer_and_shrinks_after_it() {
        let mut shard = Shard::default();
        assert_eq!((shard.run(100, 1), shard.resident), (0, 10));
        assert!(shard.run(10, 500) <= 500, "it misses only what was evicted before");
        assert!(shard.run(600, 500) < 600 * 100 / 50, "few misses keep the size");
        assert!(shard.resident <= 800);
        shard.run(600, 1);
        assert_eq!(shard.resident, 10);
    }

    #[test]
    fn the_size_expires_a_minute_after_the_last_write() {
        let mut shard = Shard::default();
        shard.run(20, 500);
        assert_eq!([70_000, 80_000, 90_000].map(|time_ms| shard.size.expire(time_ms)), [false, true, false]);
        assert_eq!(shard.size.wanted_bytes(), 0);
    }

    #[test]
    fn rare_writes_do_not_slow_the_shrinking() {
        let mut shard = Shard::default();
        shard.run(20, 500);
        let before = shard.size.wanted;
        for write in 1..=7 {
            shard.size.on_write(Slot(shard.end + write), 20_000 + write as i64 * 30_000, 1, BYTES_MAX);
        }
        assert!(shard.size.wanted < before / 15, "{} of {before}", shard.size.wanted);
    }

    #[test]
    fn old_data_and_a_finished_backlog_do_not_count() {
        let mut shard = Shard::default();
        shard.run(200, 7000);
        shard.run(100, 4000);
        assert_eq!(shard.resident, 10);
        shard.size.on_miss(Slot(shard.end - 500));
        shard.size.on_write(Slot(shard.end), shard.end as i64 * 10 + 2000, ENTRY_BYTES, BYTES_MAX);
        assert_eq!(shard.size.wanted_bytes(), 0);
    }

    #[test]
    fn a_clock_that_jumps_leaves_the_samples_bounded() {
        let mut size = TailSize::default();
        for slot in 0..5000 {
            size.on_write(
                Slot(slot),
                [0, 500, i64::MAX, i64::MIN][(slot % 2 + slot / 4000 * 2) as usize],
                1,
                BYTES_MAX,
            );
            assert!(size.samples.len() <= 601);
        }
    }
}
