//! Chooses the partition of a record as Java's default partitioner does: by the murmur2 hash of the key. Records without a key fill a batch
//! in one partition, and then move to another (KIP-480). It has no I/O: random numbers are passed as arguments.

/// Computes the murmur2 hash, as `org.apache.kafka.common.utils.Utils.murmur2` does.
pub fn murmur2(data: &[u8]) -> u32 {
    const MULTIPLIER: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;
    let mut hash = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        k ^= k >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ k.wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        for (i, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * i);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^ (hash >> 15)
}

/// Returns the partition for `key` in a topic with `count` partitions.
pub fn of_key(key: &[u8], count: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % count.max(1)
}

/// The sticky partitioner: it sends records without a key to one partition until `move_on` is called.
#[derive(Debug, Clone, Default)]
pub struct Sticky {
    partition: Option<usize>,
    /// Whether a batch was started in the current partition since the last move.
    has_begun: bool,
}

impl Sticky {
    /// Returns the current partition, out of `count`. `random` chooses the first one.
    pub fn partition(&mut self, count: usize, random: u64) -> usize {
        *self.partition.get_or_insert((random % count.max(1) as u64) as usize) % count.max(1)
    }

    /// Records that a batch starts in the current partition. Returns false if it is not the first batch there, so the caller should move
    /// on.
    pub fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.has_begun, true)
    }

    /// Switches to a random other partition. Call it when a batch is full.
    pub fn move_on(&mut self, count: usize, random: u64) {
        self.has_begun = false;
        if let Some(current) = self.partition
            && count > 1
        {
            self.partition = Some((current + 1 + (random % (count as u64 - 1)) as usize) % count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of Kafka's own `UtilsTest.testMurmur2`.
    #[test]
    fn murmur2_matches_java() {
        let check = |text: &str, hash: i32| assert_eq!(murmur2(text.as_bytes()) as i32, hash, "{text}");
        check("21", -973_932_308);
        check("foobar", -790_332_482);
        check("a-little-bit-long-string", -985_981_536);
        check("a-little-bit-longer-string", -1_486_304_829);
        check("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971);
        check("abc", 479_470_107);
    }

    #[test]
    fn keys_map_to_fixed_partitions() {
        assert_eq!(of_key(b"foobar", 6), ((-790_332_482i32) & 0x7fff_ffff) as usize % 6);
        assert_eq!(of_key(b"any", 1), 0);
    }

    #[test]
    fn sticky_moves_to_a_different_partition() {
        let mut sticky = Sticky::default();
        let mut seen = vec![sticky.partition(3, 7)];
        for random in 0..20 {
            assert_eq!(sticky.partition(3, random), *seen.last().unwrap());
            sticky.move_on(3, random / 2);
            let next = sticky.partition(3, 0);
            assert_ne!(next, *seen.last().unwrap());
            seen.push(next);
        }
        assert!((0..3).all(|partition| seen.contains(&partition)));
        sticky.move_on(1, 5);
        assert_eq!(Sticky::default().partition(1, 9), 0);
    }
}
