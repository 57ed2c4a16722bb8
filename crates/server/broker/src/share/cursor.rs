//! A partition leader's cached view of a share group's state in one partition, and the records that it is currently offering to members.
//! The cursor keeps members from reading the same records. If it is out of date, the coordinator refuses an offer, and the reply updates
//! the cursor.

use std::{
    ops::Range,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use klamm_group::{DeadLetterRange, PartitionAvailability, WindowSummary};
use klamm_model::Offset;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The age at which the cached state is refreshed from the coordinator, because an administrator may have changed the group.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// A leader's cached state of one share group in one partition. All times are monotonic.
#[derive(Default)]
pub(super) struct ShareCursor {
    state: Mutex<State>,
    /// This lock is held while the records for an offer are chosen and read.
    pub(super) reading: tokio::sync::Mutex<()>,
    /// Wakes waiting fetches when the set of available records may have changed.
    pub(super) changed: Notify,
    /// True while a task is copying records to the dead-letter topic.
    pub(super) is_archiving: AtomicBool,
    /// The offsets that were copied to the dead-letter topic but that the coordinator has not confirmed yet. They are not copied again.
    pub(super) copied: Mutex<Vec<Range<Offset>>>,
}

#[derive(Default)]
struct State {
    /// The availability in the coordinator's last reply, and the time when it arrived.
    last_reply: Option<(PartitionAvailability, Duration)>,
    /// The offset ranges that are being offered to members, each with the number of its reservation.
    reserved: Vec<(u64, Range<Offset>)>,
    reservations: u64,
}

/// The records that a leader may offer to a member.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct OfferCandidates {
    /// The available offset ranges, in ascending order.
    pub(super) ranges: Vec<Range<Offset>>,
    /// The number of further records that members may acquire. It is negative if the pending offers exceed the lock limit.
    pub(super) locks_free: i64,
}

/// A guard that reserves records for an offer. Dropping it makes them candidates again.
pub(super) struct OfferReservation {
    cursor: Arc<ShareCursor>,
    number: u64,
}

impl State {
    fn summary(&self) -> Option<(&WindowSummary, Duration)> {
        match &self.last_reply {
            Some((PartitionAvailability::Known(summary), at)) => Some((summary, *at)),
            _ => None,
        }
    }

    fn next_lock_expiry(&self) -> Option<Duration> {
        let (summary, at) = self.summary()?;
        Some(at + Duration::from_millis(summary.expires_in_ms?))
    }
}

impl ShareCursor {
    /// Updates the cursor from the coordinator's reply to a command that was sent at `sent`. Replies may arrive out of order.
    pub(super) fn update_from_reply(
        &self,
        availability: &PartitionAvailability,
        sent: Duration,
        now: Duration,
    ) {
        let mut state = self.state.lock();
        let is_different = match (availability, &state.last_reply) {
            (PartitionAvailability::Known(new), Some((PartitionAvailability::Known(old), at))) => {
                // A lower version is stale only if its command was sent before the cached reply arrived: versions restart when a group is
                // deleted.
                if new.version < old.version && sent <= *at {
                    return;
                }
                (new.version, new.locks_free, &new.available) != (old.version, old.locks_free, &old.available)
            }
            (_, heard) => heard.as_ref().is_none_or(|(old, _)| old != availability),
        };
        state.last_reply = Some((availability.clone(), now));
        drop(state);
        if is_different {
            self.changed.notify_waiters();
        }
    }

    /// Returns true if the group has a start offset in this partition, according to the last reply.
    pub(super) fn has_start_offset(&self) -> bool {
        self.state.lock().summary().is_some()
    }

    pub(super) fn is_unset(&self) -> bool {
        matches!(self.state.lock().last_reply, Some((PartitionAvailability::Unset, _)))
    }

