//! Chooses the segments to merge next. This module does no I/O.
//!
//! The goal is that all segments together use at most [`SPACE_AMPLIFICATION_TENTHS_MAX`] tenths of the space that their live data needs, with as little
//! rewriting as possible. Every merge either frees at least a quarter of a segment or joins many small segments into one, so merging
//! terminates.

use std::ops::Range;

/// A segment that may be merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MergeCandidate {
    /// The segment's size in the store.
    pub(super) bytes: u64,
    /// The estimated size of the segment if it were rewritten with only its live data.
    pub(super) needed: u64,
    /// True if the segment is damaged. It can't be merged, and no merge can span it.
    pub(super) is_damaged: bool,
    /// True if a merge has written the segment. Its topics are then in separate parts, which a merge with a neighbor would copy again.
    pub(super) is_merged: bool,
}

/// Merging starts when the segments use more than this many tenths of the space that their live data needs.
const SPACE_AMPLIFICATION_TENTHS_MAX: u64 = 14;
/// A segment is worth rewriting on its own if its garbage is at least its size divided by this. If the segments together exceed
/// [`SPACE_AMPLIFICATION_TENTHS_MAX`], the worst of them always qualifies.
const REWRITE_GARBAGE_DIVISOR: u64 = 4;
/// When the disk is short of space, a segment is rewritten if its garbage is at least its size divided by this.
const PRESSURE_GARBAGE_DIVISOR: u64 = 10;
/// The minimum garbage for a merge under space pressure. Less may be the overhead of a small segment, which no merge removes.
const PRESSURE_GARBAGE_BYTES_MIN: u64 = 16 << 10;
/// The minimum number of adjacent small segments that are joined. A segment is small if this many of its size fit into one file.
const JOINED_SEGMENTS_MIN: usize = 8;

impl MergeCandidate {
    fn garbage(&self) -> u64 {
        self.bytes.saturating_sub(self.needed)
    }

    fn is_worth_rewriting(&self) -> bool {
        self.garbage() * REWRITE_GARBAGE_DIVISOR >= self.bytes
    }

    /// Returns true if the segment is merged only on its own: it was merged before, and what remains of it is not small.
    fn stays_alone(&self, file_bytes: u64) -> bool {
        self.is_merged && !is_joinable(self.needed, file_bytes)
    }

    /// Returns true if this segment has a higher share of garbage than `other`.
    fn has_higher_garbage_ratio(&self, other: &Self) -> bool {
        u128::from(self.garbage()) * u128::from(other.bytes)
            > u128::from(other.garbage()) * u128::from(self.bytes)
    }
}

/// Returns the run of adjacent segments to merge next, or None if no merge is needed. `segments` is in slot order. The result of merging
/// several segments is at most about `file_bytes`.
pub(super) fn choose(segments: &[MergeCandidate], file_bytes: u64) -> Option<Range<usize>> {
    let mergeable = || segments.iter().filter(|segment| !segment.is_damaged);
    let (bytes, needed) =
        mergeable().fold((0, 0), |(bytes, needed), segment| (bytes + segment.bytes, needed + segment.needed));
    if has_too_much_garbage(bytes - expiring_garbage(segments.iter().copied()), needed) {
        index_with_most_garbage(segments).map(|seed| extend_run(segments, seed, file_bytes))
    } else {
        first_run_of_small_segments(segments, file_bytes)
    }
}

/// Like [`choose`], for a disk that is short of space: less garbage justifies a merge, and no result exceeds about `bytes_max`.
pub(super) fn choose_run_under_space_pressure(
    segments: &[MergeCandidate],
    file_bytes: u64,
    bytes_max: u64,
) -> Option<Range<usize>> {
    let qualifies = |(_, segment): &(usize, &MergeCandidate)| {
        !segment.is_damaged
            && segment.needed <= bytes_max
            && segment.garbage() >= PRESSURE_GARBAGE_BYTES_MIN.max(segment.bytes / PRESSURE_GARBAGE_DIVISOR)
    };
    let worst = segments
        .iter()
        .enumerate()
        .filter(qualifies)
        .reduce(|worst, next| if next.1.has_higher_garbage_ratio(worst.1) { next } else { worst });
    let bytes_max = bytes_max.min(file_bytes);
    worst
        .map(|(seed, _)| extend_run(segments, seed, bytes_max))
        .or_else(|| first_run_of_small_segments(segments, bytes_max))
}

/// Returns true if segments of `bytes` in total, of which `needed` are live, should be merged to free space.
pub(super) fn has_too_much_garbage(bytes: u64, needed: u64) -> bool {
    bytes * 10 > needed * SPACE_AMPLIFICATION_TENTHS_MAX
}

/// Returns the garbage of the oldest of several segments, unless it was merged. It justifies no merge, because retention usually deletes the
/// rest of that segment next.
pub(super) fn expiring_garbage(mut segments: impl Iterator<Item = MergeCandidate>) -> u64 {
    match (segments.next(), segments.next()) {
        (Some(oldest), Some(_)) if !oldest.is_merged && !oldest.is_damaged => oldest.garbage(),
        _ => 0,
    }
}

