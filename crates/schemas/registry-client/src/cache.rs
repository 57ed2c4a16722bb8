//! A memory-bounded cache of schemas by id. It does no I/O.
//!
//! An id always identifies the same schema, so an entry stays valid until it is evicted. A failed lookup is cached for [`FAILURE_TTL`].
//! That does not help if every record appears to have a different id, as with arbitrary binary data. So after [`MISSES_PER_WINDOW_MAX`] misses, the
//! client lists the ids that exist, and requests no other ids while that listing is fresh.

use std::{collections::HashSet, sync::Arc, time::Duration};

use klamm_schema::{Schema, SchemaId};
use quick_cache::{Equivalent, Weighter, unsync};

use crate::error::Error;

/// The cache's capacity in bytes. It counts the schemas' texts, their references' texts and their compiled patterns.
const CAPACITY_BYTES: u64 = 32 << 20;
/// The estimated overhead of a cache entry in addition to its texts.
const ENTRY_OVERHEAD_BYTES: usize = 2 << 10;
const CACHED_FAILURES_MAX: usize = 4096;
const FAILURE_TTL: Duration = Duration::from_secs(10);
const MISSES_PER_WINDOW_MAX: usize = 50;
/// The number of ids above the highest listed id that are still looked up, because they may have been registered after the listing.
const IDS_ABOVE_LISTING_MAX: i32 = 100;

/// A context prefix and a schema id.
type Key = (String, SchemaId);

/// A borrowed key for lookups without an allocation. It must hash exactly like [`Key`].
#[derive(Hash)]
struct KeyRef<'a>(&'a str, SchemaId);

impl Equivalent<Key> for KeyRef<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.0 == key.0 && self.1 == key.1
    }
}

#[derive(Clone)]
struct SizeWeighter;

impl Weighter<Key, (Arc<Schema>, usize)> for SizeWeighter {
    fn weight(&self, _: &Key, (schema, bytes): &(Arc<Schema>, usize)) -> u64 {
        // Cap the weight: the cache would not admit a heavier entry, so the schema would be fetched for every record.
        ((bytes + ENTRY_OVERHEAD_BYTES + schema.pattern_bytes()) as u64).min(CAPACITY_BYTES * 3 / 4)
    }
}

/// A recent listing of all schema ids in the registry.
struct IdListing {
    ids: HashSet<SchemaId>,
    highest: i32,
    expires: Duration,
}

/// Parsed schemas and recent lookup failures. All times are from the monotonic clock.
pub(crate) struct Cache {
    schemas: unsync::Cache<Key, (Arc<Schema>, usize), SizeWeighter>,
    /// Recent lookup failures, each with its expiry time.
    failures: unsync::Cache<Key, (Error, Duration)>,
    /// The number of lookups of nonexistent ids in the current counting window.
    misses: usize,
    /// The start of the current counting window. It is reset when the window expires, and when a listing starts.
    window_start: Duration,
    listing: Option<IdListing>,
}

impl Cache {
    pub(crate) fn new() -> Self {
        Self {
            schemas: unsync::Cache::with_weighter(CAPACITY_BYTES, SizeWeighter),
            failures: unsync::Cache::new(CACHED_FAILURES_MAX),
            misses: 0,
            window_start: Duration::ZERO,
            listing: None,
        }
    }

    pub(crate) fn schema(&self, context: &str, id: SchemaId) -> Option<Arc<Schema>> {
        self.schemas.get(&KeyRef(context, id)).map(|(schema, _)| Arc::clone(schema))
    }

    pub(crate) fn add(&mut self, context: &str, id: SchemaId, schema: Arc<Schema>, bytes: usize) {
        self.schemas.insert((context.to_owned(), id), (schema, bytes));
    }

    /// Returns the error of a recent failed lookup of `id`, unless it has expired.
    pub(crate) fn failure(&self, context: &str, id: SchemaId, now: Duration) -> Option<Error> {
        let (error, expires) = self.failures.get(&KeyRef(context, id))?;
        (now < *expires).then(|| error.clone())
    }

    pub(crate) fn add_failure(&mut self, context: &str, id: SchemaId, error: Error, now: Duration) {
        self.failures.insert((context.to_owned(), id), (error, now + FAILURE_TTL));
    }

    /// Counts a lookup of an id that does not exist. Returns true if the client should list all ids now, which happens at most once per
    /// [`FAILURE_TTL`].
    pub(crate) fn count_miss(&mut self, now: Duration) -> bool {
        if now >= self.window_start + FAILURE_TTL {
            (self.misses, self.window_start) = (0, now);
        }
        self.misses += 1;
        if self.misses == MISSES_PER_WINDOW_MAX {
            self.window_start = now;
        }
        self.misses == MISSES_PER_WINDOW_MAX
    }

    pub(crate) fn set_listing(&mut self, ids: Vec<SchemaId>, now: Duration) {
        let numbers = ids.iter().filter_map(|id| if let SchemaId::Id(id) = id { Some(*id) } else { None });
        let highest = numbers.max().unwrap_or(0);
        self.listing =
            Some(IdListing { ids: ids.into_iter().collect(), highest, expires: now + FAILURE_TTL });
    }

    /// Returns true if a fresh listing shows that `id` does not exist.
    pub(crate) fn is_known_missing(&self, id: SchemaId, now: Duration) -> bool {
        self.listing.as_ref().filter(|listing| now < listing.expires).is_some_and(|listing| {
            let new = listing.highest..=listing.highest.saturating_add(IDS_ABOVE_LISTING_MAX);
            !(listing.ids.contains(&id) || matches!(id, SchemaId::Id(id) if new.contains(&id)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_failures_and_id_listings_expire() {
        let (mut cache, now) = (Cache::new(), Duration::from_secs(1));
        cache.add_failure("", SchemaId::Id(7), Error::NoRegistry, now);
        assert!(cache.failure("", SchemaId::Id(7), now).is_some());
        assert!(cache.failure(":.east:", SchemaId::Id(7), now).is_none());
        assert!(cache.failure("", SchemaId::Id(7), now + FAILURE_TTL).is_none());

        assert_eq!((0..3 * MISSES_PER_WINDOW_MAX).filter(|_| cache.count_miss(now)).count(), 1);
        cache.set_listing(vec![SchemaId::Id(3), SchemaId::Id(9)], now);
        assert_eq!(
            [3, 4, 10, 5000].map(|id| cache.is_known_missing(SchemaId::Id(id), now)),
            [false, true, false, true]
        );
        assert!(!cache.is_known_missing(SchemaId::Id(4), now + FAILURE_TTL));
    }
}
