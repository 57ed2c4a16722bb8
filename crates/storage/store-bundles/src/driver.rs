//! A shard's journal driver, whose entries are either direct or in a bundle log.
//!
//! The driver learns links from the values that pass through it. So its caller must read the journal in order from a head marker, as
//! [`klamm_store::Carrier`] does, and put a Takeover only at the end of what it has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use klamm_model::{Bug, ShardId, Slot, planted};
use klamm_store::{
    Carrier, Driver, EntryKind, Head, Header, Journal as _, Key, LARGE_PUT_BYTES, Listing, Name, PutError,
    Small, SpacePressure, Staged, StorageError, Value, WriteGate, Written, flatten, small, value_bytes,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    direct_names::DirectNames,
    format::{DecodeError, LogId, Row, add_link, split_link},
    gate::Gate,
    reader::CONCURRENT_GETS_MAX,
    state::{Shared, raise},
};

pub(crate) struct BundlingDriver {
    shared: Arc<Shared>,
    shard: ShardId,
    direct: Arc<dyn Driver>,
    gate: Arc<Gate>,
    index: Mutex<JournalIndex>,
    direct_names: Mutex<DirectNames>,
}

/// The links and bundled entries that this driver has seen.
#[derive(Default)]
struct JournalIndex {
    /// Each link, by the first key that it applies to.
    links: BTreeMap<Key, LogId>,
    /// For each log that was read, the number of the next bundle to read.
    cursors: BTreeMap<LogId, u32>,
    entries: BTreeMap<Key, EntryLocation>,
    /// The entries that this driver has put directly and without a link, so that their objects hold nothing else.
    unlinked: BTreeSet<Key>,
    /// The bundles that are lost, or whose directories can't be read.
    damaged: BTreeSet<(LogId, u32)>,
    /// Bundled entries below this key count as trimmed.
    head: Option<Key>,
    /// The highest key that was put, other than a Takeover's. A put at or below it is a retry.
    last_put: Option<Key>,
}

#[derive(Clone)]
struct EntryLocation {
    log: LogId,
    bundle: u32,
    range: Range<u64>,
}

impl JournalIndex {
    /// Returns the log that may hold a key (rule 1).
    fn log_of(&self, key: Key) -> Option<LogId> {
        let (first, log) = self.links.range(..=key).next_back()?;
        (first.epoch == key.epoch).then_some(*log)
    }

    /// Whether a damaged bundle can hold a key, because it follows the bundle of the shard's previous entry.
    fn may_be_damaged(&self, key: Key) -> bool {
        let Some(log) = self.log_of(key) else { return false };
        let previous = self.entries.range(..key).next_back().filter(|(_, previous)| previous.log == log);
        let first = previous.map_or(0, |(_, previous)| previous.bundle);
        self.damaged.range((log, first)..=(log, u32::MAX)).next().is_some()
    }

    fn trim(&mut self, head: Key, link: Option<LogId>) {
        if self.head >= Some(head) {
            return;
        }
        self.head = Some(head);
        self.links = self.links.split_off(&head);
        self.links.extend(link.map(|log| (head, log)));
        self.entries = self.entries.split_off(&head);
        self.unlinked = self.unlinked.split_off(&head);
        self.cursors.retain(|log, _| self.links.values().any(|linked| linked == log));
    }
}

/// Where an owner's entry goes.
enum Route {
    Bundle(oneshot::Receiver<Staged>),
    Direct { link: Option<LogId> },
}

fn following(key: Key) -> Key {
    Key { slot: Slot(key.slot.0.saturating_add(1)), ..key }
}

fn head_key(marker: &Value) -> Option<Key> {
    Head::decode(&flatten(marker.clone())).map(|head| Key { epoch: head.key_epoch, slot: head.slot })
}

fn header(entry: &Value) -> Option<Header> {
    Header::decode(entry.first()?).ok()
}