/// Returns true if a segment is small enough to be joined with its neighbors.
pub(super) fn is_joinable(bytes: u64, file_bytes: u64) -> bool {
    bytes * JOINED_SEGMENTS_MIN as u64 <= file_bytes
}

fn index_with_most_garbage(segments: &[MergeCandidate]) -> Option<usize> {
    let mut worst: Option<usize> = None;
    for (index, segment) in segments.iter().enumerate().filter(|(_, segment)| !segment.is_damaged) {
        if worst.is_none_or(|worst| segment.has_higher_garbage_ratio(&segments[worst])) {
            worst = Some(index);
        }
    }
    worst.filter(|worst| segments[*worst].is_worth_rewriting())
}

/// Extends a merge from `seed` to the neighbors that have enough garbage themselves, or are no larger than the data that is rewritten
/// anyway. A neighbor of the second kind at least doubles in size, so each byte is rewritten this way only a few times.
fn extend_run(segments: &[MergeCandidate], seed: usize, file_bytes: u64) -> Range<usize> {
    let mut run = seed..seed + 1;
    if segments[seed].stays_alone(file_bytes) {
        return run;
    }
    let mut needed = segments[seed].needed;
    loop {
        let fits = |index: &usize| {
            let neighbor = &segments[*index];
            !neighbor.is_damaged
                && !neighbor.stays_alone(file_bytes)
                && needed + neighbor.needed <= file_bytes
                && (neighbor.is_worth_rewriting() || neighbor.needed <= needed)
        };
        let before = run.start.checked_sub(1).filter(fits);
        let after = Some(run.end).filter(|index| *index < segments.len()).filter(fits);
        let next = match (before, after) {
            (Some(before), Some(after)) if segments[before].has_higher_garbage_ratio(&segments[after]) => {
                before
            }
            (before, after) => match after.or(before) {
                Some(next) => next,
                None => return run,
            },
        };
        needed += segments[next].needed;
        run = run.start.min(next)..run.end.max(next + 1);
    }
}

