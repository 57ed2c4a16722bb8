//! An object store whose newest journal entries are in a database (`docs/adr/0095`).
//!
//! Invariant: a name alone decides its store. Entries from the key-epoch [`FIRST_DATABASE_EPOCH`] on are in the database. Earlier entries,
//! head markers and blobs are in the bucket. So a journal moves with an ordinary Takeover, and the bucket always shows how far the database
//! must reach.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    Backend, Blobs, ConnectError, Driver, Header, Key, Listing, Name, Pace, PutError, Small, SpacePressure,
    StorageError, Usage, Value, WriteGate, Written,
    entry::{HEADER_BYTES, crc32c},
    flatten, value_bytes,
};

use crate::recent_entries::KeptEntries;

/// The first key-epoch whose entries are in the database.
pub const FIRST_DATABASE_EPOCH: Epoch = Epoch(1_000_000);

/// The pace of a journal in the database. Each checkpoint costs about ten requests to the bucket, so they are rare.
pub const JOURNAL_STORE_PACE: Pace =
    Pace { file_age_max: Some(Duration::from_secs(300)), file_entries_max: 30_000, ..Pace::DATABASE };

/// The position of the version in an entry's header.
const VERSION_AT: usize = 4;
const PLAIN_VERSION: u8 = 1;
/// The version with which the bucket stores a Takeover that leads into the database. A reader without the database can't decode it, and so
/// never takes it for the journal's end.
const CROSSING_VERSION: u8 = 2;

/// Combines an object store with the database of `store.journal`. It does not check or close the database, which may serve several.
pub struct JournalBackend {
    bucket: Arc<dyn Backend>,
    database: Arc<dyn Backend>,
}

impl JournalBackend {
    /// Combines the stores, without any I/O.
    pub fn new(bucket: Arc<dyn Backend>, database: Arc<dyn Backend>) -> Self {
        Self { bucket, database }
    }
}

#[async_trait]
impl Backend for JournalBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        self.bucket.check().await
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(RoutingDriver {
            bucket: self.bucket.driver(shard),
            database: self.database.driver(shard),
            kept: Arc::new(KeptEntries::new(shard, Arc::clone(&self.database), self.bucket.driver(shard))),
        })
    }

    fn pace(&self) -> Pace {
        self.bucket.pace()
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        self.bucket.blobs()
    }

    fn usage(&self) -> Option<Arc<Usage>> {
        self.bucket.usage()
    }

    async fn close(&self) {
        self.bucket.close().await;
    }
}

struct RoutingDriver {
    bucket: Arc<dyn Driver>,
    database: Arc<dyn Driver>,
    kept: Arc<KeptEntries>,
}

fn is_in_database(name: Name) -> bool {
    matches!(name, Name::Entry(key) if key.epoch >= FIRST_DATABASE_EPOCH)
}

/// Whether the bytes are a Takeover in the bucket whose owner writes to the database.
fn is_crossing(bytes: &[u8]) -> bool {
    Header::decode(bytes)
        .is_ok_and(|header| header.key.epoch < FIRST_DATABASE_EPOCH && header.epoch >= FIRST_DATABASE_EPOCH)
}

/// Changes the version of a bare header. Returns None unless the header is intact and has the version `from`.
fn change_version(header: &[u8], from: u8, to: u8) -> Option<Bytes> {
    let (fields, crc) = header.split_last_chunk::<4>().filter(|_| header.len() == HEADER_BYTES)?;
    if fields[VERSION_AT] != from || *crc != crc32c([fields]).to_be_bytes() {
        return None;
    }
    let mut changed = fields.to_vec();
    changed[VERSION_AT] = to;
    changed.extend(crc32c([&changed[..]]).to_be_bytes());
    Some(changed.into())
}

/// Returns the stored form of a crossing Takeover, or None for any other bytes.
fn encode_crossing(bytes: &[u8]) -> Option<Bytes> {
    change_version(bytes, PLAIN_VERSION, CROSSING_VERSION).filter(|_| is_crossing(bytes))
}

