//! The open groups of a view, and to which of them new rows belong. Pure, and without any knowledge of aggregates.
//!
//! Invariant: no open group's window ends at or before the watermark, and no row joins such a window. The sessions of a key don't overlap.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use klamm_sql_core::windows::Shape;

/// About what the map and the allocator add to each group.
const GROUP_BYTES: usize = 128;

/// Names a group: its key in Arrow's row format, then the start of its window. No key is the beginning of another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) Arc<[u8]>);

impl Slot {
    /// With the sign bit flipped, bytes sort as the times do.
    fn new(key: &[u8], start_ms: i64) -> Self {
        Self(key.iter().copied().chain((start_ms ^ i64::MIN).to_be_bytes()).collect())
    }

    /// The key, and the start of the window.
    pub(super) fn parts(&self) -> (&[u8], i64) {
        let (key, start) = self.0.split_last_chunk().expect("a slot has a time");
        (key, i64::from_be_bytes(*start) ^ i64::MIN)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Group {
    /// `i64::MAX` without a window.
    pub(super) end_ms: i64,
    /// Whether its last change went out as a row.
    pub(super) is_shown: bool,
    /// The states of its aggregates, in Arrow's row format.
    pub(super) state: Arc<[u8]>,
}

#[derive(Default)]
pub(super) struct Groups {
    open: BTreeMap<Slot, Group>,
    bytes: usize,
    /// No window ends before this.
    first_end_ms: i64,
}

/// Where some rows belong. Groups are numbered in the order in which they first occur in `earlier`, then in `rows`.
#[derive(Default)]
pub(super) struct Assignment {
    /// Each group's slot, and the end of its window.
    pub(super) groups: Vec<(Slot, i64)>,
    /// Open groups, and the numbers that they go on in. A row may join two sessions into one.
    pub(super) earlier: Vec<(usize, Slot, Group)>,
    /// The numbers of rows and their groups. A row of hopping windows is here several times.
    pub(super) rows: Vec<(u32, usize)>,
}

impl Assignment {
    fn renumbered(mut self) -> Self {
        let (mut numbers, mut groups) =
            (vec![None; self.groups.len()], Vec::with_capacity(self.groups.len()));
        let earlier = self.earlier.iter_mut().map(|(number, ..)| number);
        for number in earlier.chain(self.rows.iter_mut().map(|(_, number)| number)) {
            *number = *numbers[*number].get_or_insert_with(|| {
                groups.push(self.groups[*number].clone());
                groups.len() - 1
            });
        }
        Self { groups, ..self }
    }
}

/// Whether a row comes too late for all of its windows.
pub(super) fn is_late(shape: Shape, time_ms: i64, watermark_ms: i64) -> bool {
    match shape {
        Shape::Fixed { slide_ms, size_ms } => time_ms - time_ms % slide_ms + size_ms <= watermark_ms,
        // It might belong to a session that has ended.
        Shape::Session { .. } => time_ms < watermark_ms,
    }
}

impl Groups {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Slot, &Group)> {
        self.open.iter()
    }

    pub(super) fn insert(&mut self, slot: Slot, group: Group) {
        let fixed = slot.0.len() + GROUP_BYTES;
        self.bytes += fixed + group.state.len();
        self.first_end_ms = self.first_end_ms.min(group.end_ms);
        self.bytes -= self.open.insert(slot, group).map_or(0, |old| fixed + old.state.len());
    }

    pub(super) fn remove(&mut self, slot: &Slot) -> Option<Group> {
        self.open.remove(slot).inspect(|old| self.bytes -= slot.0.len() + GROUP_BYTES + old.state.len())
    }

    /// Takes out the groups whose windows are complete, the earliest first.
    pub(super) fn close(&mut self, watermark_ms: i64) -> Vec<(Slot, Group)> {
        if watermark_ms < self.first_end_ms {
            return Vec::new();
        }
        let mut closed: Vec<_> = self.open.extract_if(.., |_, group| group.end_ms <= watermark_ms).collect();
        self.bytes -=
            closed.iter().map(|(slot, group)| slot.0.len() + GROUP_BYTES + group.state.len()).sum::<usize>();
        self.first_end_ms = self.open.values().map(|group| group.end_ms).min().unwrap_or(i64::MAX);
        closed.sort_by_key(|(_, group)| group.end_ms);
        closed
    }

    /// `rows` are keys and times. None of them [`is_late`].
    pub(super) fn assign(
        &self,
        shape: Option<Shape>,
        rows: &[(&[u8], i64)],
        watermark_ms: i64,
    ) -> Assignment {
        match shape {
            None => self.assign_fixed(rows, |_| [(0, i64::MAX)]),
            Some(Shape::Fixed { slide_ms, size_ms }) => self.assign_fixed(rows, |time_ms| {
                let starts = (0..).map(move |hop| time_ms - time_ms % slide_ms - hop * slide_ms);
                starts
                    .map(move |start| (start, start + size_ms))
                    .take_while(move |(_, end)| *end > time_ms.max(watermark_ms))
            }),
            Some(Shape::Session { gap_ms }) => self.assign_sessions(rows, gap_ms),
        }
        .renumbered()
    }

    fn assign_fixed<W: IntoIterator<Item = (i64, i64)>>(
        &self,
        rows: &[(&[u8], i64)],
        windows: impl Fn(i64) -> W,
    ) -> Assignment {
        let (mut assignment, mut numbers) = (Assignment::default(), HashMap::new());
        for (row, &(key, time_ms)) in (0..).zip(rows) {
            for (start_ms, end_ms) in windows(time_ms) {
                let number = *numbers.entry((key, start_ms)).or_insert_with(|| {
                    let (number, slot) = (assignment.groups.len(), Slot::new(key, start_ms));
                    assignment
                        .earlier
                        .extend(self.open.get(&slot).map(|group| (number, slot.clone(), group.clone())));
                    assignment.groups.push((slot, end_ms));
                    number
                });
                assignment.rows.push((row, number));
            }
        }
        assignment
    }

    fn assign_sessions(&self, rows: &[(&[u8], i64)], gap_ms: i64) -> Assignment {
        enum Part<'a> {
            Row(u32),
            Open(&'a Slot, &'a Group),
        }
        let mut assignment = Assignment::default();
        let mut sorted: Vec<_> =
            rows.iter().zip(0..).map(|(&(key, time_ms), row)| (key, time_ms, row)).collect();
        sorted.sort_unstable();
        for of_key in sorted.chunk_by(|a, b| a.0 == b.0) {
            let key = of_key[0].0;
            let open = self.open.range(Slot::new(key, i64::MIN)..Slot::new(key, i64::MAX));
            let mut parts: Vec<_> =
                open.map(|(slot, group)| (slot.parts().1, group.end_ms, Part::Open(slot, group))).collect();
            parts.extend(of_key.iter().map(|&(_, time_ms, row)| (time_ms, time_ms + gap_ms, Part::Row(row))));
            parts.sort_by_key(|(start_ms, ..)| *start_ms);
            // Now each part has the end of its session so far.
            (1..parts.len()).for_each(|at| parts[at].1 = parts[at].1.max(parts[at - 1].1));
            for session in
                parts.chunk_by(|a, b| b.0 < a.1).filter(|session| !matches!(session, [(.., Part::Open(..))]))
            {
                let number = assignment.groups.len();
                assignment.groups.push((Slot::new(key, session[0].0), session[session.len() - 1].1));
                for (.., part) in session {
                    match *part {
                        Part::Row(row) => assignment.rows.push((row, number)),
                        Part::Open(slot, group) => {
                            assignment.earlier.push((number, slot.clone(), group.clone()))
                        }
                    }
                }
            }
        }
        assignment
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The windows that rows of one key change, and how many open ones these continue.
    fn assigned(
        shape: Shape,
        open: &[(i64, i64)],
        times: &[i64],
        watermark_ms: i64,
    ) -> (Vec<(i64, i64)>, usize) {
        let mut groups = Groups::default();
        for &(start_ms, end_ms) in open {
            groups
                .insert(Slot::new(b"k", start_ms), Group { end_ms, is_shown: false, state: Arc::default() });
        }
        let rows: Vec<_> = times.iter().map(|time| (&b"k"[..], *time)).collect();
        let assignment = groups.assign(Some(shape), &rows, watermark_ms);
        assert_eq!((groups.close(i64::MAX).len(), groups.bytes()), (open.len(), 0));
        (
            assignment.groups.iter().map(|(slot, end)| (slot.parts().1, *end)).collect(),
            assignment.earlier.len(),
        )
    }

    #[test]
    fn a_row_joins_only_windows_that_are_open() {
        let hop = Shape::Fixed { slide_ms: 10, size_ms: 25 };
        assert_eq!(assigned(hop, &[(0, 25)], &[14], 0), (vec![(0, 25), (10, 35), (-10, 15)], 1));
        assert_eq!(assigned(hop, &[], &[14], 25), (vec![(10, 35)], 0));
        assert!(is_late(hop, 14, 35) && !is_late(hop, 14, 34));
    }

    #[test]
    fn a_row_joins_two_sessions() {
        let (session, open) = (Shape::Session { gap_ms: 10 }, [(0, 10), (18, 40), (90, 100)]);
        assert_eq!(assigned(session, &open, &[40, 9], 0), (vec![(0, 40), (40, 50)], 2));
        assert_eq!(assigned(session, &open, &[8], 0), (vec![(0, 18)], 1));
    }
}
