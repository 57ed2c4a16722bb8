//! Serializes the changes to one catalog entry across processes. The lock is a lease, because a local directory has no compare-and-swap.
//!
//! A contender writes a ticket with a unique name, then lists the tickets. It holds the lock if there is no other ticket for the same
//! entry; otherwise it deletes its ticket and retries. Tickets expire by the store's clock. If a holder is suspended for longer than its
//! lease, the later write wins. The decision to delete a table's directory never depends on this lock.

use std::{sync::Arc, time::Duration};

use datafusion::{
    error::Result,
    object_store::{ObjectMeta, path::Path},
};
use klamm_env::Backoff;
use tokio::time::{sleep, timeout};

use crate::{ErrorKind, shared::Shared};

const LOCKS_DIRECTORY: &str = "_locks";
/// The lifetime of a ticket, which is how long a killed process can block changes to a name.
const LEASE_SECONDS: i64 = 60;
/// The timeout for a change under the lock. It is well below the lease, so that a holder gives up before its ticket expires.
const LOCK_HOLD_TIMEOUT: Duration = Duration::from_secs(40);
/// The backoff between attempts to acquire the lock. A contender waits for a random time below the current delay.
const CONTENTION_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(20), Duration::from_secs(1));

/// A claim on the lock of one name, stored as an empty object. Dropping the ticket deletes that object in the background.
struct LockLease {
    shared: Arc<Shared>,
    path: Option<Path>,
}

impl LockLease {
    /// Tries once to acquire the lock. Returns `None` if another statement holds it or is contending for it.
    async fn try_acquire(shared: &Arc<Shared>, name: &str) -> Result<Option<Self>> {
        let (store, prefix) = (shared.store()?, format!("{LOCKS_DIRECTORY}/{name}@"));
        let path = Path::from(format!("{prefix}{:016x}", shared.env.entropy.u64()));
        let ticket = Self { shared: Arc::clone(shared), path: Some(path.clone()) };
        store.touch(&path).await?;
        let (own, others): (Vec<ObjectMeta>, Vec<ObjectMeta>) =
            store.list(LOCKS_DIRECTORY).await?.into_iter().partition(|object| object.location == path);
        let mut is_free = !own.is_empty();
        for other in others {
            if own.iter().any(|own| (own.last_modified - other.last_modified).num_seconds() > LEASE_SECONDS) {
                store.delete(&other.location).await?;
            } else if other.location.as_ref().starts_with(&prefix) {
                is_free = false;
            }
        }
        if is_free {
            return Ok(Some(ticket));
        }
        ticket.release().await;
        Ok(None)
    }

    async fn release(mut self) {
        if let Some(path) = self.path.take() {
            delete_lease(Arc::clone(&self.shared), path).await;
        }
    }
}

impl Drop for LockLease {
    fn drop(&mut self) {
        if let Some(path) = self.path.take() {
            self.shared.threads.spawn(delete_lease(Arc::clone(&self.shared), path));
        }
    }
}

async fn delete_lease(shared: Arc<Shared>, path: Path) {
    if let Some(store) = &shared.store
        && let Err(error) = store.delete(&path).await
    {
        tracing::warn!(%path, %error, "can't release a lock of the SQL catalog; it expires within a minute");
    }
}

/// Runs `change` while holding the lock of `name`. Once started, `change` continues even if the statement is canceled, so that no write is
/// in flight when the lock is released.
pub(crate) async fn with_lock<T: Send + 'static>(
    shared: &Arc<Shared>,
    name: &str,
    change: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let failed = |error: tokio::task::JoinError| ErrorKind::Internal.with_message(error);
    let mut failures = 0;
    let ticket = loop {
        let (owner, name) = (Arc::clone(shared), name.to_owned());
        let attempt = shared.threads.spawn(async move { LockLease::try_acquire(&owner, &name).await });
        if let Some(ticket) = attempt.await.map_err(failed)?? {
            break ticket;
        }
        failures += 1;
        let delay_ms_max = CONTENTION_BACKOFF.delay(failures).as_millis() as u64;
        sleep(Duration::from_millis(shared.env.entropy.u64() % delay_ms_max)).await;
    };
    let changing = shared.threads.spawn(async move {
        let changed = timeout(LOCK_HOLD_TIMEOUT, change).await;
        ticket.release().await;
        changed
    });
    changing.await.map_err(failed)?.map_err(|_| {
        ErrorKind::Unavailable
            .with_message(format!("the store timed out; SHOW TABLES tells whether {name} has changed"))
    })?
}
