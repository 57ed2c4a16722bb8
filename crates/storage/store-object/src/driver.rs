//! The journal driver for object stores. Invariant: the outcome of a put is `Unknown` unless the store responded with success, with
//! "already exists", or with a refusal.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Backoff;
use klamm_env::Clock;
use klamm_model::Slot;
use klamm_store::{
    Driver, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, Written, flatten,
};
use object_store::{ObjectStore, path::Path};
use tokio::time::sleep;

use crate::{
    client::{Client, transfer_time_max},
    names,
};

/// The total time allowed for an append, not counting the transfer time of its bytes. If the store does not respond for this long, the
/// append fails and the shard's owner starts over with a scan of the journal.
const APPEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of entries that are fetched concurrently. Entries are small, and each costs a round trip.
const CONCURRENT_GETS_MAX: usize = 16;

/// The journal driver of one shard, which stores each entry and head marker as an object.
#[derive(Debug)]
pub struct ObjectDriver {
    client: Client,
    prefix: Path,
    can_retain: bool,
}

impl ObjectDriver {
    /// Creates a driver for the objects under `prefix`, with the default deadline.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self::from_client(Client::new(store), prefix)
    }

    pub(crate) fn from_client(client: Client, prefix: Path) -> Self {
        Self { client, prefix, can_retain: false }
    }

    /// Sets whether entries may stay as parts of segments. Enable it only for a store that can start a listing at a given name.
    pub fn with_retained_entries(self, can_retain: bool) -> Self {
        Self { can_retain, ..self }
    }

    /// Sets the base timeout of each call.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { client: self.client.with_deadline(deadline), ..self }
    }

    /// Enables hedging: a put or get that takes much longer than usual is sent a second time. `clock` measures the latencies.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { client: self.client.with_clock(clock), ..self }
    }
}

pub(crate) async fn put_if_absent(client: &Client, path: &Path, value: Value) -> Result<(), PutError> {
    match client.create(path, value).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(PutError::Exists),
        Err(failure) if failure.refused() => Err(PutError::Refused(failure.to_string())),
        // A store may respond to two racing creates with a conflict. The caller reads the key back to find out which one won.
        Err(failure) => Err(PutError::Unknown(failure.to_string())),
    }
}

#[async_trait]
impl Driver for ObjectDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        put_if_absent(&self.client, &names::path(&self.prefix, name), value).await
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        match self.client.get(&names::path(&self.prefix, name), None, u64::MAX).await? {
            Small::Value(value) => Ok(value),
            Small::Larger => unreachable!("no object is so large"),
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(self.client.get(&names::path(&self.prefix, name), None, bytes_max as u64).await?)
    }

    fn can_retain(&self, _: Key) -> bool {
        self.can_retain
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        match self.client.get(&names::path(&self.prefix, Name::Entry(key)), Some(range), u64::MAX).await? {
            Small::Value(value) => Ok(value.map(flatten)),
            Small::Larger => unreachable!("no object is so large"),
        }
    }

    /// Lists names, then filters and sorts them: the store may return more than was requested, and in any order.
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let (folder, after) = match listing {
            Listing::Heads => (names::heads_folder(&self.prefix), None),
            // Names sort by key-epoch first, so this lists the whole folder.
            Listing::EntriesBelow(_) => (names::entries_folder(&self.prefix), None),
            Listing::EntriesFrom(Key { epoch, slot }) => {
                let before = match slot.0.checked_sub(1) {
                    // A listing that starts after the folder's own name omits the folder in SeaweedFS.
                    None => names::epoch(&self.prefix, epoch).join("0"),
                    Some(before) => names::path(&self.prefix, Name::Entry(Key { epoch, slot: Slot(before) })),
                };
                (names::entries_folder(&self.prefix), Some(before))
            }
        };
        let name =
            |location: &Path| names::name(&self.prefix, location).filter(|name| listing.includes(*name));
        let mut found = self.client.list(&folder, after.as_ref(), |object| name(&object.location)).await?;
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        let paths: Vec<_> = names.iter().map(|name| names::path(&self.prefix, *name)).collect();
        Ok(self.client.delete(&paths).await?)
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.client.pressure()
    }

    fn gets_ahead(&self) -> usize {
        CONCURRENT_GETS_MAX
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        // The bytes may be transferred twice: once for the put, and once to read them back after an unknown outcome.
        Some(APPEND_TIMEOUT + 2 * transfer_time_max(bytes as u64))
    }

    async fn rest(&self, failed: u32) {
        sleep(Backoff::STORE.delay(failed)).await;
    }
}