/// A Takeover has no payload, so no other value needs to be examined.
fn bare_header(value: &Value) -> Option<Bytes> {
    (value_bytes(value) == HEADER_BYTES).then(|| flatten(value.clone()))
}

/// Restores a crossing Takeover that was read from the bucket.
fn decode_crossing(value: Value) -> Result<Value, StorageError> {
    let Some(stored) = bare_header(&value) else { return Ok(value) };
    if is_crossing(&stored) {
        return Err(StorageError::Unavailable(format!(
            "the journal has reached epoch {FIRST_DATABASE_EPOCH} in the object store, so it can't use store.journal"
        )));
    }
    let header =
        change_version(&stored, CROSSING_VERSION, PLAIN_VERSION).filter(|header| is_crossing(header));
    Ok(header.map_or(value, |header| vec![header]))
}

impl RoutingDriver {
    /// The database's driver refuses a put when it finds an earlier one gone.
    async fn put_in_database(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.kept.add(&value);
        let mut result = self.database.put(name, value.clone(), written).await;
        if matches!(result, Err(PutError::Refused(_))) && self.kept.put_back().await.is_ok() {
            result = self.database.put(name, value, Written::ignore()).await;
        }
        result.inspect(|()| self.kept.watch(name))
    }

    fn store_of(&self, name: Name) -> &dyn Driver {
        if is_in_database(name) { &*self.database } else { &*self.bucket }
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Driver for RoutingDriver {
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.store_of(name).get(name).await?.map(decode_crossing).transpose()
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(match self.store_of(name).get_small(name, bytes_max).await? {
            Small::Value(value) => Small::Value(value.map(decode_crossing).transpose()?),
            Small::Larger => Small::Larger,
        })
    }

    fn gets_ahead(&self) -> usize {
        self.bucket.gets_ahead().max(self.database.gets_ahead())
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.store_of(Name::Entry(key)).get_entry_range(key, range).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        match listing {
            Listing::Heads => self.bucket.list(listing).await,
            Listing::EntriesFrom(key) if is_in_database(Name::Entry(key)) => {
                self.database.list(listing).await
            }
            Listing::EntriesFrom(_) | Listing::EntriesBelow(_) => {
                let (mut names, mut later) =
                    try_join(self.bucket.list(listing), self.database.list(listing)).await?;
                names.retain(|name| !is_in_database(*name));
                later.retain(|name| is_in_database(*name));
                names.append(&mut later);
                Ok(names)
            }
        }
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        self.store_of(name).confirm(name, encode_crossing(prefix).as_deref().unwrap_or(prefix)).await
    }

    async fn put(&self, name: Name, mut value: Value, written: Written) -> Result<(), PutError> {
        if is_in_database(name) {
            return self.put_in_database(name, value, written).await;
        }
        if let Some(crossing) = bare_header(&value).and_then(|header| encode_crossing(&header)) {
            value = vec![crossing];
        }
        self.bucket.put(name, value, written).await
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        self.bucket.append_max(bytes).max(self.database.append_max(bytes))
    }

    async fn rest(&self, failures: u32) {
        self.database.rest(failures).await;
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.database.pressure().or_else(|| self.bucket.pressure())
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        let (later, earlier): (Vec<_>, Vec<_>) = names.iter().partition(|name| is_in_database(**name));
        self.kept.forget(&later);
        for (store, names) in [(&self.database, later), (&self.bucket, earlier)] {
            if !names.is_empty() {
                store.delete(&names).await?;
            }
        }
        Ok(())
    }

    fn forget_below(&self, slot: Slot) {
        self.bucket.forget_below(slot);
        self.database.forget_below(slot);
    }

    fn can_retain(&self, key: Key) -> bool {
        !is_in_database(Name::Entry(key)) && self.bucket.can_retain(key)
    }
}
