//! The journal protocol of `docs/adr/0002`, implemented over any driver. Rule numbers refer to that ADR.
//!
//! Invariants:
//!
//! - A scan's result is valid only if the chain that it read contains the entry of the highest head marker (rule 7).
//! - Nothing is acknowledged, returned or deleted because of a value that is visible but may not be durable (rule 11).

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::{Bug, Epoch, NEWER_RELEASE_PHRASE, ShardId, Slot, planted};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    AppendError, Driver, Entry, EntryHash, EntryKind, Head, Header, Item, Journal, Key, Listing, Name,
    PutError, StorageError, Tail, Value, WriteGate, Written,
    ahead::ReadAhead,
    chain::Chain,
    entry::{self, EntryError},
    flatten,
    unconfirmed::{UnconfirmedHeaders, confirm},
};

/// The number of attempts at a put whose outcome is unknown, before the owner gives up and drops its state.
const PUT_TRIES_MAX: u32 = 8;
/// The number of attempts at a scan that races with trims, before an error is returned.
const SCAN_TRIES_MAX: u32 = 64;
/// The exclusive upper bound of valid epochs. Each takeover raises the epoch by one, and leader epochs are positive 32-bit numbers.
const EPOCH_END: Epoch = Epoch(i32::MAX as u32);
/// The exclusive upper bound of valid slots. Slots increase by one, so no real journal reaches it.
const SLOT_END: Slot = Slot(u64::MAX);

/// The journal of one shard, implemented over a driver.
pub struct Carrier<D: ?Sized> {
    driver: Arc<D>,
    shard: ShardId,
    chain: Mutex<Chain>,
}

/// The state of the key at which a scan of the chain stopped.
enum ChainEnd {
    Absent,
    Bad(BadEntryReason),
}

/// The reason why the value under a key is not the next entry of the chain.
#[derive(Debug, thiserror::Error)]
enum BadEntryReason {
    #[error(transparent)]
    Undecodable(#[from] EntryError),
    #[error("the entry at {key:?} says that it belongs to {claimed:?}")]
    WrongKey { key: Key, claimed: Key },
    #[error("the entry at {key:?} is of epoch {epoch}")]
    WrongEpoch { key: Key, epoch: Epoch },
    #[error("the entry does not follow the one before it (its hash differs)")]
    WrongHash,
}

impl BadEntryReason {
    fn at(&self, slot: Slot) -> StorageError {
        match self {
            Self::Undecodable(error) if error.is_newer() => {
                StorageError::TooNew(Item::Slot(slot), self.to_string())
            }
            _ => StorageError::Damaged(Item::Slot(slot), self.to_string()),
        }
    }
}

impl<D: Driver + ?Sized> Carrier<D> {
    /// Creates a journal over `driver`, which must hold only this shard.
    pub fn new(driver: Arc<D>, shard: ShardId) -> Self {
        let chain = Mutex::new(Chain::from(Key { epoch: Epoch(0), slot: Slot(0) }));
        Self { driver, shard, chain }
    }

    async fn get_entry(&self, key: Key) -> Result<Option<Result<Entry, BadEntryReason>>, StorageError> {
        let value = self.driver.get(Name::Entry(key)).await.map_err(io_error)?;
        Ok(value.map(|value| self.decode(key, &value)))
    }

    /// Decodes the value under `key`, and checks that its header matches the key and the shard.
    fn decode(&self, key: Key, value: &Value) -> Result<Entry, BadEntryReason> {
        let entry = Entry::decode(value)?;
        if entry.header.key != key || entry.header.shard != self.shard || key.slot >= SLOT_END {
            return Err(BadEntryReason::WrongKey { key, claimed: entry.header.key });
        }
        let takeover = entry.header.kind == EntryKind::Takeover;
        let is_epoch_valid =
            if takeover { entry.header.epoch > key.epoch } else { entry.header.epoch == key.epoch };
        if !is_epoch_valid || entry.header.epoch >= EPOCH_END {
            return Err(BadEntryReason::WrongEpoch { key, epoch: entry.header.epoch });
        }
        Ok(entry)
    }