/// Confirms a direct value, in which a link may precede `prefix`. The link is read from the store, because a failover can outdate an index.
pub(crate) async fn confirm_direct(
    direct: &dyn Driver,
    name: Name,
    prefix: &[u8],
) -> Result<bool, StorageError> {
    if direct.confirm(name, prefix).await? {
        return Ok(true);
    }
    let Some(link) = direct.get(name).await?.and_then(|value| split_link(value).0) else { return Ok(false) };
    direct.confirm(name, &flatten(add_link(Some(link), vec![Bytes::copy_from_slice(prefix)]))).await
}

/// Reads the key of a shard's head from the store.
pub(crate) async fn read_head(shared: &Arc<Shared>, shard: ShardId) -> Result<Option<Key>, StorageError> {
    let journal = Carrier::new(Arc::new(BundlingDriver::new(Arc::clone(shared), shard)), shard);
    let head = journal.head().await.map_err(|error| StorageError::failed("read a head marker", error))?;
    Ok(head.map(|head| Key { epoch: head.key_epoch, slot: head.slot }))
}

impl BundlingDriver {
    pub(crate) fn new(shared: Arc<Shared>, shard: ShardId) -> Self {
        let gate = Arc::new(Gate::new(Arc::clone(&shared), Some(shard)));
        let (index, direct_names) = Default::default();
        Self { direct: shared.backend.driver(shard), shared, shard, gate, index, direct_names }
    }

    /// Chooses the place of an entry. Entries get here in the order of their slots, because a put calls this in its first poll.
    fn route(&self, key: Key, value: &Value) -> Route {
        let mut index = self.index.lock();
        if index.last_put >= Some(key) {
            // A retry must carry the same link as the first attempt.
            return Route::Direct { link: index.links.get(&following(key)).copied() };
        }
        index.last_put = Some(key);
        let mut state = self.shared.state.lock();
        let (log, is_writing) = (state.log.id, self.gate.is_writing(&mut state));
        if index.log_of(key) != Some(log) {
            state.has_direct_put |= is_writing;
            let link = state.has_budget().then_some(log);
            index.links.extend(link.map(|log| (following(key), log)));
            return Route::Direct { link };
        }
        let may_bundle = is_writing && value_bytes(value) < LARGE_PUT_BYTES;
        let stored = if may_bundle { state.enqueue(Some((self.shard, key)), value) } else { None };
        stored.map_or(Route::Direct { link: None }, Route::Bundle)
    }

    /// Makes sure that no bundle holds this key, now or later (rule 4).
    async fn fence(&self, key: Key) -> Result<(), PutError> {
        let log = self.index.lock().log_of(key);
        let Some(log) = log.filter(|_| !planted(Bug::SkipBundleSeal)) else { return Ok(()) };
        let end = self.shared.reader.seal(log).await?;
        self.index_below(log, end).await.map_err(|error| PutError::Unknown(error.to_string()))?;
        let index = self.index.lock();
        if index.entries.contains_key(&key) || index.may_be_damaged(key) {
            Err(PutError::Exists)
        } else {
            Ok(())
        }
    }

    /// Indexes a log's bundles below a number that a listing or a seal has proven. A missing bundle counts as damaged, unless the log is
    /// being deleted (rule 7).
    async fn index_below(&self, log: LogId, end: u32) -> Result<(), StorageError> {
        let start = *self.index.lock().cursors.entry(log).or_default();
        let (mut missing, mut later) = (Vec::new(), Vec::new());
        let mut directories = self.shared.reader.directories(log, start..end);
        while let Some((bundle, rows)) = directories.try_next().await? {
            match rows {
                None => missing.push(bundle),
                Some(rows) if missing.is_empty() => self.index_bundle(log, bundle, rows),
                // An indexed entry implies that all earlier bundles were read, so these wait until the gap is explained.
                Some(rows) => later.push((bundle, rows)),
            }
        }
        if !missing.is_empty() && !planted(Bug::SkipMissingBundle) {
            self.shared.reader.confirm_missing(log, &missing).await?;
            if self.is_needed_by_any_shard(log, end).await? {
                missing.iter().for_each(|bundle| {
                    self.mark_damaged(log, *bundle, &"the bundle is missing; restore the object")
                });
            }
        }
        later.into_iter().for_each(|(bundle, rows)| self.index_bundle(log, bundle, rows));
        if let Some(cursor) = self.index.lock().cursors.get_mut(&log).filter(|cursor| **cursor >= start) {
            *cursor = end.max(*cursor);
        }
        Ok(())
    }

