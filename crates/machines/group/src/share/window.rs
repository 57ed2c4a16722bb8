//! The delivery state of the records that a share group has in flight in one partition.
//!
//! Invariants: the spans are contiguous, and the first one starts at the start offset and is not done. Adjacent spans differ in state or
//! delivery count. Records after the last span have never been delivered.

use std::ops::Range;

use klamm_model::Offset;

use crate::MemberId;

/// A member's acquisition lock on a range of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AcquisitionLock {
    pub(crate) member: MemberId,
    /// The share session that acquired the records. It lives on the partition's leader of `leader_epoch`.
    pub(crate) session: u64,
    pub(crate) leader_epoch: i32,
    /// The id of the offer that acquired the records; see [`crate::DeliveryRequest::offer`].
    pub(crate) offer: u64,
    /// The wall-clock time at which the lock was acquired or last renewed.
    pub(crate) since_ms: i64,
    pub(crate) duration_ms: i32,
}

impl AcquisitionLock {
    /// Returns the time until the lock expires. The lock also expires if the clock is set back by more than its duration.
    pub(crate) fn remaining_ms(&self, wall_ms: i64) -> u64 {
        u64::try_from(self.duration_ms).unwrap_or(0).saturating_sub(wall_ms.abs_diff(self.since_ms))
    }
}

/// The reason that records go to the dead-letter topic (KIP-1191).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member rejected the records.
    Rejected,
    /// The records reached the maximum number of delivery attempts.
    DeliveryLimit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecordState {
    Available,
    Acquired(AcquisitionLock),
    /// The records are waiting to be copied to the dead-letter topic, and are done after that.
    Archiving(DeadLetterCause),
    /// The records are never delivered again: they were accepted or given up, or are not visible to consumers.
    Done,
    /// The records were released, and become available at this wall-clock time.
    Waiting {
        due_ms: i64,
    },
}

/// A range of consecutive records with the same state and delivery count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordSpan {
    pub(crate) offsets: Range<Offset>,
    pub(crate) state: RecordState,
    /// The number of times that the records were acquired; reset to 0 when they are done.
    pub(crate) deliveries: i16,
}

impl RecordSpan {
    fn undelivered(offsets: Range<Offset>) -> Self {
        Self { offsets, state: RecordState::Available, deliveries: 0 }
    }

    pub(crate) fn done(offsets: Range<Offset>) -> Self {
        Self { offsets, state: RecordState::Done, deliveries: 0 }
    }

    pub(crate) fn finish(&mut self) {
        (self.state, self.deliveries) = (RecordState::Done, 0);
    }

    pub(crate) fn lock(&self) -> Option<&AcquisitionLock> {
        match &self.state {
            RecordState::Acquired(lock) => Some(lock),
            _ => None,
        }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.state, RecordState::Waiting { .. })
    }

    pub(crate) fn count(&self) -> u64 {
        self.offsets.end.abs_diff(self.offsets.start)
    }
}

/// A share group's progress in one partition: the start offset, and the state of the records in flight after it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryWindow {
    pub(crate) start: Offset,
    /// A counter that increases with each change to the window.
    pub(crate) version: u64,
    pub(crate) spans: Vec<RecordSpan>,
}

/// The difference between two windows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WindowChange {
    /// Whether the existing spans are discarded before the change is applied.
    pub(crate) is_reset: bool,
    pub(crate) start: Offset,
    /// The new or changed spans, in offset order.
    pub(crate) spans: Vec<RecordSpan>,
}

impl DeliveryWindow {
    pub(crate) fn at(start: Offset) -> Self {
        Self { start, ..Self::default() }
    }

    /// Returns the start offset. All records below it are done.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Returns the number of offsets in the range `log` that are not done yet (KIP-1226).
    pub fn lag(&self, log: Range<Offset>) -> u64 {
        let open = self.start.max(log.start)..log.end;
        let done = self.overlapping_spans(open.clone()).filter(|(_, span)| span.state == RecordState::Done);
        let done: Offset = done.map(|(offsets, _)| offsets.end - offsets.start).sum();
        u64::try_from(open.end.saturating_sub(open.start).saturating_sub(done)).unwrap_or(0)
    }