    /// Walks the chain from a head marker to its end. Returns the chain, the next key, the last entry's hash, and the state of the next
    /// key.
    async fn walk_chain(
        &self,
        head: Option<&Head>,
        unconfirmed: &mut UnconfirmedHeaders,
    ) -> Result<(Chain, Key, EntryHash, ChainEnd), StorageError> {
        let mut next = match head {
            Some(head) => Key { epoch: head.key_epoch, slot: head.slot },
            None => Key { epoch: Epoch(0), slot: Slot(0) },
        };
        let (mut chain, mut hash) = (Chain::from(next), EntryHash::default());
        let mut ahead = ReadAhead::new(&*self.driver);
        loop {
            // Predict that the next keys have the same epoch, because takeovers are rare.
            let predict_key = |n| Some(Key { slot: slot_plus(next.slot, n)?, ..next });
            let entry = match ahead
                .get(predict_key)
                .await
                .map_err(io_error)?
                .map(|value| self.decode(next, &value))
            {
                None => return Ok((chain, next, hash, ChainEnd::Absent)),
                Some(Err(bad)) => return Ok((chain, next, hash, ChainEnd::Bad(bad))),
                Some(Ok(entry)) => entry,
            };
            let entry_hash = entry.header.hash();
            let is_chained = match head {
                Some(head) if head.slot == next.slot => entry_hash == head.hash,
                _ => entry.header.previous == hash,
            };
            if !is_chained && !planted(Bug::IgnoreHashChain) {
                unconfirmed.push_unchained(entry.header);
                return Ok((chain, next, hash, ChainEnd::Bad(BadEntryReason::WrongHash)));
            }
            hash = entry_hash;
            unconfirmed.push(entry.header);
            next = chain.step(&entry.header);
        }
    }

