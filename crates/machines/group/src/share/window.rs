//! The records of a partition that a share group has in flight.
//!
//! Invariants: the spans follow each other without gaps from the start offset on. Neighbours differ, and the first is not done.
//! Records behind the last span were never delivered.

use std::ops::Range;

use klamm_model::Offset;

use crate::MemberId;

/// A member's hold on records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) member: MemberId,
    /// The share session in which they were acquired, and the epoch of the leader that has it.
    pub(crate) session: u64,
    pub(crate) leader_epoch: i32,
    /// See [`crate::Delivery::offer`].
    pub(crate) offer: u64,
    /// Wall clock.
    pub(crate) since_ms: i64,
    pub(crate) duration_ms: i32,
}

impl Lock {
    /// How long it still holds. A clock that was set back far ends it, too.
    pub(crate) fn left_ms(&self, wall_ms: i64) -> u64 {
        u64::try_from(self.duration_ms).unwrap_or(0).saturating_sub(wall_ms.abs_diff(self.since_ms))
    }
}

/// Why records go to the dead-letter topic (KIP-1191).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member rejected them.
    Rejected,
    /// They were delivered as often as they may be.
    DeliveryLimit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecordState {
    Available,
    Acquired(Lock),
    /// They are done once the dead-letter topic has them.
    Archiving(DeadLetterCause),
    /// Accepted, given up, or not for consumers.
    Done,
}

/// Neighbouring records in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) offsets: Range<Offset>,
    pub(crate) state: RecordState,
    /// How often they were acquired; 0 once they are done.
    pub(crate) deliveries: i16,
}

impl Span {
    fn undelivered(offsets: Range<Offset>) -> Self {
        Self { offsets, state: RecordState::Available, deliveries: 0 }
    }

    pub(crate) fn done(offsets: Range<Offset>) -> Self {
        Self { offsets, state: RecordState::Done, deliveries: 0 }
    }

    pub(crate) fn finish(&mut self) {
        (self.state, self.deliveries) = (RecordState::Done, 0);
    }

    pub(crate) fn lock(&self) -> Option<&Lock> {
        match &self.state {
            RecordState::Acquired(lock) => Some(lock),
            _ => None,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.offsets.end.abs_diff(self.offsets.start)
    }
}

/// How far a share group has come in a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Window {
    pub(crate) start: Offset,
    /// Rises with each change.
    pub(crate) version: u64,
    pub(crate) spans: Vec<Span>,
}

/// The difference between two windows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WindowChange {
    /// Whether all that was known is forgotten first.
    pub(crate) is_reset: bool,
    pub(crate) start: Offset,
    /// Those that are new, in order.
    pub(crate) spans: Vec<Span>,
}

impl Window {
    pub(crate) fn at(start: Offset) -> Self {
        Self { start, ..Self::default() }
    }

    /// The start offset: all records below it are done.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// How many offsets of a log are not done yet (KIP-1226).
    pub fn lag(&self, log: Range<Offset>) -> u64 {
        let open = self.start.max(log.start)..log.end;
        let done = self.within(open.clone()).filter(|(_, span)| span.state == RecordState::Done);
        let done: Offset = done.map(|(offsets, _)| offsets.end - offsets.start).sum();
        u64::try_from(open.end.saturating_sub(open.start).saturating_sub(done)).unwrap_or(0)
    }

    /// How many records members hold.
    pub fn acquired(&self) -> u64 {
        self.spans.iter().filter(|span| span.lock().is_some()).map(Span::count).sum()
    }

    /// The offsets from the start on that are done.
    pub fn done(&self) -> impl Iterator<Item = Range<Offset>> {
        self.spans.iter().filter(|span| span.state == RecordState::Done).map(|span| span.offsets.clone())
    }

    /// The first offset that no span has.
    pub(crate) fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    /// The spans that have some of these offsets, each with those.
    pub(crate) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, &Span)> {
        let first = self.spans.partition_point(|span| span.offsets.end <= offsets.start);
        let common =
            move |span: &Span| span.offsets.start.max(offsets.start)..span.offsets.end.min(offsets.end);
        self.spans[first..]
            .iter()
            .map(move |span| (common(span), span))
            .take_while(|(part, _)| !part.is_empty())
    }

    /// Gives the records up to `end` a span.
    pub(crate) fn extend_to(&mut self, end: Offset) {
        if self.end() < end {
            self.spans.push(Span::undelivered(self.end()..end));
        }
    }

    pub(crate) fn move_start(&mut self, start: Offset) {
        if start < self.start {
            self.spans.insert(0, Span::undelivered(start..self.start));
        }
        self.spans.retain(|span| span.offsets.end > start);
        if let Some(first) = self.spans.first_mut() {
            first.offsets.start = start;
        }
        self.start = start;
    }

    /// Changes the parts of spans that lie in these ranges, which ascend. [`Self::normalize`] has to follow.
    pub(crate) fn overlay<T>(
        &mut self,
        ranges: impl IntoIterator<Item = (Range<Offset>, T)>,
        mut change: impl FnMut(&mut Span, &T),
    ) {
        let mut ranges = ranges.into_iter().filter(|(offsets, _)| !offsets.is_empty()).peekable();
        if ranges.peek().is_none() {
            return;
        }
        for span in std::mem::take(&mut self.spans) {
            let mut at = span.offsets.start;
            while at < span.offsets.end {
                while ranges.next_if(|(offsets, _)| offsets.end <= at).is_some() {}
                let (until, by) = match ranges.peek() {
                    Some((offsets, by)) if offsets.start <= at => (offsets.end, Some(by)),
                    Some((offsets, _)) => (offsets.start, None),
                    None => (Offset::MAX, None),
                };
                let mut part = Span { offsets: at..until.min(span.offsets.end), ..span.clone() };
                at = part.offsets.end;
                by.into_iter().for_each(|by| change(&mut part, by));
                self.spans.push(part);
            }
        }
    }

    /// Restores the invariants.
    pub(crate) fn normalize(&mut self) {
        self.spans.dedup_by(|next, span| {
            let is_same = (&next.state, next.deliveries) == (&span.state, span.deliveries);
            if is_same {
                span.offsets.end = next.offsets.end;
            }
            is_same
        });
        if self.spans.first().is_some_and(|first| first.state == RecordState::Done) {
            self.start = self.spans.remove(0).offsets.end;
        }
    }

    /// What makes this of the old window; None if they are the same.
    pub(crate) fn change_from(&self, old: Option<&Self>) -> Option<WindowChange> {
        let known = old.map_or(&[][..], |old| &old.spans);
        let is_known = |span: &Span| {
            let at = known.binary_search_by_key(&span.offsets.start, |known| known.offsets.start);
            at.is_ok_and(|at| known[at] == *span)
        };
        let spans: Vec<Span> = self.spans.iter().filter(|span| !is_known(span)).cloned().collect();
        let is_same = spans.is_empty() && old.is_some_and(|old| old.start == self.start);
        (!is_same).then_some(WindowChange { is_reset: false, start: self.start, spans })
    }

    pub(crate) fn apply(&mut self, change: &WindowChange) {
        if change.is_reset {
            (self.start, self.spans) = (change.start, Vec::new());
        }
        self.version += 1;
        self.move_start(change.start);
        self.extend_to(change.spans.last().map_or(change.start, |last| last.offsets.end));
        self.overlay(change.spans.iter().map(|new| (new.offsets.clone(), new)), |span, new| {
            (span.state, span.deliveries) = (new.state.clone(), new.deliveries);
        });
        self.normalize();
    }
}
