//! What a leader has last heard of a group in one of its partitions, and which records are on offer to members. It keeps members from
//! reading the same records. If it is wrong, the coordinator refuses an offer, and its reply corrects it.

use std::{
    ops::Range,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use klamm_group::{Availability, DeadLetters, WindowSummary};
use klamm_model::Offset;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// After this time the coordinator is asked again: an administrator may have changed the group.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// Times are monotonic.
#[derive(Default)]
pub(super) struct Cursor {
    state: Mutex<State>,
    /// Held while records are chosen and read for an offer.
    pub(super) reading: tokio::sync::Mutex<()>,
    /// Tells that other records may be available.
    pub(super) changed: Notify,
    /// Whether a task copies dead letters.
    pub(super) is_archiving: AtomicBool,
    /// Dead letters that were copied, but that the coordinator has not confirmed. They are not copied again.
    pub(super) copied: Mutex<Vec<Range<Offset>>>,
}

#[derive(Default)]
struct State {
    /// The last reply, and when it came.
    heard: Option<(Availability, Duration)>,
    /// What is on offer, by the number of its reservation.
    reserved: Vec<(u64, Range<Offset>)>,
    reservations: u64,
}

/// What a leader may offer.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Candidates {
    /// Ascending.
    pub(super) ranges: Vec<Range<Offset>>,
    /// How many more records members may hold; below 0 if they hold too many.
    pub(super) room: i64,
}

/// Records are on offer until this is dropped.
pub(super) struct Reservation {
    cursor: Arc<Cursor>,
    number: u64,
}

impl State {
    fn outlook(&self) -> Option<(&WindowSummary, Duration)> {
        match &self.heard {
            Some((Availability::Known(outlook), at)) => Some((outlook, *at)),
            _ => None,
        }
    }

    fn expiry(&self) -> Option<Duration> {
        let (outlook, at) = self.outlook()?;
        Some(at + Duration::from_millis(outlook.expires_in_ms?))
    }
}

impl Cursor {
    /// Takes in the reply to a command that was sent at `sent`. Replies may overtake each other.
    pub(super) fn learn(&self, news: &Availability, sent: Duration, now: Duration) {
        let mut state = self.state.lock();
        let is_different = match (news, &state.heard) {
            (Availability::Known(new), Some((Availability::Known(old), at))) => {
                // Versions begin anew when a group is deleted.
                if new.version < old.version && sent <= *at {
                    return;
                }
                (new.version, new.locks_free, &new.available) != (old.version, old.locks_free, &old.available)
            }
            (_, heard) => heard.as_ref().is_none_or(|(old, _)| old != news),
        };
        state.heard = Some((news.clone(), now));
        drop(state);
        if is_different {
            self.changed.notify_waiters();
        }
    }

    /// Whether the group has a start offset here, as far as is known.
    pub(super) fn is_known(&self) -> bool {
        self.state.lock().outlook().is_some()
    }

    pub(super) fn is_unset(&self) -> bool {
        matches!(self.state.lock().heard, Some((Availability::Unset, _)))
    }

    /// Whether the coordinator is to be asked even if there is nothing to offer.
    pub(super) fn is_stale(&self, now: Duration) -> bool {
        let state = self.state.lock();
        state.heard.as_ref().is_none_or(|(_, at)| now >= *at + STALE_AFTER)
            || state.expiry().is_some_and(|at| now >= at)
    }

    /// When the next lock runs out.
    pub(super) fn expiry(&self) -> Option<Duration> {
        self.state.lock().expiry()
    }

    pub(super) fn dead_letters(&self) -> Vec<DeadLetters> {
        self.state.lock().outlook().map(|(outlook, _)| outlook.dead_letters.clone()).unwrap_or_default()
    }

    /// The records of a log that are available, and not on offer.
    pub(super) fn candidates(&self, log: &Range<Offset>) -> Candidates {
        let state = self.state.lock();
        let Some((outlook, _)) = state.outlook() else { return Candidates::default() };
        let (mut ranges, mut room) = (Vec::new(), i64::from(outlook.locks_free));
        for available in &outlook.available {
            let (mut at, end) = (available.start.max(log.start), available.end.min(log.end));
            for (_, reserved) in &state.reserved {
                let common = reserved.start.max(at)..reserved.end.min(end);
                if !common.is_empty() {
                    ranges.extend((at < common.start).then_some(at..common.start));
                    (at, room) = (common.end, room - (common.end - common.start));
                }
            }
            ranges.extend((at < end).then_some(at..end));
        }
        Candidates { ranges, room }
    }

    /// Puts candidates on offer.
    pub(super) fn reserve(self: &Arc<Self>, ranges: &[Range<Offset>]) -> Reservation {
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
        Reservation { cursor: Arc::clone(self), number }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.cursor.state.lock().reserved.retain(|(number, _)| *number != self.number);
        self.cursor.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(version: u64, available: &[Range<Offset>]) -> Availability {
        Availability::Known(WindowSummary {
            version,
            available: available.to_vec(),
            locks_free: 100,
            ..WindowSummary::default()
        })
    }

    #[test]
    fn records_on_offer_are_no_candidates() {
        let cursor = Arc::<Cursor>::default();
        cursor.learn(&known(1, &[2..4, 10..Offset::MAX]), Duration::ZERO, Duration::ZERO);
        let reservation = cursor.reserve(&[3..4, 10..20, 20..30]);
        assert_eq!(cursor.candidates(&(0..50)), Candidates { ranges: vec![2..3, 30..50], room: 79 });
        drop(reservation);
        assert_eq!(cursor.candidates(&(3..50)), Candidates { ranges: vec![3..4, 10..50], room: 100 });
    }

    #[test]
    fn an_older_version_counts_only_if_it_was_asked_for_later() {
        let (cursor, ms) = (Cursor::default(), Duration::from_millis);
        cursor.learn(&known(7, &[7..8, 9..10]), ms(0), ms(5));
        cursor.learn(&known(6, &[6..8, 9..10]), ms(1), ms(6));
        assert_eq!(cursor.candidates(&(0..50)).ranges[0], 7..8);
        cursor.learn(&known(1, &[0..8, 9..10]), ms(7), ms(8));
        assert_eq!(cursor.candidates(&(0..50)).ranges[0], 0..8);
    }
}
