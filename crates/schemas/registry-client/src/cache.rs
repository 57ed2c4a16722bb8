//! Schemas by id, within a bound on their memory. No I/O.
//!
//! An id never changes its schema, so a schema stays until it is evicted. A failed lookup is remembered for [`FAILURE_TTL`]. That does not
//! help where each record seems to have another id, as binary data does: after [`MISSES_MAX`] such misses, the client lists the ids
//! that exist, and asks for no others while that list is fresh.

use std::{collections::HashSet, sync::Arc, time::Duration};

use klamm_schema::{Schema, SchemaId};
use quick_cache::{Equivalent, Weighter, unsync};

use crate::error::Error;

/// The bytes of the cached schemas' texts, with their references and their compiled patterns.
const BYTES_MAX: u64 = 32 << 20;
/// What an entry costs besides its texts.
const ENTRY_BYTES: usize = 2 << 10;
const FAILURES_MAX: usize = 4096;
const FAILURE_TTL: Duration = Duration::from_secs(10);
const MISSES_MAX: usize = 50;
/// So many ids above the highest listed one may have been registered since.
const NEW_IDS_MAX: i32 = 100;

/// A context's prefix, and an id.
type Key = (String, SchemaId);

/// Hashes as [`Key`] does.
#[derive(Hash)]
struct KeyRef<'a>(&'a str, SchemaId);

impl Equivalent<Key> for KeyRef<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.0 == key.0 && self.1 == key.1
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Key, (Arc<Schema>, usize)> for ByBytes {
    fn weight(&self, _: &Key, (schema, bytes): &(Arc<Schema>, usize)) -> u64 {
        // A heavier entry would not be admitted, and would be fetched for each record.
        ((bytes + ENTRY_BYTES + schema.pattern_bytes()) as u64).min(BYTES_MAX * 3 / 4)
    }
}

/// The ids that existed a moment ago.
struct Listing {
    ids: HashSet<SchemaId>,
    highest: i32,
    expires: Duration,
}

/// Times are those of the monotonic clock.
pub(crate) struct Cache {
    schemas: unsync::Cache<Key, (Arc<Schema>, usize), ByBytes>,
    /// Each with the time when it expires.
    failures: unsync::Cache<Key, (Error, Duration)>,
    /// The misses since the last listing.
    misses: usize,
    /// When the last listing began, or the count of misses.
    counted_since: Duration,
    listing: Option<Listing>,
}

impl Cache {
    pub(crate) fn new() -> Self {
        Self {
            schemas: unsync::Cache::with_weighter(256, BYTES_MAX, ByBytes),
            failures: unsync::Cache::new(FAILURES_MAX),
            misses: 0,
            counted_since: Duration::ZERO,
            listing: None,
        }
    }

    pub(crate) fn schema(&self, context: &str, id: SchemaId) -> Option<Arc<Schema>> {
        self.schemas.get(&KeyRef(context, id)).map(|(schema, _)| Arc::clone(schema))
    }

    pub(crate) fn add(&mut self, context: &str, id: SchemaId, schema: Arc<Schema>, bytes: usize) {
        self.schemas.insert((context.to_owned(), id), (schema, bytes));
    }

    /// Why a recent lookup failed.
    pub(crate) fn failure(&self, context: &str, id: SchemaId, now: Duration) -> Option<Error> {
        let (error, expires) = self.failures.get(&KeyRef(context, id))?;
        (now < *expires).then(|| error.clone())
    }

    pub(crate) fn add_failure(&mut self, context: &str, id: SchemaId, error: Error, now: Duration) {
        self.failures.insert((context.to_owned(), id), (error, now + FAILURE_TTL));
    }

    /// Counts an id that does not exist. True if the ids should be listed now, which is at most once in [`FAILURE_TTL`].
    pub(crate) fn count_miss(&mut self, now: Duration) -> bool {
        if now >= self.counted_since + FAILURE_TTL {
            (self.misses, self.counted_since) = (0, now);
        }
        self.misses += 1;
        if self.misses == MISSES_MAX {
            self.counted_since = now;
        }
        self.misses == MISSES_MAX
    }

    pub(crate) fn set_listing(&mut self, ids: Vec<SchemaId>, now: Duration) {
        let numbers = ids.iter().filter_map(|id| if let SchemaId::Id(id) = id { Some(*id) } else { None });
        let highest = numbers.max().unwrap_or(0);
        self.listing = Some(Listing { ids: ids.into_iter().collect(), highest, expires: now + FAILURE_TTL });
    }

    /// Whether a fresh listing says that there is no such id.
    pub(crate) fn rules_out(&self, id: SchemaId, now: Duration) -> bool {
        self.listing.as_ref().filter(|listing| now < listing.expires).is_some_and(|listing| {
            let new = listing.highest..=listing.highest.saturating_add(NEW_IDS_MAX);
            !(listing.ids.contains(&id) || matches!(id, SchemaId::Id(id) if new.contains(&id)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_expire() {
        let (mut cache, now) = (Cache::new(), Duration::from_secs(1));
        cache.add_failure("", SchemaId::Id(7), Error::NoRegistry, now);
        assert!(cache.failure("", SchemaId::Id(7), now).is_some());
        assert!(cache.failure(":.east:", SchemaId::Id(7), now).is_none());
        assert!(cache.failure("", SchemaId::Id(7), now + FAILURE_TTL).is_none());

        assert_eq!((0..3 * MISSES_MAX).filter(|_| cache.count_miss(now)).count(), 1);
        cache.set_listing(vec![SchemaId::Id(3), SchemaId::Id(9)], now);
        assert_eq!(
            [3, 4, 10, 5000].map(|id| cache.rules_out(SchemaId::Id(id), now)),
            [false, true, false, true]
        );
        assert!(!cache.rules_out(SchemaId::Id(4), now + FAILURE_TTL));
    }
}