    /// Reads entries starting at `from`, whether they are durable or not. Entries beyond the known chain are added to `unconfirmed`.
    async fn read_including_unconfirmed(
        &self,
        from: Slot,
        bytes_max: usize,
        unconfirmed: &mut UnconfirmedHeaders,
    ) -> Result<Vec<Entry>, StorageError> {
        let (first, end) = {
            let chain = self.chain.lock();
            (chain.key(from).ok_or(StorageError::Trimmed { asked: from, head: chain.start() })?, chain.end())
        };
        let (mut key, mut hash, mut bytes, mut entries) = (first, None, 0, Vec::<Entry>::new());
        let mut ahead = ReadAhead::new(&*self.driver);
        while bytes < bytes_max || entries.is_empty() {
            let predict_key = |n| {
                if n == 0 {
                    return Some(key);
                }
                // Read ahead only entries that are known to exist and will probably fit in `bytes_max`.
                let (slot, chain) = (slot_plus(key.slot, n)?, self.chain.lock());
                let fits = bytes + n * bytes / entries.len().max(1) < bytes_max;
                if fits && slot < chain.end() { chain.key(slot) } else { None }
            };
            let entry =
                match ahead.get(predict_key).await.map_err(io_error)?.map(|value| self.decode(key, &value)) {
                    None if entries.is_empty() && from < end => {
                        return Err(match self.head().await? {
                            Some(head) if head.slot > from => {
                                StorageError::Trimmed { asked: from, head: head.slot }
                            }
                            _ => StorageError::Damaged(
                                Item::Slot(from),
                                "an entry that existed earlier is missing".to_owned(),
                            ),
                        });
                    }
                    None => break,
                    Some(Err(bad)) => return Err(bad.at(key.slot)),
                    Some(Ok(entry)) => entry,
                };
            if hash.is_some_and(|hash| hash != entry.header.previous) {
                let what = "the entry does not follow the one before it".to_owned();
                return Err(StorageError::Damaged(Item::Slot(key.slot), what));
            }
            hash = Some(entry.header.hash());
            bytes += entry.header.payload_bytes as usize + entry::HEADER_BYTES;
            if key.slot >= end {
                unconfirmed.push(entry.header);
            }
            key = Key { epoch: entry.header.epoch, slot: key.slot.next() };
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns true if the walked chain, which ends before `next`, contains the head marker's entry (rule 7).
    async fn contains_head(&self, chain: &Chain, next: Key, head: &Head) -> Result<bool, StorageError> {
        let Some(key) = chain.key(head.slot).filter(|key| key.slot < next.slot) else { return Ok(false) };
        Ok(matches!(self.get_entry(key).await?, Some(Ok(entry)) if entry.header.hash() == head.hash))
    }

    /// Looks for proof that the entry at `next` was lost (rule 10), and returns the proof's slot. The proof is a later entry, under the
    /// same key-epoch or a later one, whose writer knew that the slot of `next` was durable. Entries under earlier key-epochs are leftovers
    /// of fenced owners. The listing counts only if it contains `known`, an entry that was just read.
    async fn find_proof_of_lost_entry(
        &self,
        next: Key,
        known: Option<Key>,
    ) -> Result<Option<Slot>, StorageError> {
        let names = self.driver.list(Listing::EntriesFrom(known.unwrap_or(next))).await.map_err(io_error)?;
        if known.is_some_and(|key| !names.contains(&Name::Entry(key))) && !planted(Bug::TrustShortListing) {
            return Err(StorageError::no_response("its listing omits an entry that exists"));
        }
        let beyond = |name: &Name| match *name {
            Name::Entry(key) if key.epoch >= next.epoch && key.slot > next.slot => Some(key),
            _ => None,
        };
        let keys: Vec<Key> = names.iter().rev().filter_map(beyond).collect();
        let mut ahead = ReadAhead::new(&*self.driver);
        for (at, key) in keys.iter().enumerate() {
            let value = ahead.get(|n| keys.get(at + n).copied()).await.map_err(io_error)?;
            if let Some(Ok(entry)) = value.map(|value| self.decode(*key, &value))
                && entry.header.durable > next.slot
            {
                return Ok(Some(key.slot));
            }
        }
        Ok(None)
    }

    /// Puts an entry, and retries until the outcome is known. `last_error` receives the most recent failure, which the caller reports on a
    /// timeout.
    async fn put_until_outcome_known(
        &self,
        entry: &Entry,
        mut written: Written,
        last_error: &mut String,
    ) -> Result<(), AppendError> {
        let (key, name) = (entry.header.key, Name::Entry(entry.header.key));
        let mut exists = false;
        for failures in 0..PUT_TRIES_MAX {
            if failures > 0 {
                self.driver.rest(failures).await;
            }
            match self
                .driver
                .put(name, entry.encode(), std::mem::replace(&mut written, Written::ignore()))
                .await
            {
                Ok(()) => {
                    self.chain.lock().step(&entry.header);
                    return Ok(());
                }
                Err(PutError::Exists) if planted(Bug::AcceptOccupied) => return Ok(()),
                Err(PutError::Unknown(_)) if planted(Bug::UnknownIsDone) => return Ok(()),
                Err(PutError::Refused(reason)) => return Err(AppendError::Io(key.slot, reason)),
                Err(PutError::Exists) => {
                    "the name is taken".clone_into(last_error);
                    exists = true;
                }
                Err(PutError::Unknown(reason)) => *last_error = reason,
            }
            // Rule 4: read the key back. Confirm it if it holds this entry, and retry if it is absent. Any other value fences the owner.
            match self.get_entry(key).await {
                Ok(Some(Ok(found))) if found.header == entry.header => {
                    match confirm(&*self.driver, &entry.header).await {
                        Ok(true) => {
                            self.chain.lock().step(&entry.header);
                            return Ok(());
                        }
                        Ok(false) => "the store lost the entry before it was durable".clone_into(last_error),
                        Err(error) => *last_error = error.to_string(),
                    }
                }
                Ok(Some(_)) => return Err(AppendError::Occupied(key.slot)),
                // The put found the key taken, but now it is absent and below the head. So it was trimmed, and another broker owns the
                // shard.
                Ok(None)
                    if exists
                        && self.head().await.is_ok_and(|head| head.is_some_and(|h| h.slot > key.slot)) =>
                {
                    return Err(AppendError::Occupied(key.slot));
                }
                Ok(None) => {}
                Err(error) => *last_error = error.to_string(),
            }
        }
        Err(AppendError::Unknown(key.slot, last_error.clone()))
    }

    async fn get_head(&self, slot: Slot) -> Result<Option<Head>, StorageError> {
        let Some(value) = self.driver.get(Name::Head(slot)).await.map_err(io_error)? else { return Ok(None) };
        let value = flatten(value);
        Head::decode(&value).map(Some).ok_or_else(|| {
            if Head::is_newer(&value) {
                let what = format!(
                    "{NEWER_RELEASE_PHRASE}: the head marker has an unknown version; use a newer release"
                );
                return StorageError::TooNew(Item::Slot(slot), what);
            }
            StorageError::Damaged(Item::Slot(slot), "the head marker is damaged".to_owned())
        })
    }

    /// Makes sure that a head marker that was read is durable. Returns false if the store no longer has it.
    async fn confirm_head(&self, head: &Head) -> Result<bool, StorageError> {
        self.driver.confirm(Name::Head(head.slot), &head.encode()).await
    }

    async fn delete_below(&self, slot: Slot) -> Result<(), StorageError> {
        let mut names = self.driver.list_for_trim(Listing::Heads).await?;
        names.retain(|name| matches!(name, Name::Head(head) if *head < slot));
        let mut unknown = Vec::new();
        for name in self.driver.list_for_trim(Listing::EntriesBelow(slot)).await? {
            let Name::Entry(key) = name else { continue };
            match self.chain.lock().is_key_trimmable(key) {
                Some(true) => names.push(name),
                Some(false) => {}
                None => unknown.push(key),
            }
        }
        let mut ahead = ReadAhead::new(&*self.driver);
        for (at, key) in unknown.iter().enumerate() {
            let Some(value) = ahead.get(|n| unknown.get(at + n).copied()).await? else { continue };
            if Header::decode(&flatten(value)).is_ok_and(|header| header.kind != EntryKind::Takeover) {
                names.push(Name::Entry(*key));
            }
        }
        let is_below =
            |name: &Name| matches!(*name, Name::Head(at) | Name::Entry(Key { slot: at, .. }) if at < slot);
        assert!(names.iter().all(is_below), "a trim deletes nothing from its head on");
        self.driver.delete(&names).await
    }
}

/// Returns `slot + n`, or `None` on overflow.
fn slot_plus(slot: Slot, n: usize) -> Option<Slot> {
    slot.0.checked_add(n as u64).map(Slot)
}

fn io_error(error: StorageError) -> StorageError {
    StorageError::no_response(error)
}

#[async_trait]
impl<D: Driver + ?Sized> Journal for Carrier<D> {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        let (slot, bytes) =
            (entry.header.key.slot, entry::HEADER_BYTES + entry.header.payload_bytes as usize);
        let mut last_error = String::new();
        let put = self.put_until_outcome_known(&entry, written, &mut last_error);
        let Some(time_max) = self.driver.append_max(bytes) else { return put.await };
        match timeout(time_max, put).await {
            Ok(result) => result,
            // The abandoned put may still take effect, so the owner must acknowledge nothing and drop its state.
            Err(_) => {
                let what = format!("timed out after {} s; the last error: {last_error}", time_max.as_secs());
                Err(AppendError::Unknown(slot, what))
            }
        }
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        for _ in 0..SCAN_TRIES_MAX {
            let mut unconfirmed = UnconfirmedHeaders::default();
            let read = self.read_including_unconfirmed(from, bytes_max, &mut unconfirmed).await;
            if matches!(read, Err(StorageError::Unavailable(_))) {
                return read;
            }
            if unconfirmed.confirm(&*self.driver).await.map_err(io_error)? {
                let (entries, mut chain) = (read?, self.chain.lock());
                for entry in &entries {
                    chain.step(&entry.header);
                }
                return Ok(entries);
            }
        }
        Err(StorageError::no_response("concurrent trims invalidated every read; try again"))
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        let epoch_before = self.chain.lock().epoch();
        for _ in 0..SCAN_TRIES_MAX {
            let head = self.head().await?;
            if let Some(head) = &head
                && !self.confirm_head(head).await.map_err(io_error)?
            {
                continue;
            }
            let mut unconfirmed = UnconfirmedHeaders::default();
            let (chain, next, hash, end) = self.walk_chain(head.as_ref(), &mut unconfirmed).await?;
            if !unconfirmed.confirm(&*self.driver).await.map_err(io_error)? {
                continue;
            }
            let current_head = self.head().await?;
            let is_valid = match &current_head {
                None => true,
                // Do not read the marker's entry again: a trim that starts now may delete it.
                Some(marker) if current_head == head => marker.slot < next.slot,
                Some(marker) => self.contains_head(&chain, next, marker).await?,
            };
            if !is_valid && current_head != head {
                continue;
            }
            if let ChainEnd::Bad(bad) = end {
                return Err(bad.at(next.slot));
            }
            if !is_valid {
                let what = "the entry that the head marker names is gone".to_owned();
                return Err(StorageError::Damaged(Item::Slot(next.slot), what));
            }
            // A trim leaves the Takeovers. So a journal whose head marker is not listed looks like a new one.
            let known = chain.final_takeover().filter(|_| current_head.is_none());
            if let Some(beyond) = self.find_proof_of_lost_entry(next, known).await? {
                // The later entry proves no loss if the slot has since been written, or written and trimmed.
                if self.get_entry(next).await?.is_none() {
                    if self.head().await? != current_head {
                        continue;
                    }
                    let what = format!("the entry is missing, but slot {beyond} records that it was durable");
                    return Err(StorageError::Damaged(Item::Slot(next.slot), what));
                }
            }
            assert!(head.as_ref().is_none_or(|head| head.slot < next.slot), "the chain contains its head");
            let mut cached_chain = self.chain.lock();
            // If a concurrent takeover through this carrier has changed the cached chain, that chain is newer than the walked one.
            if cached_chain.epoch() == epoch_before {
                *cached_chain = chain;
            }
            return Ok(Tail { next, hash, head });
        }
        Err(StorageError::no_response("concurrent trims invalidated every scan; try again"))
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        for _ in 0..SCAN_TRIES_MAX {
            let heads = self.driver.list(Listing::Heads).await.map_err(io_error)?;
            let Some(Name::Head(slot)) = heads.last().copied() else { return Ok(None) };
            // A marker that was superseded may have been deleted since the listing. In that case, list again.
            if let Some(head) = self.get_head(slot).await? {
                return Ok(Some(head));
            }
        }
        Err(StorageError::no_response(
            "concurrent trims invalidated every read of the head marker; try again",
        ))
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        self.driver.gate()
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        let trim_error = |error: &dyn std::fmt::Display| StorageError::not_trimmed(error);
        if planted(Bug::DeleteBeforeHead) {
            self.delete_below(head.slot).await.map_err(|e| trim_error(&e))?;
        }
        let name = Name::Head(head.slot);
        for failures in 0..PUT_TRIES_MAX {
            if failures > 0 {
                self.driver.rest(failures).await;
            }
            let mut marker = None;
            match self.driver.put(name, vec![head.encode()], Written::ignore()).await {
                Ok(()) => marker = self.get_head(head.slot).await.map_err(|e| trim_error(&e))?,
                Err(PutError::Exists) => {}
                Err(error @ PutError::Refused(_)) => return Err(trim_error(&error)),
                Err(PutError::Unknown(_)) => {
                    if self.driver.get(name).await.map_err(|e| trim_error(&e))?.is_none() {
                        continue;
                    }
                }
            }
            if marker.is_none() {
                marker = self.head().await.map_err(|e| trim_error(&e))?;
            }
            if let Some(other) = marker.as_ref().filter(|marker| marker.slot == head.slot && **marker != head)
            {
                return Err(StorageError::not_trimmed(format!(
                    "slot {} is the head of another checkpoint already",
                    other.slot
                )));
            }
            // A store may report a name as taken although nothing was written. So delete entries only after reading a marker and confirming
            // that it is durable.
            if let Some(marker) = marker.filter(|marker| marker.slot >= head.slot)
                && self.confirm_head(&marker).await.map_err(|e| trim_error(&e))?
            {
                return self.delete_below(head.slot).await.map_err(|e| trim_error(&e));
            }
        }
        Err(StorageError::not_trimmed("the store did not persist the head marker"))
    }
}
