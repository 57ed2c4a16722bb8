//! The journal's driver over local files. A key below the head marker counts as taken forever, so a late Takeover never lands in a
//! trimmed slot. The driver can guarantee this because one process has exclusive use of the directory, and knows all its contents.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::Slot;
use klamm_store::{
    Driver, Header, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, WriteGate,
    Written,
    entry::{EntryError, HEADER_BYTES, PAYLOAD_BYTES_MAX},
    entry_range, flatten, small, value_bytes,
};
use tokio::sync::oneshot;

use crate::{
    FileStore,
    error::is_resource_exhausted,
    format::head::{self, Heads},
    read::ReadError,
    writer::Put,
};

#[async_trait]
impl Driver for FileStore {
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let key = match name {
            Name::Entry(key) => key,
            Name::Head(slot) => {
                return Ok(self.shared.heads.lock().get(&slot).map(|value| vec![value.clone()]));
            }
        };
        let locate = || {
            let catalog = self.shared.catalog.lock();
            catalog.find(key).map(|(first, found)| {
                let end = catalog.get(first).expect("it was found there").end;
                (first, found, end)
            })
        };
        let mut location = locate();
        if location.is_some_and(|(_, found, end)| found.position + u64::from(found.bytes) > end) {
            // The entry is staged but not written yet, so wait for the flush.
            self.shared
                .wait_until_durable()
                .await
                .map_err(|error| StorageError::Unavailable(error.to_string()))?;
            location = locate();
        }
        let Some((first, found, end)) = location else { return Ok(None) };
        match self.read_entry(first, found.position, u64::from(found.bytes), end).await {
            Ok(bytes) => Ok(Some(vec![bytes])),
            Err(ReadError::Gone) => Ok(None),
            Err(ReadError::Exhausted(message) | ReadError::Io(message)) => {
                Err(StorageError::Unavailable(message))
            }
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(small(self.get(name).await?, bytes_max))
    }

    fn gets_ahead(&self) -> usize {
        1
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(self.get(Name::Entry(key)).await?.map(|entry| entry_range(entry, range)))
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        if listing == Listing::Heads {
            return Ok(self.shared.heads.lock().keys().map(|slot| Name::Head(*slot)).collect());
        }
        let mut keys: Vec<Key> = Vec::new();
        for (_, file_keys) in self.shared.catalog.lock().keys() {
            match listing {
                Listing::EntriesBelow(slot) => keys.extend(file_keys.keys_below(slot)),
                Listing::EntriesFrom(key) => keys.extend(file_keys.from(key)),
                Listing::Heads => unreachable!("handled above"),
            }
        }
        keys.sort_unstable();
        Ok(keys.into_iter().map(Name::Entry).collect())
    }

    /// A local disk does not fail over, and opening the shard makes all recovered data durable.
    async fn confirm(&self, _: Name, _: &[u8]) -> Result<bool, StorageError> {
        Ok(true)
    }

    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        match name {
            Name::Entry(key) => self.put_entry(key, value, written).await,
            Name::Head(slot) => self.put_head(slot, value, written).await,
        }
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }

    fn append_max(&self, _: usize) -> Option<Duration> {
        None
    }

    async fn rest(&self, _: u32) {}

    fn pressure(&self) -> Option<SpacePressure> {
        self.shared.options.space.as_ref()?.pressure()
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        let head = self.shared.head_slot();
        let mut keys = Vec::new();
        for name in names {
            match *name {
                Name::Entry(key) => keys.push(key),
                Name::Head(slot) => {
                    assert!(slot < head, "the highest head marker is never deleted (rule 6)");
                    // The marker stays in the `head` file until the next rewrite. That is harmless, because only the highest marker counts.
                    self.shared.heads.lock().remove(&slot);
                }
            }
        }
        keys.sort_unstable();
        if !keys.is_empty() {
            self.shared.catalog.lock().remove_keys(&keys);
        }
        Ok(())
    }

    fn forget_below(&self, _: Slot) {}

    fn can_retain(&self, _: Key) -> bool {
        false
    }
}

impl FileStore {
    async fn put_entry(&self, key: Key, value: Value, written: Written) -> Result<(), PutError> {
        if let Err(error) = validate_entry(self.shared.shard, key, &value) {
            if self.shared.is_key_taken(key) {
                self.shared
                    .wait_until_durable()
                    .await
                    .map_err(|error| PutError::Refused(error.to_string()))?;
                return Err(PutError::Exists);
            }
            return Err(PutError::Refused(format!("these are not the bytes of {key:?}: {error}")));
        }
        let (done, receiver) = oneshot::channel();
        let bytes = u32::try_from(value_bytes(&value)).expect("payloads are bounded");
        self.shared.submit(Put { key, value, bytes, written, done });
        receiver.await.unwrap_or_else(|_| Err(PutError::Refused("the store is closed".to_owned())))
    }

    async fn put_head(&self, slot: Slot, value: Value, written: Written) -> Result<(), PutError> {
        let _guard = self.head_lock.lock().await;
        let stop_reason = self.shared.writer.lock().stop_reason.clone();
        if let Some(reason) = stop_reason {
            return Err(PutError::Refused(reason));
        }
        let mut heads: Heads = self.shared.heads.lock().clone();
        if heads.contains_key(&slot) {
            return Err(PutError::Exists);
        }
        let value = Bytes::copy_from_slice(&flatten(value));
        heads.insert(slot, value.clone());
        let path = self.shared.folder.join("head");
        if let Err(error) = self.shared.disk.replace(&path, &head::encode(&heads)).await {
            let message = format!("cannot write {}: {error}", path.display());
            if !is_resource_exhausted(&error) {
                self.shared.stop_with_fatal_error(message.clone());
            }
            return Err(PutError::Refused(message));
        }
        self.shared.heads.lock().insert(slot, value);
        written.tell();
        Ok(())
    }
}

/// Checks that `value` is an entry whose header has this shard and key, and the right length.
fn validate_entry(shard: klamm_model::ShardId, key: Key, value: &Value) -> Result<(), EntryError> {
    let header = match value.first() {
        Some(piece) if piece.len() >= HEADER_BYTES => Header::decode(piece)?,
        _ => Header::decode(&flatten(value.clone()))?,
    };
    let size = HEADER_BYTES + header.payload_bytes as usize;
    if header.key != key
        || header.shard != shard
        || header.payload_bytes as usize > PAYLOAD_BYTES_MAX
        || size != value_bytes(value)
    {
        return Err(EntryError::Short);
    }
    Ok(())
}
