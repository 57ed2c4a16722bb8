//! Tracks the names that a journal has in the store, so that most trims of a busy shard need no listing. The caller passes the monotonic
//! time.
//!
//! Invariant: a trim skips its listing only if records follow its marker. Their trim comes later, so late puts are still found.

use std::{collections::BTreeSet, time::Duration};

use klamm_model::Slot;
use klamm_store::{Key, LISTING_AGE_MAX, Listing, Name};

/// The names that one owner has listed or tried to put, and has not deleted.
#[derive(Default)]
pub(crate) struct DirectNames {
    names: BTreeSet<Name>,
    head: Option<Slot>,
    /// The slot of the last entry with records, direct or bundled.
    last_records: Option<Slot>,
    heads_listed: Option<Duration>,
    /// The time of the last listing of entries, and the first key that its trim wanted.
    entries_listed: Option<(Duration, Option<Key>)>,
}

fn first_key(listing: Listing) -> Option<Key> {
    if let Listing::EntriesFrom(first) = listing { Some(first) } else { None }
}

impl DirectNames {
    pub(crate) fn on_records(&mut self, slot: Slot) {
        self.last_records = self.last_records.max(Some(slot));
    }

    pub(crate) fn insert(&mut self, name: Name) {
        if let Name::Head(slot) = name {
            self.head = Some(slot);
        }
        self.names.insert(name);
    }

    pub(crate) fn remove(&mut self, names: &[Name]) {
        for name in names {
            self.names.remove(name);
        }
    }

    /// Returns the listing that the store has to serve before [`Self::select`] can answer `wanted`.
    pub(crate) fn missing_listing(&self, wanted: Listing, now: Duration) -> Option<Listing> {
        // Later trims need the entries that earlier owners have put above this one's slot.
        let entries_from =
            |key: Option<Key>| key.map_or(Listing::EntriesBelow(Slot(u64::MAX)), Listing::EntriesFrom);
        let (listed, listing) = match (wanted, self.entries_listed) {
            (Listing::Heads, _) => (self.heads_listed, wanted),
            (_, None) => (None, entries_from(first_key(wanted))),
            // The listing also covers the trims that had none.
            (_, Some((listed, first))) => (Some(listed), entries_from(first.min(first_key(wanted)))),
        };
        let is_recent = listed.is_some_and(|listed| now < listed + LISTING_AGE_MAX);
        (!is_recent || self.last_records < self.head).then_some(listing)
    }

    /// Takes the result of [`Self::missing_listing`] for `wanted`.
    pub(crate) fn on_listed(&mut self, wanted: Listing, names: Vec<Name>, now: Duration) {
        if wanted == Listing::Heads {
            self.heads_listed = Some(now);
        } else {
            self.entries_listed = Some((now, first_key(wanted)));
            // The puts from the head on may still be in flight.
            self.names.retain(|name| !matches!(name, Name::Entry(key) if Some(key.slot) < self.head));
        }
        self.names.extend(names);
    }

    /// Returns the names for a trim. For `EntriesFrom`, they include the earlier entries of the last listing.
    pub(crate) fn select(&self, wanted: Listing) -> Vec<Name> {
        let is_selected = |name: &Name| match (wanted, name) {
            (Listing::Heads, Name::Head(_)) | (Listing::EntriesFrom(_), Name::Entry(_)) => true,
            (Listing::EntriesBelow(end), Name::Entry(key)) => key.slot < end,
            _ => false,
        };
        self.names.iter().copied().filter(is_selected).collect()
    }
}

#[cfg(test)]
#[test]
fn a_listing_covers_the_trims_without_one_and_drops_absent_names() {
    let key = |slot| Key { epoch: klamm_model::Epoch(1), slot: Slot(slot) };
    let (from, entry) = (|slot| Listing::EntriesFrom(key(slot)), |slot| Name::Entry(key(slot)));
    let mut names = DirectNames::default();
    names.on_listed(from(1), vec![entry(2)], Duration::ZERO);
    names.on_records(Slot(9));
    names.insert(entry(9));
    names.insert(Name::Head(Slot(8)));
    assert_eq!(names.missing_listing(from(5), Duration::ZERO), None);
    assert_eq!(names.missing_listing(from(5), LISTING_AGE_MAX), Some(from(1)));
    names.on_listed(from(5), vec![entry(3)], LISTING_AGE_MAX);
    assert_eq!(names.select(from(5)), [entry(3), entry(9)]);
    assert_eq!(names.missing_listing(from(7), 2 * LISTING_AGE_MAX), Some(from(5)));
}
