//! The size at which a local journal file is sealed (`docs/adr/0033`). Each segment costs an extent in memory for each partition in
//! it, and a read at each start, so a shard that keeps much writes larger files. Pure.

/// A file that has grown is at most this part of the shard's live data, which bounds what retention frees late.
const SHARD_PARTS: u64 = 256;
/// A file grows to at most this multiple of the configured size.
const GROWTH_MAX: u64 = 16;
/// No file grows beyond this size, because a start replays the active file.
const GROWN_BYTES_MAX: u64 = 1 << 30;
/// A file with so many batches stops growing, because their places are in memory until it is sealed.
const BATCHES_MAX: usize = 256 << 10;
/// A file with so many batches of one partition stops growing, because each fetch decodes the index of a whole extent.
const PARTITION_BATCHES_MAX: usize = 4096;

/// The size in bytes to which a local journal file may grow in a shard whose segments have `live_bytes`. It is at least `file_bytes`,
/// the configured size.
pub fn grown_file_bytes(file_bytes: u64, live_bytes: u64) -> u64 {
    let bytes_max = file_bytes.saturating_mul(GROWTH_MAX).min(GROWN_BYTES_MAX);
    (live_bytes / SHARD_PARTS).min(bytes_max).max(file_bytes)
}

/// Counts a shard's batches that are not sealed.
#[derive(Debug, Default)]
pub(super) struct Unsealed {
    batches: usize,
    /// The most that one partition has.
    partition_batches: usize,
}

impl Unsealed {
    /// Counts `added` more batches of a partition, which then has `total`.
    pub(super) fn add(&mut self, added: usize, total: usize) {
        self.batches += added;
        self.partition_batches = self.partition_batches.max(total);
    }

    /// Whether a file with these batches may grow beyond the configured size.
    pub(super) fn allows_growth(&self) -> bool {
        self.batches < BATCHES_MAX && self.partition_batches < PARTITION_BATCHES_MAX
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
    fn many_batches_end_the_growth() {
        let mut spread = Unsealed::default();
        for _ in 0..1023 {
            spread.add(256, 256);
        }
        assert!(spread.allows_growth());
        spread.add(256, 256);
        assert!(!spread.allows_growth());

        let mut skewed = Unsealed::default();
        skewed.add(PARTITION_BATCHES_MAX - 1, PARTITION_BATCHES_MAX - 1);
        assert!(skewed.allows_growth());
        skewed.add(1, PARTITION_BATCHES_MAX);
        assert!(!skewed.allows_growth());
    }
}