    /// Returns the number of records that members currently hold.
    pub fn acquired(&self) -> u64 {
        self.spans.iter().filter(|span| span.lock().is_some()).map(RecordSpan::count).sum()
    }

    /// Returns the ranges after the start offset that are done.
    pub fn done(&self) -> impl Iterator<Item = Range<Offset>> {
        self.spans.iter().filter(|span| span.state == RecordState::Done).map(|span| span.offsets.clone())
    }

    /// Returns the offset after the last span, or the start offset if there are no spans.
    pub(crate) fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    /// Returns the spans that overlap `offsets`, each with the overlapping range.
    pub(crate) fn overlapping_spans(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, &RecordSpan)> {
        let first = self.spans.partition_point(|span| span.offsets.end <= offsets.start);
        let common =
            move |span: &RecordSpan| span.offsets.start.max(offsets.start)..span.offsets.end.min(offsets.end);
        self.spans[first..]
            .iter()
            .map(move |span| (common(span), span))
            .take_while(|(part, _)| !part.is_empty())
    }

    /// Appends a span of undelivered records, if the window does not reach `end` yet.
    pub(crate) fn extend_to(&mut self, end: Offset) {
        if self.end() < end {
            self.spans.push(RecordSpan::undelivered(self.end()..end));
        }
    }

    pub(crate) fn move_start(&mut self, start: Offset) {
        if start < self.start {
            self.spans.insert(0, RecordSpan::undelivered(start..self.start));
        }
        self.spans.retain(|span| span.offsets.end > start);
        if let Some(first) = self.spans.first_mut() {
            first.offsets.start = start;
        }
        self.start = start;
    }

    /// Splits the spans at the bounds of the ascending `ranges`, and calls `change` on each part inside a range. The caller must call
    /// [`Self::normalize`] afterward.
    pub(crate) fn update_ranges<T>(
        &mut self,
        ranges: impl IntoIterator<Item = (Range<Offset>, T)>,
        mut change: impl FnMut(&mut RecordSpan, &T),
    ) {
        let mut ranges = ranges.into_iter().filter(|(offsets, _)| !offsets.is_empty()).peekable();
        if ranges.peek().is_none() {
            return;
        }
        for span in std::mem::take(&mut self.spans) {
            let mut at = span.offsets.start;
            while at < span.offsets.end {
                while ranges.next_if(|(offsets, _)| offsets.end <= at).is_some() {}
                let (until, value) = match ranges.peek() {
                    Some((offsets, value)) if offsets.start <= at => (offsets.end, Some(value)),
                    Some((offsets, _)) => (offsets.start, None),
                    None => (Offset::MAX, None),
                };
                let mut part = RecordSpan { offsets: at..until.min(span.offsets.end), ..span.clone() };
                at = part.offsets.end;
                value.into_iter().for_each(|value| change(&mut part, value));
                self.spans.push(part);
            }
        }
    }

    /// Restores the invariants: merges equal adjacent spans, and advances the start offset past a leading span that is done.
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

    /// Returns the change that turns `old` into this window, or None if they are equal.
    pub(crate) fn change_from(&self, old: Option<&Self>) -> Option<WindowChange> {
        let known = old.map_or(&[][..], |old| &old.spans);
        let is_known = |span: &RecordSpan| {
            let at = known.binary_search_by_key(&span.offsets.start, |known| known.offsets.start);
            at.is_ok_and(|at| known[at] == *span)
        };
        let spans: Vec<RecordSpan> = self.spans.iter().filter(|span| !is_known(span)).cloned().collect();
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
        self.update_ranges(change.spans.iter().map(|new| (new.offsets.clone(), new)), |span, new| {
            (span.state, span.deliveries) = (new.state.clone(), new.deliveries);
        });
        self.normalize();
    }
}
