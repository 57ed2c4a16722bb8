//! Notices a database that was emptied or rolled back under a running owner, before it acknowledges another entry (`docs/adr/0082`).

use std::sync::{Mutex, MutexGuard, PoisonError};

use klamm_store::{Driver, Key, Listing, Name, PutError};

/// The newest entry that a driver has put. Each put also looks that entry up, in the same round trip.
#[derive(Default)]
pub struct NewestEntry(Mutex<Option<Key>>);

impl NewestEntry {
    fn lock(&self) -> MutexGuard<'_, Option<Key>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the entry that the next put has to look up.
    pub fn get(&self) -> Option<Key> {
        *self.lock()
    }

    /// Completes the successful put of `name`. `absent` is the entry that it looked up, if that was not found.
    ///
    /// # Errors
    /// If the store has lost that entry.
    pub async fn complete_put(
        &self,
        driver: &dyn Driver,
        name: Name,
        absent: Option<Key>,
    ) -> Result<(), PutError> {
        if let Some(Key { slot, .. }) = absent {
            // A put with an unknown outcome would be read back and acknowledged, so this failure is final too.
            let heads =
                driver.list(Listing::Heads).await.map_err(|error| PutError::Refused(error.to_string()))?;
            if heads.last().is_none_or(|head| *head <= Name::Head(slot)) {
                return Err(PutError::Refused(format!(
                    "it has lost the acknowledged slot {slot}, so it was emptied or rolled back"
                )));
            }
        }
        if let Name::Entry(key) = name {
            let mut newest = self.lock();
            *newest = Some(key).max(*newest);
        }
        Ok(())
    }

    /// Forgets the entry if it is among the names that the driver is about to delete.
    pub fn forget(&self, names: &[Name]) {
        self.lock().take_if(|key| names.contains(&Name::Entry(*key)));
    }
}
