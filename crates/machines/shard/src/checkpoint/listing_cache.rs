//! Tracks the snapshot chunks of one owner, so that most of its checkpoints need no listing.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Clock;
use klamm_store::{LISTING_AGE_MAX, Snapshots, StorageError};
use parking_lot::Mutex;

/// A snapshot store that reuses its last listing. The caller must not list while it puts or deletes.
pub(crate) struct ListingCache {
    store: Arc<dyn Snapshots>,
    clock: Arc<dyn Clock>,
    listing: Mutex<Option<CachedListing>>,
}

struct CachedListing {
    names: BTreeSet<String>,
    expires: Duration,
}

impl ListingCache {
    pub(crate) fn new(store: Arc<dyn Snapshots>, clock: Arc<dyn Clock>) -> Self {
        Self { store, clock, listing: Mutex::default() }
    }

    /// Discards the listing. Each failed call does so, because its outcome is unknown.
    pub(crate) fn invalidate(&self) {
        *self.listing.lock() = None;
    }
}

#[async_trait]
impl Snapshots for ListingCache {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError> {
        self.store.put(name, bytes).await.inspect_err(|_| self.invalidate())?;
        if let Some(listing) = &mut *self.listing.lock() {
            listing.names.insert(name.to_owned());
        }
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Bytes, StorageError> {
        self.store.get(name).await
    }

    async fn list(&self) -> Result<Vec<String>, StorageError> {
        let now = self.clock.monotonic();
        if let Some(listing) = self.listing.lock().as_ref().filter(|listing| now < listing.expires) {
            return Ok(listing.names.iter().cloned().collect());
        }
        let names = self.store.list().await?;
        *self.listing.lock() =
            Some(CachedListing { names: names.iter().cloned().collect(), expires: now + LISTING_AGE_MAX });
        Ok(names)
    }

    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.store.delete(name).await.inspect_err(|_| self.invalidate())?;
        if let Some(listing) = &mut *self.listing.lock() {
            listing.names.remove(name);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use klamm_store::memory::MemoryStore;

    use super::*;

    #[derive(Default)]
    struct ManualClock(Mutex<Duration>);

    impl Clock for ManualClock {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    #[tokio::test]
    async fn own_changes_show_at_once_and_others_after_the_listing_expires() {
        let (store, clock) = (Arc::<MemoryStore>::default(), Arc::<ManualClock>::default());
        let cache = ListingCache::new(Arc::clone(&store) as _, Arc::clone(&clock) as _);
        store.put("old", Bytes::new()).await.unwrap();
        assert_eq!(cache.list().await.unwrap(), ["old"]);
        cache.put("new", Bytes::new()).await.unwrap();
        cache.delete("old").await.unwrap();
        store.put("late", Bytes::new()).await.unwrap();
        assert_eq!(cache.list().await.unwrap(), ["new"]);
        *clock.0.lock() = LISTING_AGE_MAX;
        let mut names = cache.list().await.unwrap();
        names.sort();
        assert_eq!(names, ["late", "new"]);
    }
}
