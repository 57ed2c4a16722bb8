//! The journal's driver over any object store. Invariant: whatever happens to a put is `Unknown`, unless the store said that it
//! did it, that the name is taken, or that it refuses.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_env::Backoff;
use klamm_env::Clock;
use klamm_model::Slot;
use klamm_store::{Driver, DriverError, Key, Listing, Name, PutError, Small, Value, Written};
use object_store::{ObjectStore, path::Path};
use tokio::time::sleep;

use crate::{
    client::{Client, transfer},
    names,
};

/// How long an append may take in all, apart from the time that its bytes need. A store that is silent for so long is told to
/// the owner, who begins again with a scan.
const APPEND_MAX: Duration = Duration::from_secs(60);
/// Entries are small and each takes a round trip: so many are got at a time.
const GETS_AHEAD: usize = 16;

/// A shard's objects.
#[derive(Debug)]
pub struct ObjectDriver {
    client: Client,
    prefix: Path,
}

impl ObjectDriver {
    /// A driver for the objects under a prefix, with the usual deadline.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self::over(Client::new(store), prefix)
    }

    pub(crate) fn over(client: Client, prefix: Path) -> Self {
        Self { client, prefix }
    }

    /// With another deadline for each call.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { client: self.client.with_deadline(deadline), ..self }
    }

    /// Sends a put or a get again that takes much longer than usual, by this clock.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { client: self.client.with_clock(clock), ..self }
    }
}

fn wanted(listing: Listing, name: Name) -> bool {
    match (listing, name) {
        (Listing::Heads, Name::Head(_)) => true,
        (Listing::EntriesBelow(slot), Name::Entry(key)) => key.slot < slot,
        (Listing::EntriesFrom(from), Name::Entry(key)) => key >= from,
        _ => false,
    }
}

#[async_trait]
impl Driver for ObjectDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        match self.client.create(&names::path(&self.prefix, name), value).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(PutError::Exists),
            Err(failure) if failure.refused() => Err(PutError::Refused(failure.to_string())),
            // A store may answer a race of two creates with a conflict; who won is found by reading back.
            Err(failure) => Err(PutError::Unknown(failure.to_string())),
        }
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        match self.client.get(&names::path(&self.prefix, name), None, u64::MAX).await? {
            Small::Value(value) => Ok(value),
            Small::Larger => unreachable!("no object is so large"),
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        Ok(self.client.get(&names::path(&self.prefix, name), None, bytes_max as u64).await?)
    }

    /// The store may list more than asked for, and in any order.
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        let (folder, after) = match listing {
            Listing::Heads => (names::heads(&self.prefix), None),
            // Takeovers and the untrimmed journal: no more than a scan reads anyway.
            Listing::EntriesBelow(_) => (names::entries(&self.prefix), None),
            Listing::EntriesFrom(Key { epoch, slot }) => {
                let before = match slot.0.checked_sub(1) {
                    None => names::epoch(&self.prefix, epoch),
                    Some(before) => names::path(&self.prefix, Name::Entry(Key { epoch, slot: Slot(before) })),
                };
                (names::entries(&self.prefix), Some(before))
            }
        };
        let name =
            |location: &Path| names::name(&self.prefix, location).filter(|name| wanted(listing, *name));
        let mut found = self.client.list(&folder, after.as_ref(), |object| name(&object.location)).await?;
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        let paths: Vec<_> = names.iter().map(|name| names::path(&self.prefix, *name)).collect();
        Ok(self.client.delete(&paths).await?)
    }

    fn gets_ahead(&self) -> usize {
        GETS_AHEAD
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        // Its bytes go there, and come back when they are looked at.
        Some(APPEND_MAX + 2 * transfer(bytes as u64))
    }

    async fn rest(&self, failed: u32) {
        sleep(Backoff::STORE.delay(failed)).await;
    }
}
