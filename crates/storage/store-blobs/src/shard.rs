//! The journal's driver for remote stores. It wraps the store's own driver, and caches the newest entries in memory.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    BlobInfo, Blobs, Driver, Key, Lifetimes, Listing, Name, PutError, Small, SpacePressure, StorageError,
    Value, WriteGate, Written, value_bytes,
};
use parking_lot::Mutex;

use crate::{
    BlockCache, backlog::Backlog, entries::EntryCache, part_stores::PartStores, table::SegmentTable,
    tiers::Tiers,
};

/// The default for the largest share of a shard's bytes that a sweep deletes.
const SWEEP_PERCENT_MAX: u64 = 50;

/// The journal driver and segments of a shard on remote stores. The crate's documentation describes the layout.
pub struct RemoteShard {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) log: Arc<dyn Blobs>,
    pub(crate) index: Arc<dyn Blobs>,
    pub(crate) cache: Arc<BlockCache>,
    pub(crate) part_stores: PartStores,
    pub(crate) folder: String,
    pub(crate) entries: EntryCache,
    /// None unless the journal's store can work while that of the segments is down.
    pub(crate) backlog: Option<Arc<Backlog>>,
    pub(crate) table: Mutex<SegmentTable>,
    /// Bytes appended since the last roll.
    pub(crate) active_bytes: AtomicU64,
    /// The journal's first slot, as far as this process knows.
    pub(crate) head: AtomicU64,
    pub(crate) epoch: AtomicU32,
    /// Numbers the attempts to write a blob, so that each gets a unique name.
    pub(crate) serial: AtomicU32,
    /// Parts that failed merges may have stored. They have this owner's epoch, so this owner's sweep does not delete them.
    pub(crate) abandoned: Mutex<Vec<String>>,
    /// The near and far stores behind `log`, if the shard is tiered.
    pub(crate) tiers: Option<Arc<Tiers>>,
    /// The blobs of batches that earlier owners left behind; None until this owner has listed them.
    pub(crate) leftovers: Mutex<Option<Vec<BlobInfo>>>,
    pub(crate) sweep_percent_max: u64,
    pub(crate) lifetimes: Arc<Lifetimes>,
    pub(crate) shard: ShardId,
}

impl RemoteShard {
    /// Creates a client of a shard, without any I/O.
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
            part_stores: PartStores::new(shard, &log, &driver),
            driver,
            log,
            index,
            cache,
            folder,
            entries,
            backlog: None,
            table,
            active_bytes,
            head,
            epoch,
            serial,
            abandoned,
            tiers,
            leftovers: Mutex::default(),
            sweep_percent_max: SWEEP_PERCENT_MAX,
            lifetimes: Arc::default(),
            shard,
        }
    }

    /// Makes the shard tiered: its sealed segments move from its log store to `far`.
    pub fn with_far_store(self, far: Arc<dyn Blobs>) -> Self {
        let tiers = Arc::new(Tiers::new(self.log, far));
        let log: Arc<dyn Blobs> = Arc::clone(&tiers) as _;
        Self { part_stores: PartStores::new(self.shard, &log, &self.driver), log, tiers: Some(tiers), ..self }
    }

    /// Sets the largest share of the shard's bytes that a sweep deletes.
    pub fn with_sweep_percent_max(self, sweep_percent_max: u64) -> Self {
        Self { sweep_percent_max, ..self }
    }

    /// Stores topics of different lifetimes in separate parts.
    pub fn with_lifetimes(self, lifetimes: Arc<Lifetimes>) -> Self {
        Self { lifetimes, ..self }
    }

    /// Refuses records while this backlog is full.
    pub fn with_backlog(self, backlog: Arc<Backlog>) -> Self {
        Self { backlog: Some(backlog), ..self }
    }

    /// Caches an entry that was read.
    fn on_entry_read(&self, key: Key, value: &Value) {
        self.entries.insert(key, value);
        self.add_to_backlog(key, value);
    }

    fn add_to_backlog(&self, key: Key, value: &Value) {
        if let Some(backlog) = self.backlog.as_ref().filter(|_| key.slot >= self.head()) {
            backlog.on_entry(key.slot, value_bytes(value) as u64);
        }
    }

    /// Forgets the entries below the journal's new head.
    pub(crate) fn evict_entries_below(&self, head: Slot) {
        self.entries.evict_below(head);
        self.backlog.iter().for_each(|backlog| backlog.on_head(head));
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Relaxed))
    }

    pub(crate) fn head(&self) -> Slot {
        Slot(self.head.load(Ordering::Relaxed))
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Driver for RemoteShard {
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let Name::Entry(key) = name else { return self.driver.get(name).await };
        if let Some(value) = self.entries.get(key) {
            return Ok(Some(value));
        }
        let value = self.driver.get(name).await?;
        if let Some(value) = &value {
            self.on_entry_read(key, value);
        }
        Ok(value)
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        let Name::Entry(key) = name else { return self.driver.get_small(name, bytes_max).await };
        if let Some(value) = self.entries.get(key) {
            return Ok(Small::Value(Some(value)));
        }
        let small = self.driver.get_small(name, bytes_max).await?;
        if let Small::Value(Some(value)) = &small {
            self.on_entry_read(key, value);
        }
        Ok(small)
    }

    fn gets_ahead(&self) -> usize {
        self.driver.gets_ahead()
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.driver.get_entry_range(key, range).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        match listing {
            // A wrapper may not forward `list_for_trim`, and its trims must not see retained entries either.
            Listing::EntriesBelow(end) => Ok(self.select_trimmable(self.driver.list(listing).await?, end)),
            Listing::Heads | Listing::EntriesFrom(_) => self.driver.list(listing).await,
        }
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        let confirmed = self.driver.confirm(name, prefix).await;
        if !matches!(confirmed, Ok(true)) {
            // Evict the entry, because after a failover this key may hold a different one.
            self.entries.evict(&[name]);
        }
        confirmed
    }

    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        if let Name::Entry(key) = name {
            self.add_to_backlog(key, &value);
        }
        self.driver.put(name, value.clone(), written).await?;
        if let Name::Entry(key) = name {
            self.active_bytes.fetch_add(value_bytes(&value) as u64, Ordering::Relaxed);
            self.entries.insert(key, &value);
        }
        Ok(())
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        self.driver.gate()
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        self.driver.append_max(bytes)
    }

    async fn rest(&self, failures: u32) {
        self.driver.rest(failures).await;
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.driver.pressure()
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        match listing {
            Listing::EntriesBelow(end) => self.list_trimmable_entries(end).await,
            Listing::Heads | Listing::EntriesFrom(_) => self.driver.list_for_trim(listing).await,
        }
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.entries.evict(names);
        self.driver.delete(names).await
    }

    fn forget_below(&self, slot: Slot) {
        self.driver.forget_below(slot);
    }

    fn can_retain(&self, key: Key) -> bool {
        self.driver.can_retain(key)
    }
}
