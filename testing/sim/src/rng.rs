//! Seeded randomness. Every part of a run has its own generator, so that an extra draw in one part does not affect the others.

use std::ops::Range;

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};

/// A source of decisions: the same seed and name give the same numbers.
#[derive(Debug, Clone)]
pub struct Rng(ChaCha8Rng);

impl Rng {
    /// The generator of one part of a run.
    pub fn new(seed: u64, part: &str) -> Self {
        Self(ChaCha8Rng::seed_from_u64(twox_hash::XxHash3_64::oneshot_with_seed(seed, part.as_bytes())))
    }

    /// A number in a range that is not empty.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "the range is not empty");
        range.start + self.0.next_u64() % (range.end - range.start)
    }

    /// True once in `times` draws.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.within(0..times) == 0
    }

    /// One of several.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.within(0..of.len() as u64) as usize]
    }

    /// Random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_independent_and_reproducible() {
        let draws = |seed, part| {
            let mut rng = Rng::new(seed, part);
            (0..8).map(|_| rng.within(3..1000)).collect::<Vec<_>>()
        };
        assert_eq!(draws(1, "disk"), draws(1, "disk"));
        assert_ne!(draws(1, "disk"), draws(2, "disk"));
        assert_ne!(draws(1, "disk"), draws(1, "net"));
        assert!(draws(7, "x").iter().all(|draw| (3..1000).contains(draw)));
    }
}
