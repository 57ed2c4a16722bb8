//! The cursor of a scan, which lists the offsets that are still unread. The caller holds it as text, so the broker keeps no state between
//! steps.

use std::{collections::BTreeMap, fmt, ops::Range, str::FromStr};

/// The maximum window size of a backward scan, in offsets.
pub(super) const BACKWARD_WINDOW_OFFSETS_MAX: i64 = 1 << 24;

/// The position of a scan. Its text form is the window size, then `_PARTITION.START.END` for each partition.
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
        self.unread
            .iter()
            .try_for_each(|(partition, range)| write!(f, "_{partition}.{}.{}", range.start, range.end))
    }
}

/// The error for text that is not a valid cursor.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidCursor;

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let entry = |part: &str| {
            let (partition, range) = part.split_once('.')?;
            let (start, end) = range.split_once('.')?;
            let range: Range<i64> = start.parse().ok()?..end.parse().ok()?;
            (0..=range.end).contains(&range.start).then_some((partition.parse::<i32>().ok()?, range))
        };
        let mut parts = text.split('_');
        let window = parts.next().and_then(|window| window.parse().ok());
        let window = window
            .filter(|window| (1..=BACKWARD_WINDOW_OFFSETS_MAX).contains(window))
            .ok_or(InvalidCursor)?;
        Ok(Self { window, unread: parts.map(entry).collect::<Option<_>>().ok_or(InvalidCursor)? })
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
        for text in ["", "0", "8_", "8_0.1", "8_0.2.1", "8_0.-1.1", "8_x.1.2"] {
            assert_eq!(text.parse::<Cursor>(), Err(InvalidCursor), "{text}");
        }
    }
}
