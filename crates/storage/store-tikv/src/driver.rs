//! The journal of a shard in TiKV. Invariant: a put returns `Ok` only after TiKV's response, which is sent once a majority of replicas has
//! the entry.
//!
//! By default TiKV limits a value to 8 MiB, so a large entry is split into parts. The entry's key is written after all its parts. Parts are
//! deleted before the key, and an entry with missing parts reads as absent, so an interrupted deletion is harmless.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_model::ShardId;
use klamm_store::{
    Driver, Key, Listing, Name, PutError, Small, StorageError, Value, Written, flatten, value_bytes,
};
use klamm_store_remote::{Failure, READ_AHEAD_ENTRIES, append_max, backoff, retry};
use twox_hash::XxHash3_128;

use crate::{
    keys::{self, JournalKeys, prefix_range},
    parts,
    server::ClusterClient,
};

/// The size of the largest entry that is stored inline under its key. Larger entries are split into parts.
const INLINE_BYTES_MAX: usize = 4 << 20;
/// The tag in the first byte of a stored value. `TAG_INLINE` precedes the entry itself, and `TAG_IN_PARTS` the hash and size of a split
/// entry.
const TAG_INLINE: u8 = 0;
const TAG_IN_PARTS: u8 = 1;

/// The journal driver of one shard.
pub(crate) struct TikvDriver {
    server: Arc<ClusterClient>,
    keys: JournalKeys,
}

/// The decoded value under an entry's key: the entry itself, or a reference to its parts.
enum StoredEntry {
    Inline(Bytes),
    InParts { hash: u128, bytes: u64 },
}

fn decode_stored(stored: Vec<u8>) -> Option<StoredEntry> {
    let mut stored = Bytes::from(stored);
    match stored.try_get_u8().ok()? {
        TAG_INLINE => Some(StoredEntry::Inline(stored)),
        TAG_IN_PARTS => Some(StoredEntry::InParts {
            hash: stored.try_get_u128().ok()?,
            bytes: stored.try_get_u64().ok()?,
        }),
        _ => None,
    }
}

impl TikvDriver {
    pub(crate) fn new(server: Arc<ClusterClient>, shard: ShardId) -> Self {
        let keys = JournalKeys::new(&server.prefix, shard);
        Self { server, keys }
    }

    async fn get_at_most(&self, name: Name, bytes_max: u64) -> Result<Small, Failure> {
        let key = self.keys.key_for(name);
        let Some(stored) = retry(|| self.server.get(key.clone())).await? else {
            return Ok(Small::Value(None));
        };
        let value = match (decode_stored(stored), name) {
            (Some(StoredEntry::Inline(value)), _) if value.len() as u64 <= bytes_max => Some(value),
            (Some(StoredEntry::InParts { hash, bytes }), Name::Entry(key)) if bytes <= bytes_max => {
                parts::get(&self.server, &self.keys.parts_prefix(key, hash), bytes, 0..bytes).await?
            }
            (Some(_), _) => return Ok(Small::Larger),
            // Return a value with an invalid tag as empty, so that the caller rejects it as an invalid entry.
            (None, _) => Some(Bytes::new()),
        };
        Ok(Small::Value(value.map(|value| vec![value])))
    }

    /// Deletes the parts of these entries. Also deletes the orphaned parts of earlier entries, whose owner stopped before it wrote their
    /// keys.
    async fn delete_parts(&self, names: &[Name]) -> Result<(), Failure> {
        let folder = self.keys.parts();
        let parts = self.server.keys(prefix_range(&folder)).await?;
        let last_slot = names
            .iter()
            .filter_map(|name| if let Name::Entry(key) = name { Some(key.slot) } else { None })
            .max();
        let (mut obsolete, mut previous) = (Vec::new(), None);
        for part in parts {
            let Some(key) = keys::parse_entry_key(&part, &folder).filter(|key| Some(key.slot) <= last_slot)
            else {
                continue;
            };
            let is_obsolete = match previous {
                Some((previous, is_obsolete)) if previous == key => is_obsolete,
                _ => names.contains(&Name::Entry(key)) || !self.entry_exists(key).await?,
            };
            previous = Some((key, is_obsolete));
            if is_obsolete {
                obsolete.push(part);
            }
        }
        self.server.delete(obsolete).await
    }

    async fn entry_exists(&self, key: Key) -> Result<bool, Failure> {
        Ok(retry(|| self.server.get(self.keys.key_for(Name::Entry(key)))).await?.is_some())
    }
}

#[async_trait]
impl Driver for TikvDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let bytes = value_bytes(&value);
        let mut stored = Vec::with_capacity(1 + bytes.min(INLINE_BYTES_MAX));
        match name {
            Name::Entry(key) if bytes > INLINE_BYTES_MAX => {
                let value = flatten(value);
                let hash = XxHash3_128::oneshot(&value);
                parts::put(&self.server, &self.keys.parts_prefix(key, hash), &value).await?;
                stored.put_u8(TAG_IN_PARTS);
                stored.put_u128(hash);
                stored.put_u64(bytes as u64);
            }
            _ => {
                stored.put_u8(TAG_INLINE);
                value.iter().for_each(|piece| stored.put_slice(piece));
            }
        }
        if self.server.put_if_absent(self.keys.key_for(name), stored).await? {
            Ok(())
        } else {
            Err(PutError::Exists)
        }
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        match self.get_at_most(name, u64::MAX).await? {
            Small::Value(value) => Ok(value),
            Small::Larger => unreachable!("no value is so large"),
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(self.get_at_most(name, bytes_max as u64).await?)
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        if listing == Listing::Heads {
            let folder = self.keys.heads();
            let heads = self.server.keys(prefix_range(&folder)).await?;
            return Ok(heads
                .iter()
                .filter_map(|head| keys::parse_head_key(head, &folder).map(Name::Head))
                .collect());
        }
        let folder = self.keys.entries();
        let mut range = prefix_range(&folder);
        if let Listing::EntriesFrom(key) = listing {
            range.start = self.keys.key_for(Name::Entry(key));
        }
        let entries = self.server.keys(range).await?;
        let entries = entries.iter().filter_map(|entry| keys::parse_entry_key(entry, &folder));
        let is_wanted = |key: &Key| !matches!(listing, Listing::EntriesBelow(slot) if key.slot >= slot);
        Ok(entries.filter(is_wanted).map(Name::Entry).collect())
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        retry(|| self.delete_parts(names)).await?;
        Ok(self.server.delete_atomic(names.iter().map(|name| self.keys.key_for(*name)).collect()).await?)
    }

    fn gets_ahead(&self) -> usize {
        READ_AHEAD_ENTRIES
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        Some(append_max(bytes))
    }

    async fn rest(&self, failed: u32) {
        backoff(failed).await;
    }
}
