//! The journal's driver: the store's own, with the newest entries in memory.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    Blobs, Driver, DriverError, Listing, Name, NewerSet, PutError, SegmentId, Small, Value, Written as Ack,
    value_bytes,
};
use parking_lot::Mutex;

use crate::{BlockCache, entries::Entries, table::Table, tiers::Tiers};

/// A shard on remote stores: see the crate's page.
pub struct RemoteShard {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) log: Arc<dyn Blobs>,
    pub(crate) index: Arc<dyn Blobs>,
    pub(crate) cache: Arc<BlockCache>,
    pub(crate) folder: String,
    pub(crate) entries: Entries,
    pub(crate) table: Mutex<Table>,
    /// Bytes appended since the last roll.
    pub(crate) active_bytes: AtomicU64,
    /// Where the journal begins, as far as this process knows.
    pub(crate) head: AtomicU64,
    pub(crate) epoch: AtomicU32,
    /// Numbers the tries to write a segment.
    pub(crate) serial: AtomicU32,
    /// Parts that failed merges may have put. They have this owner's epoch, so no sweep of its own finds them.
    pub(crate) abandoned: Mutex<Vec<String>>,
    /// The two stores that `log` is, if it is two.
    pub(crate) tiers: Option<Arc<Tiers>>,
    /// The segments in whose index a read has found a format of a later release.
    pub(crate) newer: NewerSet<SegmentId>,
}

impl RemoteShard {
    /// A client of a shard. Nothing is read yet.
    pub fn new(
        shard: ShardId,
        driver: Arc<dyn Driver>,
        log: Arc<dyn Blobs>,
        index: Arc<dyn Blobs>,
        cache: Arc<BlockCache>,
    ) -> Self {
        let folder = crate::folder(shard);
        let (entries, table, active_bytes) = Default::default();
        let (head, epoch, serial, abandoned) = Default::default();
        let tiers = None;
        Self {
            driver,
            log,
            index,
            cache,
            folder,
            newer: NewerSet::default(),
            entries,
            table,
            active_bytes,
            head,
            epoch,
            serial,
            abandoned,
            tiers,
        }
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Relaxed))
    }

    pub(crate) fn head(&self) -> Slot {
        Slot(self.head.load(Ordering::Relaxed))
    }
}

#[async_trait]
impl Driver for RemoteShard {
    async fn put(&self, name: Name, value: Value, written: Ack) -> Result<(), PutError> {
        self.driver.put(name, value.clone(), written).await?;
        if let Name::Entry(key) = name {
            self.active_bytes.fetch_add(value_bytes(&value) as u64, Ordering::Relaxed);
            self.entries.keep(key, &value);
        }
        Ok(())
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        let Name::Entry(key) = name else { return self.driver.get(name).await };
        if let Some(value) = self.entries.get(key) {
            return Ok(Some(value));
        }
        let value = self.driver.get(name).await?;
        if let Some(value) = &value {
            self.entries.keep(key, value);
        }
        Ok(value)
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        let Name::Entry(key) = name else { return self.driver.get_small(name, bytes_max).await };
        if let Some(value) = self.entries.get(key) {
            return Ok(Small::Value(Some(value)));
        }
        let small = self.driver.get_small(name, bytes_max).await?;
        if let Small::Value(Some(value)) = &small {
            self.entries.keep(key, value);
        }
        Ok(small)
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, DriverError> {
        let confirmed = self.driver.confirm(name, prefix).await;
        if !matches!(confirmed, Ok(true)) {
            // A failover may give this key to another entry.
            self.entries.forget(&[name]);
        }
        confirmed
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        self.driver.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        self.entries.forget(names);
        self.driver.delete(names).await
    }

    fn gets_ahead(&self) -> usize {
        self.driver.gets_ahead()
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        self.driver.append_max(bytes)
    }

    async fn rest(&self, failed: u32) {
        self.driver.rest(failed).await;
    }
}