/// Returns the first run of at least `JOINED_SEGMENTS_MIN` adjacent small segments.
fn first_run_of_small_segments(segments: &[MergeCandidate], file_bytes: u64) -> Option<Range<usize>> {
    let (mut run, mut needed) = (0..0, 0);
    for (index, segment) in segments.iter().enumerate() {
        let is_small = !segment.is_damaged && is_joinable(segment.bytes, file_bytes);
        if is_small && needed + segment.needed <= file_bytes {
            run.end = index + 1;
            needed += segment.needed;
            continue;
        }
        if run.len() >= JOINED_SEGMENTS_MIN {
            return Some(run);
        }
        (run, needed) = if is_small { (index..index + 1, segment.needed) } else { (index + 1..index + 1, 0) };
    }
    (run.len() >= JOINED_SEGMENTS_MIN).then_some(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the choice among segments given as (bytes, needed), for a file size of 100. A segment of 0 bytes stands for a damaged one.
    fn check(segments: &[(u64, u64)], expected: Option<Range<usize>>) {
        let candidate = |(bytes, needed): &(u64, u64)| match bytes {
            0 => MergeCandidate { bytes: 100, needed: 10, is_damaged: true, is_merged: false },
            _ => MergeCandidate { bytes: *bytes, needed: *needed, is_damaged: false, is_merged: false },
        };
        let candidates: Vec<_> = segments.iter().map(candidate).collect();
        assert_eq!(choose(&candidates, 100), expected, "{segments:?}");
    }

    #[test]
    fn tolerates_little_garbage() {
        check(&[], None);
        check(&[(100, 100), (100, 72), (100, 60)], None);
        check(&[(100, 72)], None);
        check(&[(100, 71)], Some(0..1));
    }

    #[test]
    fn retention_alone_causes_no_merge() {
        for (count, live) in (1..5).flat_map(|count| [1, 30, 70].map(|live| (count, live))) {
            check(&[&[(100, live)], &vec![(100, 98); count][..]].concat(), None);
        }
    }

    #[test]
    fn space_pressure_lowers_the_threshold_and_limits_the_result() {
        let choose_mib = |segments: &[(u64, u64)], mib_max: u64| {
            let candidate = |(bytes, needed): &(u64, u64)| MergeCandidate {
                bytes: bytes << 20,
                needed: needed << 20,
                is_damaged: false,
                is_merged: false,
            };
            choose_run_under_space_pressure(
                &Vec::from_iter(segments.iter().map(candidate)),
                100 << 20,
                mib_max << 20,
            )
        };
        assert_eq!(choose_mib(&[(100, 100), (100, 90), (100, 100)], 100), Some(1..2));
        assert_eq!(choose_mib(&[(100, 91)], 100), None);
        assert_eq!(choose_mib(&[(100, 10), (100, 10), (100, 10)], 25), Some(0..2));
        assert_eq!(choose_mib(&[(100, 30), (20, 15)], 25), Some(1..2));
    }

    #[test]
    fn merges_highest_garbage_ratio_first() {
        check(&[(100, 90), (100, 70), (100, 35), (100, 80)], Some(2..3));
        check(&[(100, 90), (200, 10), (100, 90)], Some(1..2));
        check(&[(100, 0)], Some(0..1));
    }

    #[test]
    fn includes_neighbors_that_are_worth_rewriting() {
        check(&[(100, 20), (100, 30), (100, 40)], Some(0..3));
        check(&[(100, 20), (100, 30), (100, 40), (100, 20)], Some(0..3));
        check(&[(100, 40), (100, 20), (100, 30), (100, 50)], Some(0..3));
        // A neighbor without garbage is included if it is no larger than the rest of the run.
        check(&[(20, 20), (30, 30), (100, 30)], Some(0..3));
        check(&[(20, 20), (31, 31), (100, 30)], Some(2..3));
        check(&[(41, 41), (30, 30), (100, 30)], Some(1..3));
    }

    #[test]
    fn a_merged_segment_joins_others_only_once_it_is_small() {
        let choose_among = |segments: &[(u64, u64)]| {
            let candidate = |&(bytes, needed): &(u64, u64)| MergeCandidate {
                bytes,
                needed,
                is_damaged: false,
                is_merged: bytes < 100,
            };
            choose(&Vec::from_iter(segments.iter().map(candidate)), 100)
        };
        assert_eq!(choose_among(&[(30, 30), (100, 30)]), Some(1..2));
        assert_eq!(choose_among(&[(12, 12), (100, 30)]), Some(0..2));
        assert_eq!(choose_among(&[(90, 20), (100, 30)]), Some(0..1));
        assert_eq!(choose_among(&[(90, 10), (100, 30)]), Some(0..2));
    }

    #[test]
    fn skips_damaged_segments() {
        check(&[(0, 0)], None);
        check(&[(100, 20), (0, 0), (100, 20)], Some(0..1));
        check(&[(100, 90), (0, 0), (100, 90)], None);
    }

    #[test]
    fn joins_runs_of_small_segments() {
        check(&[(5, 5); 7], None);
        check(&[(5, 5); 8], Some(0..8));
        check(&[(13, 13); 20], None);
        check(&[(12, 12); 20], Some(0..8));
        let mut segments = vec![(100, 100), (5, 5), (0, 0)];
        segments.extend([(5, 5); 30]);
        check(&segments, Some(3..23));
    }

    /// Simulates a shard's lifetime: files are added, their data expires at different rates, and merging must keep up.
    #[test]
    fn merging_terminates_and_bounds_space_and_write_amplification() {
        const FILE: u64 = 1000;
        for speed in 1..12 {
            // For each segment: its size, and its live bytes of a permanent topic, a slowly expiring one and a quickly expiring one.
            let mut segments: Vec<(u64, [u64; 3])> = Vec::new();
            let (mut produced, mut rewritten) = (0, 0);
            for round in 0..400_u64 {
                segments.push((FILE, [250, 350, 400]));
                produced += FILE;
                let count = segments.len();
                for (index, (_, parts)) in segments.iter_mut().enumerate() {
                    let age = (count - index) as u64;
                    for (part, life) in [(1, 20 * speed), (2, 2 * speed)] {
                        if (age + round).is_multiple_of(3) && age > life {
                            parts[part] = parts[part].saturating_sub(150);
                        }
                    }
                }
                for step in 0.. {
                    assert!(step < 100, "merging does not terminate");
                    let needed = |parts: &[u64; 3]| parts.iter().sum::<u64>();
                    let candidates: Vec<_> = segments
                        .iter()
                        .map(|(bytes, parts)| MergeCandidate {
                            bytes: *bytes,
                            needed: needed(parts),
                            is_damaged: false,
                            is_merged: *bytes != FILE,
                        })
                        .collect();
                    let Some(run) = choose(&candidates, FILE) else {
                        let (bytes, needed) =
                            candidates.iter().fold((0, 0), |sum, c| (sum.0 + c.bytes, sum.1 + c.needed));
                        let bytes = bytes - expiring_garbage(candidates.iter().copied());
                        assert!(bytes * 10 <= needed * SPACE_AMPLIFICATION_TENTHS_MAX);
                        break;
                    };
                    let mut parts = [0; 3];
                    for (_, some) in &segments[run.clone()] {
                        (0..3).for_each(|part| parts[part] += some[part]);
                    }
                    rewritten += needed(&parts);
                    segments.splice(run, [(needed(&parts), parts)]);
                }
            }
            assert!(rewritten * 10 < produced * 15, "{rewritten} of {produced} were rewritten");
            let small = segments.iter().filter(|(bytes, _)| *bytes * 8 <= FILE).count();
            assert!(small < 40 + segments.len() / 2, "{small} of {} are small", segments.len());
        }
    }
}
