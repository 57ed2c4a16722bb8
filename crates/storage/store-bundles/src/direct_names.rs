//! Tracks the names that a journal has in the store, so that most trims need no listing. The caller passes the monotonic time.

use std::{collections::BTreeSet, time::Duration};

use klamm_model::Slot;
use klamm_store::{Key, LISTING_AGE_MAX, Listing, Name};

/// The names that one owner has listed or tried to put, and has not deleted.
#[derive(Default)]
pub(crate) struct DirectNames {
    names: BTreeSet<Name>,
    heads_listed: Option<Duration>,
    entries_listed: Option<Duration>,
    /// The entries below this key are retained by segments, and are not tracked.
    first_entry: Option<Key>,
}

fn first_entry(listing: Listing) -> Option<Key> {
    if let Listing::EntriesFrom(first) = listing { Some(first) } else { None }
}

impl DirectNames {
    pub(crate) fn insert(&mut self, name: Name) {
        self.names.insert(name);
    }

    pub(crate) fn remove(&mut self, names: &[Name]) {
        for name in names {
            self.names.remove(name);
        }
    }

    /// Returns the listing that the store has to serve before [`Self::select`] can answer `wanted`.
    pub(crate) fn missing_listing(&self, wanted: Listing, now: Duration) -> Option<Listing> {
        let entries_listed = self.entries_listed.filter(|_| first_entry(wanted) >= self.first_entry);
        let (listed, listing) = match wanted {
            Listing::Heads => (self.heads_listed, wanted),
            // Later trims need the entries that earlier owners have put above this one's slot.
            Listing::EntriesBelow(_) => (entries_listed, Listing::EntriesBelow(Slot(u64::MAX))),
            Listing::EntriesFrom(_) => (entries_listed, wanted),
        };
        listed.is_none_or(|listed| now >= listed + LISTING_AGE_MAX).then_some(listing)
    }

    pub(crate) fn on_listed(&mut self, listing: Listing, names: Vec<Name>, now: Duration) {
        self.names.extend(names);
        if listing == Listing::Heads {
            self.heads_listed = Some(now);
        } else {
            self.entries_listed = Some(now);
        }
    }

    /// Returns the names of a listing, and stops tracking the entries before its start.
    pub(crate) fn select(&mut self, listing: Listing) -> Vec<Name> {
        if listing != Listing::Heads {
            self.first_entry = first_entry(listing);
            self.names.retain(|name| !matches!(name, Name::Entry(key) if Some(*key) < self.first_entry));
        }
        let is_selected = |name: &Name| match (listing, name) {
            (Listing::Heads, Name::Head(_)) | (Listing::EntriesFrom(_), Name::Entry(_)) => true,
            (Listing::EntriesBelow(end), Name::Entry(key)) => key.slot < end,
            _ => false,
        };
        self.names.iter().copied().filter(is_selected).collect()
    }
}

#[cfg(test)]
#[test]
fn entries_that_are_no_longer_tracked_are_listed_again() {
    let key = |slot| Key { epoch: klamm_model::Epoch(1), slot: Slot(slot) };
    let (from, now, mut names) =
        (|slot| Listing::EntriesFrom(key(slot)), Duration::ZERO, DirectNames::default());
    names.on_listed(from(1), vec![Name::Entry(key(1)), Name::Entry(key(5))], now);
    assert_eq!(names.select(from(3)), [Name::Entry(key(5))]);
    assert_eq!(names.missing_listing(from(4), now), None);
    assert_eq!(names.missing_listing(from(2), now), Some(from(2)));
    assert!(names.missing_listing(Listing::EntriesBelow(Slot(9)), now).is_some());
}
