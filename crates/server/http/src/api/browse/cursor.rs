//! The cursor of a scan, which lists the offsets that are still unread. The caller holds it as text, so the broker keeps no state between
//! steps.

use std::{collections::BTreeMap, fmt, ops::Range, str::FromStr};

/// The maximum window size of a backward scan, in offsets.
pub(super) const BACKWARD_WINDOW_OFFSETS_MAX: i64 = 1 << 24;
/// The most partitions that a topic can have. It bounds the memory of a parsed cursor.
const PARTITIONS_MAX: i32 = 100_000;

/// The position of a scan. Its text form is the window size, then `_PARTITION.START.END` for each partition, in order. Consecutive
/// partitions with the same offsets share one entry, `_FIRST-LAST.START.END`, because the text has to fit into a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The number of offsets per partition that a backward scan reads at a time.
    pub(super) window: i64,
    pub(super) unread: BTreeMap<i32, Range<i64>>,
}

impl Cursor {
    /// Creates a cursor with a small window, because records may be large.
    pub(super) fn new(unread: BTreeMap<i32, Range<i64>>) -> Self {
        Self { window: 8, unread }
    }

    /// Returns the number of unread offsets.
    pub(super) fn remaining(&self) -> i64 {
        self.unread.values().fold(0, |sum, range| sum.saturating_add(range.end - range.start))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.window)?;
        let entries = Vec::from_iter(&self.unread);
        for run in entries.chunk_by(|(before, one), (after, other)| **before + 1 == **after && one == other) {
            let ((first, range), (last, _)) = (run[0], run[run.len() - 1]);
            write!(f, "_{first}")?;
            if last != first {
                write!(f, "-{last}")?;
            }
            write!(f, ".{}.{}", range.start, range.end)?;
        }
        Ok(())
    }
}

/// The error for text that is not a valid cursor.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidCursor;

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let mut unread = BTreeMap::<i32, Range<i64>>::new();
        let mut add_entry = |part: &str| {
            let (partitions, range) = part.split_once('.')?;
            let (first, last) = partitions.split_once('-').unwrap_or((partitions, partitions));
            let (first, last): (i32, i32) = (first.parse().ok()?, last.parse().ok()?);
            let (start, end) = range.split_once('.')?;
            let range: Range<i64> = start.parse().ok()?..end.parse().ok()?;
            let next = unread.last_key_value().map_or(0, |(previous, _)| previous + 1);
            let is_valid = next <= first
                && (first..PARTITIONS_MAX).contains(&last)
                && (0..=range.end).contains(&range.start);
            is_valid.then(|| unread.extend((first..=last).map(|partition| (partition, range.clone()))))
        };
        let mut parts = text.split('_');
        let window = parts.next().and_then(|window| window.parse().ok());
        let window = window
            .filter(|window| (1..=BACKWARD_WINDOW_OFFSETS_MAX).contains(window))
            .ok_or(InvalidCursor)?;
        parts.try_for_each(&mut add_entry).ok_or(InvalidCursor)?;
        Ok(Self { window, unread })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_refuses_other_text() {
        let cursor = Cursor::new([(0, 3..5), (7, 0..i64::MAX)].into());
        assert_eq!(cursor.remaining(), i64::MAX);
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for text in [
            "",
            "0",
            "8_",
            "8_0.1",
            "8_0.2.1",
            "8_0.-1.1",
            "8_x.1.2",
            "8_2-1.0.0",
            "8_0-100000.0.0",
            "8_0-3.0.0_2.0.0",
        ] {
            assert_eq!(text.parse::<Cursor>(), Err(InvalidCursor), "{text}");
        }
    }

    #[test]
    fn idle_partitions_share_an_entry() {
        let unread = (0..PARTITIONS_MAX).map(|partition| (partition, 0..i64::from(partition == 5)));
        let cursor = Cursor::new(unread.collect());
        assert_eq!(cursor.to_string(), "8_0-4.0.0_5.0.1_6-99999.0.0");
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
}
