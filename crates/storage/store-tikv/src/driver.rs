//! The journal of a shard. Invariant: Ok only after the cluster's own answer, which comes when most copies have the entry.
//!
//! TiKV takes 8 MiB in one key unless it is told otherwise, so a larger entry is in parts. Its key is put when all of them are
//! there. Parts are deleted before their key: what is left of a deletion that was cut short reads as absent.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_model::ShardId;
use klamm_store::{
    Driver, DriverError, Key, Listing, Name, PutError, Small, Value, Written, flatten, value_bytes,
};
use klamm_store_remote::{Failure, GETS_AHEAD, append_max, backoff, retry};
use twox_hash::XxHash3_128;

use crate::{
    keys::{self, JournalKeys, below},
    parts,
    server::Server,
};

/// The largest entry that is under one key.
const WHOLE_BYTES_MAX: usize = 4 << 20;
/// The first byte of what is under a key: the entry itself, or the hash and the size of one in parts.
const WHOLE: u8 = 0;
const IN_PARTS: u8 = 1;

/// A shard's keys.
pub(crate) struct TikvDriver {
    server: Arc<Server>,
    keys: JournalKeys,
}

/// What is under the key of an entry.
enum Found {
    Whole(Bytes),
    InParts { hash: u128, bytes: u64 },
}

fn read(found: Vec<u8>) -> Option<Found> {
    let mut found = Bytes::from(found);
    match found.try_get_u8().ok()? {
        WHOLE => Some(Found::Whole(found)),
        IN_PARTS => {
            Some(Found::InParts { hash: found.try_get_u128().ok()?, bytes: found.try_get_u64().ok()? })
        }
        _ => None,
    }
}

impl TikvDriver {
    pub(crate) fn new(server: Arc<Server>, shard: ShardId) -> Self {
        let keys = JournalKeys::new(&server.prefix, shard);
        Self { server, keys }
    }

    async fn get_at_most(&self, name: Name, bytes_max: u64) -> Result<Small, Failure> {
        let key = self.keys.of(name);
        let Some(found) = retry(|| self.server.get(key.clone())).await? else {
            return Ok(Small::Value(None));
        };
        let value = match (read(found), name) {
            (Some(Found::Whole(value)), _) if value.len() as u64 <= bytes_max => Some(value),
            (Some(Found::InParts { hash, bytes }), Name::Entry(key)) if bytes <= bytes_max => {
                parts::get(&self.server, &self.keys.parts_of(key, hash), bytes, 0..bytes).await?
            }
            (Some(_), _) => return Ok(Small::Larger),
            // Whoever reads it finds that it is no entry.
            (None, _) => Some(Bytes::new()),
        };
        Ok(Small::Value(value.map(|value| vec![value])))
    }

    /// Deletes the parts of these entries, and of earlier ones whose keys were never put because their owner ended.
    async fn delete_parts(&self, names: &[Name]) -> Result<(), Failure> {
        let folder = self.keys.parts();
        let parts = self.server.keys(below(&folder)).await?;
        let last = names
            .iter()
            .filter_map(|name| if let Name::Entry(key) = name { Some(key.slot) } else { None })
            .max();
        let (mut unneeded, mut seen) = (Vec::new(), None);
        for part in parts {
            let Some(key) = keys::entry(&part, &folder).filter(|key| Some(key.slot) <= last) else {
                continue;
            };
            let is_unneeded = match seen {
                Some((seen, is_unneeded)) if seen == key => is_unneeded,
                _ => names.contains(&Name::Entry(key)) || !self.is_there(key).await?,
            };
            seen = Some((key, is_unneeded));
            if is_unneeded {
                unneeded.push(part);
            }
        }
        self.server.delete(unneeded).await
    }

    async fn is_there(&self, key: Key) -> Result<bool, Failure> {
        Ok(retry(|| self.server.get(self.keys.of(Name::Entry(key)))).await?.is_some())
    }
}

#[async_trait]
impl Driver for TikvDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let bytes = value_bytes(&value);
        let mut found = Vec::with_capacity(1 + bytes.min(WHOLE_BYTES_MAX));
        match name {
            Name::Entry(key) if bytes > WHOLE_BYTES_MAX => {
                let value = flatten(value);
                let hash = XxHash3_128::oneshot(&value);
                parts::put(&self.server, &self.keys.parts_of(key, hash), &value).await?;
                found.put_u8(IN_PARTS);
                found.put_u128(hash);
                found.put_u64(bytes as u64);
            }
            _ => {
                found.put_u8(WHOLE);
                value.iter().for_each(|piece| found.put_slice(piece));
            }
        }
        if self.server.put_new(self.keys.of(name), found).await? { Ok(()) } else { Err(PutError::Exists) }
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        match self.get_at_most(name, u64::MAX).await? {
            Small::Value(value) => Ok(value),
            Small::Larger => unreachable!("no value is so large"),
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        Ok(self.get_at_most(name, bytes_max as u64).await?)
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        if listing == Listing::Heads {
            let folder = self.keys.heads();
            let heads = self.server.keys(below(&folder)).await?;
            return Ok(heads.iter().filter_map(|head| keys::head(head, &folder).map(Name::Head)).collect());
        }
        let folder = self.keys.entries();
        let mut range = below(&folder);
        if let Listing::EntriesFrom(key) = listing {
            range.start = self.keys.of(Name::Entry(key));
        }
        let entries = self.server.keys(range).await?;
        let entries = entries.iter().filter_map(|entry| keys::entry(entry, &folder));
        let is_wanted = |key: &Key| !matches!(listing, Listing::EntriesBelow(slot) if key.slot >= slot);
        Ok(entries.filter(is_wanted).map(Name::Entry).collect())
    }

    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        retry(|| self.delete_parts(names)).await?;
        Ok(self.server.delete_new(names.iter().map(|name| self.keys.of(*name)).collect()).await?)
    }

    fn gets_ahead(&self) -> usize {
        GETS_AHEAD
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        Some(append_max(bytes))
    }

    async fn rest(&self, failed: u32) {
        backoff(failed).await;
    }
}