    /// Returns true if a remaining bundle has an entry that its shard has not trimmed. No broker deletes any part of such a log (rule 6).
    async fn is_needed_by_any_shard(&self, log: LogId, end: u32) -> Result<bool, StorageError> {
        let (mut last_keys, mut directories) = (BTreeMap::new(), self.shared.reader.directories(log, 0..end));
        while let Some((_, rows)) = directories.try_next().await? {
            rows.into_iter().flatten().flatten().for_each(|row| raise(&mut last_keys, row.shard, row.key));
        }
        for (shard, key) in last_keys {
            if read_head(&self.shared, shard).await? <= Some(key) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn mark_damaged(&self, log: LogId, bundle: u32, error: &dyn Display) {
        if self.index.lock().damaged.insert((log, bundle)) {
            tracing::error!(shard = self.shard.0, bundle = log.bundle_name(bundle), %error, "a bundle can't be read");
        }
    }

    fn index_bundle(&self, log: LogId, bundle: u32, rows: Result<Vec<Row>, DecodeError>) {
        let rows = rows.inspect_err(|error| self.mark_damaged(log, bundle, error));
        let mut index = self.index.lock();
        for row in rows.into_iter().flatten().filter(|row| row.shard == self.shard) {
            if Some(row.key) >= index.head {
                index.entries.insert(row.key, EntryLocation { log, bundle, range: row.range });
            }
        }
        if let Some(cursor) = index.cursors.get_mut(&log).filter(|cursor| **cursor == bundle) {
            *cursor += 1;
        }
    }

    async fn index_whole_log(&self, log: LogId) -> Result<(), StorageError> {
        let end = self.shared.reader.find_end(log).await?;
        self.index_below(log, end.number).await
    }

    /// Reads on in a key's log until it has found this key or a later one, or the log ends. A reader that follows the owner closely makes
    /// one get for each bundle.
    async fn index_up_to(&self, key: Key) -> Result<(), StorageError> {
        let mut window = 1;
        loop {
            let (log, cursor) = {
                let index = self.index.lock();
                let Some(log) = index.log_of(key) else { return Ok(()) };
                if index.entries.range(key..).next().is_some_and(|(_, found)| found.log == log) {
                    return Ok(());
                }
                (log, index.cursors.get(&log).copied())
            };
            let Some(cursor) = cursor else { return self.index_whole_log(log).await };
            let mut directories = self.shared.reader.directories(log, cursor..cursor.saturating_add(window));
            while let Some((bundle, rows)) = directories.try_next().await? {
                let Some(rows) = rows else { return Ok(()) };
                self.index_bundle(log, bundle, rows);
            }
            window = (2 * window).min(CONCURRENT_GETS_MAX as u32);
        }
    }

    async fn get_indexed(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let Name::Entry(key) = name else { return Ok(None) };
        let location = self.index.lock().entries.get(&key).cloned();
        let Some(EntryLocation { log, bundle, range }) = location else { return Ok(None) };
        Ok(self.shared.reader.entry(log, bundle, range).await?.map(|entry| vec![entry]))
    }

    /// Records a direct value's link, and returns the value without it.
    fn take_link(&self, name: Name, value: Value) -> Value {
        let (link, value) = split_link(value);
        match name {
            Name::Entry(key) => self.index.lock().links.extend(link.map(|log| (following(key), log))),
            Name::Head(_) => {
                if let Some(head) = head_key(&value) {
                    self.index.lock().trim(head, link);
                    raise(&mut self.shared.state.lock().heads, self.shard, head);
                }
            }
        }
        value
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Driver for BundlingDriver {
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        if let Name::Entry(key) = name {
            self.index_up_to(key).await?;
        }
        if let Some(value) = self.get_indexed(name).await? {
            return Ok(Some(value));
        }
        Ok(match (self.direct.get(name).await?, name) {
            // An empty value makes the journal report damage, where an absent one would end it.
            (None, Name::Entry(key)) if self.index.lock().may_be_damaged(key) => Some(Value::new()),
            (value, _) => value.map(|value| self.take_link(name, value)),
        })
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        if let Some(value) = self.get_indexed(name).await? {
            return Ok(small(Some(value), bytes_max));
        }
        Ok(match self.direct.get_small(name, bytes_max).await? {
            Small::Value(Some(value)) => Small::Value(Some(self.take_link(name, value))),
            // Rule 5: a read ahead can't prove absence, so the caller has to repeat it in its turn.
            Small::Value(None) | Small::Larger => Small::Larger,
        })
    }

    fn gets_ahead(&self) -> usize {
        self.direct.gets_ahead()
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.direct.get_entry_range(key, range).await
    }

    /// Includes bundled entries only for `EntriesFrom`, and only those of that key's log. They can prove the loss of an earlier bundle.
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let mut names = self.direct.list(listing).await?;
        let Listing::EntriesFrom(from) = listing else { return Ok(names) };
        let Some(log) = self.index.lock().log_of(from) else { return Ok(names) };
        self.index_whole_log(log).await?;
        names.extend(self.index.lock().entries.range(from..).map(|(key, _)| Name::Entry(*key)));
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// A bundle that can be read is durable ([`klamm_store::Blobs::can_create`]).
    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        let is_bundled = matches!(name, Name::Entry(key) if self.index.lock().entries.contains_key(&key));
        Ok(is_bundled || confirm_direct(&*self.direct, name, prefix).await?)
    }

    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        let header = header(&value);
        if let Some(Header { kind: EntryKind::Records, key, payload_bytes: 1.., .. }) = header {
            self.direct_names.lock().on_records(key.slot);
        }
        let link = match name {
            Name::Head(_) => head_key(&value).and_then(|head| self.index.lock().log_of(head)),
            Name::Entry(key) if header.is_some_and(|header| header.kind == EntryKind::Takeover) => {
                *self.direct_names.lock() = DirectNames::default();
                self.fence(key).await.map(|()| None)?
            }
            Name::Entry(key) => match self.route(key, &value) {
                Route::Direct { link } => link,
                Route::Bundle(stored) => match stored.await {
                    Ok(_) => return Ok(()),
                    // Rule 3. If a candidate has sealed the log, this put races with its Takeover.
                    Err(_) => None,
                },
            },
        };
        self.direct_names.lock().insert(name);
        self.direct.put(name, add_link(link, value), written).await?;
        if let (Name::Entry(key), None) = (name, link) {
            self.index.lock().unlinked.insert(key);
        }
        if matches!(name, Name::Head(_)) && self.direct.pressure().is_some() {
            self.shared.state.lock().want_space();
            self.shared.wake_writer.notify_one();
        }
        Ok(())
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        Some(Arc::clone(&self.gate) as _)
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        self.direct.append_max(bytes)
    }

    async fn rest(&self, failures: u32) {
        self.direct.rest(failures).await;
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.direct.pressure()
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let now = self.shared.clock.monotonic();
        let missing = self.direct_names.lock().missing_listing(listing, now);
        if let Some(missing) = missing {
            let names = self.direct.list(missing).await?;
            self.direct_names.lock().on_listed(listing, names, now);
        }
        Ok(self.direct_names.lock().select(listing))
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.direct.delete(names).await?;
        self.direct_names.lock().remove(names);
        Ok(())
    }

    fn forget_below(&self, slot: Slot) {
        let mut index = self.index.lock();
        index.entries.retain(|key, _| key.slot >= slot);
        // The last link below the slot may still apply.
        if let Some(first) = index.links.keys().rfind(|key| key.slot <= slot).copied() {
            let link = index.log_of(first);
            index.trim(first, link);
        }
    }

    fn can_retain(&self, key: Key) -> bool {
        let is_started = self.shared.state.lock().is_started;
        is_started && self.index.lock().unlinked.contains(&key) && self.direct.can_retain(key)
    }
}
