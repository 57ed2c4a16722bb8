//! Computes the size at which a local journal file is sealed (`docs/adr/0033`). Each segment costs an extent in memory for each partition
//! in it, and a read at each startup, so a shard that retains more data writes larger files. This module does no I/O.

/// A grown file is at most the shard's live data divided by this, which bounds the space that retention frees late.
const LIVE_BYTES_DIVISOR: u64 = 256;
/// A file grows to at most this multiple of the configured size.
const GROWTH_FACTOR_MAX: u64 = 16;
/// No file grows beyond this size, because the active file is replayed at startup.
const GROWN_FILE_BYTES_MAX: u64 = 1 << 30;
/// A file stops growing at this number of batches, because their positions stay in memory until it is sealed.
const GROWN_FILE_BATCHES_MAX: usize = 256 << 10;
/// A file stops growing at this number of batches of one partition, because each fetch decodes the index of a whole extent.
const PARTITION_BATCHES_MAX: usize = 4096;

/// Returns the size in bytes to which a local journal file may grow in a shard whose segments have `live_bytes` of live data. It is at
/// least `file_bytes`, the configured size.
pub fn grown_file_bytes(file_bytes: u64, live_bytes: u64) -> u64 {
    let bytes_max = file_bytes.saturating_mul(GROWTH_FACTOR_MAX).min(GROWN_FILE_BYTES_MAX);
    (live_bytes / LIVE_BYTES_DIVISOR).min(bytes_max).max(file_bytes)
}

/// Counts a shard's batches that are not sealed yet.
#[derive(Debug, Default)]
pub(super) struct UnsealedBatchCounts {
    batches: usize,
    /// The largest number of unsealed batches that any one partition has.
    partition_batches: usize,
}

impl UnsealedBatchCounts {
    /// Counts `added` more batches of a partition, which then has `total`.
    pub(super) fn add(&mut self, added: usize, total: usize) {
        self.batches += added;
        self.partition_batches = self.partition_batches.max(total);
    }

    /// Returns true if a file with these batches may grow beyond the configured size.
    pub(super) fn allows_file_growth(&self) -> bool {
        self.batches < GROWN_FILE_BATCHES_MAX && self.partition_batches < PARTITION_BATCHES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    #[test]
    fn files_grow_with_the_shard_up_to_a_limit() {
        for (configured, live, expected) in [
            (64 * MIB, 0, 64 * MIB),
            (64 * MIB, 16 * GIB, 64 * MIB),
            (64 * MIB, 64 * GIB, 256 * MIB),
            (64 * MIB, u64::MAX, GIB),
            (MIB, u64::MAX, 16 * MIB),
            (512 * MIB, u64::MAX, GIB),
            (16 * GIB, u64::MAX, 16 * GIB),
            (u64::MAX, 0, u64::MAX),
        ] {
            assert_eq!(grown_file_bytes(configured, live), expected, "{configured}, {live}");
        }
    }

    #[test]
    fn ten_terabytes_take_about_ten_thousand_segments() {
        let (mut live, mut segments) = (0, 0);
        while live < 10_000_000_000_000 {
            live += grown_file_bytes(64 * MIB, live);
            segments += 1;
        }
        assert!((10_000..10_100).contains(&segments), "{segments}");
    }

    #[test]
    fn file_with_many_batches_stops_growing() {
        let mut spread = UnsealedBatchCounts::default();
        for _ in 0..1023 {
            spread.add(256, 256);
        }
        assert!(spread.allows_file_growth());
        spread.add(256, 256);
        assert!(!spread.allows_file_growth());

        let mut skewed = UnsealedBatchCounts::default();
        skewed.add(PARTITION_BATCHES_MAX - 1, PARTITION_BATCHES_MAX - 1);
        assert!(skewed.allows_file_growth());
        skewed.add(1, PARTITION_BATCHES_MAX);
        assert!(!skewed.allows_file_growth());
    }
}
