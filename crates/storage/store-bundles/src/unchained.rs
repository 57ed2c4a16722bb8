//! A driver that finds a shard's entries in all bundle logs, without following links. Checks and salvages use it, because a damaged
//! journal may have lost its links.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use klamm_model::{ShardId, Slot};
use klamm_store::{
    Driver, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, WriteGate, Written,
    entry_range, small,
};

use crate::{
    driver::confirm_direct,
    format::{DecodeError, FOLDER, LogId, SEAL, split_link},
    state::Shared,
};

pub(crate) struct UnchainedDriver {
    shared: Arc<Shared>,
    direct: Arc<dyn Driver>,
    bundled: BTreeMap<Key, (LogId, u32, Range<u64>)>,
}

impl UnchainedDriver {
    /// Reads the directories of all bundles. It skips damaged ones, whose entries then count as missing.
    pub(crate) async fn open(shared: Arc<Shared>, shard: ShardId) -> Result<Self, StorageError> {
        let blobs = shared.blobs.list(FOLDER).await?;
        let bundles = blobs.iter().filter(|blob| blob.bytes != SEAL.len() as u64);
        let last_bundles: BTreeMap<_, _> = bundles
            .filter_map(|blob| LogId::parse(&blob.name))
            .filter_map(|(log, number)| Some((log, number?)))
            .collect();
        let mut bundled = BTreeMap::new();
        for (log, last) in last_bundles {
            let (mut missing, mut directories) =
                (Vec::new(), shared.reader.directories(log, 0..last.saturating_add(1)));
            while let Some((number, rows)) = directories.try_next().await? {
                match rows {
                    None => missing.push(number),
                    Some(Err(DecodeError::Damaged)) => {}
                    Some(Err(newer)) => return Err(StorageError::failed(&log.bundle_name(number), newer)),
                    Some(Ok(rows)) => {
                        let own = rows.into_iter().filter(|row| row.shard == shard);
                        bundled.extend(own.map(|row| (row.key, (log, number, row.range))));
                    }
                }
            }
            shared.reader.confirm_missing(log, &missing).await?;
        }
        Ok(Self { direct: shared.backend.driver(shard), shared, bundled })
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Driver for UnchainedDriver {
    /// A direct value takes precedence, because Takeovers are direct.
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        if let Some(value) = self.direct.get(name).await? {
            return Ok(Some(split_link(value).1));
        }
        let Name::Entry(key) = name else { return Ok(None) };
        let Some((log, number, range)) = self.bundled.get(&key).cloned() else { return Ok(None) };
        Ok(self.shared.reader.entry(log, number, range).await?.map(|entry| vec![entry]))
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
        let is_selected = |key: &Key| match listing {
            Listing::Heads => false,
            Listing::EntriesBelow(slot) => key.slot < slot,
            Listing::EntriesFrom(first) => *key >= first,
        };
        let mut names = self.direct.list(listing).await?;
        names.extend(self.bundled.keys().copied().filter(is_selected).map(Name::Entry));
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        let is_bundled = matches!(name, Name::Entry(key) if self.bundled.contains_key(&key));
        Ok(confirm_direct(&*self.direct, name, prefix).await? || is_bundled)
    }

    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.direct.put(name, value, written).await
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }

    fn append_max(&self, _: usize) -> Option<Duration> {
        None
    }

    async fn rest(&self, _: u32) {}

    fn pressure(&self) -> Option<SpacePressure> {
        None
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.direct.delete(names).await
    }

    fn forget_below(&self, _: Slot) {}

    fn can_retain(&self, _: Key) -> bool {
        false
    }
}