    /// Returns true if the coordinator must be queried even when there is nothing to offer: the cached state is missing or old, or a lock
    /// has expired.
    pub(super) fn is_stale(&self, now: Duration) -> bool {
        let state = self.state.lock();
        state.last_reply.as_ref().is_none_or(|(_, at)| now >= *at + STALE_AFTER)
            || state.next_lock_expiry().is_some_and(|at| now >= at)
    }

    /// Returns the time at which the next acquisition lock expires, or the next waiting record is due.
    pub(super) fn next_lock_expiry(&self) -> Option<Duration> {
        self.state.lock().next_lock_expiry()
    }

    pub(super) fn dead_letters(&self) -> Vec<DeadLetterRange> {
        self.state.lock().summary().map(|(summary, _)| summary.dead_letters.clone()).unwrap_or_default()
    }

    /// Returns the offsets within `log` that are available and not reserved for another offer.
    pub(super) fn candidates(&self, log: &Range<Offset>) -> OfferCandidates {
        let state = self.state.lock();
        let Some((summary, _)) = state.summary() else { return OfferCandidates::default() };
        let (mut ranges, mut locks_free) = (Vec::new(), i64::from(summary.locks_free));
        for available in &summary.available {
            let (mut offset, end) = (available.start.max(log.start), available.end.min(log.end));
            for (_, reserved) in &state.reserved {
                let common = reserved.start.max(offset)..reserved.end.min(end);
                if !common.is_empty() {
                    ranges.extend((offset < common.start).then_some(offset..common.start));
                    (offset, locks_free) = (common.end, locks_free - (common.end - common.start));
                }
            }
            ranges.extend((offset < end).then_some(offset..end));
        }
        OfferCandidates { ranges, locks_free }
    }

    /// Reserves these offsets for an offer, until the returned guard is dropped.
    pub(super) fn reserve(self: &Arc<Self>, ranges: &[Range<Offset>]) -> OfferReservation {
        let mut state = self.state.lock();
        state.reservations += 1;
        let number = state.reservations;
        for offsets in ranges {
            match state.reserved.last_mut() {
                Some((own, last)) if (*own, last.end) == (number, offsets.start) => last.end = offsets.end,
                _ => state.reserved.push((number, offsets.clone())),
            }
        }
        state.reserved.sort_by_key(|(_, offsets)| offsets.start);
        OfferReservation { cursor: Arc::clone(self), number }
    }
}

impl Drop for OfferReservation {
    fn drop(&mut self) {
        self.cursor.state.lock().reserved.retain(|(number, _)| *number != self.number);
        self.cursor.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(version: u64, available: &[Range<Offset>]) -> PartitionAvailability {
        PartitionAvailability::Known(WindowSummary {
            version,
            available: available.to_vec(),
            locks_free: 100,
            ..WindowSummary::default()
        })
    }

    #[test]
    fn reserved_records_are_not_candidates() {
        let cursor = Arc::<ShareCursor>::default();
        cursor.update_from_reply(&known(1, &[2..4, 10..Offset::MAX]), Duration::ZERO, Duration::ZERO);
        let reservation = cursor.reserve(&[3..4, 10..20, 20..30]);
        assert_eq!(
            cursor.candidates(&(0..50)),
            OfferCandidates { ranges: vec![2..3, 30..50], locks_free: 79 }
        );
        drop(reservation);
        assert_eq!(
            cursor.candidates(&(3..50)),
            OfferCandidates { ranges: vec![3..4, 10..50], locks_free: 100 }
        );
    }

    #[test]
    fn lower_version_is_accepted_only_from_a_later_request() {
        let (cursor, ms) = (ShareCursor::default(), Duration::from_millis);
        cursor.update_from_reply(&known(7, &[7..8, 9..10]), ms(0), ms(5));
        cursor.update_from_reply(&known(6, &[6..8, 9..10]), ms(1), ms(6));
        assert_eq!(cursor.candidates(&(0..50)).ranges[0], 7..8);
        cursor.update_from_reply(&known(1, &[0..8, 9..10]), ms(7), ms(8));
        assert_eq!(cursor.candidates(&(0..50)).ranges[0], 0..8);
    }
}
