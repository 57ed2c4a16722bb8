//! Serializes the changes to catalog entries across processes. The lock is a lease, because a local directory has no compare-and-swap.
//!
//! A contender writes a unique ticket for each name, then lists the tickets. It holds the locks if there is no other ticket for these
//! names; otherwise it deletes its tickets and retries. Tickets expire by the store's clock. If a holder is suspended for longer than its
//! lease, the later write wins. The decision to delete a table's directory never depends on this lock.

use std::{mem::take, sync::Arc, time::Duration};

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

/// A claim on the locks of some names, stored as empty objects. Dropping it deletes them in the background.
struct LockLease {
    shared: Arc<Shared>,
    paths: Vec<Path>,
}

impl LockLease {
    /// Tries once to acquire the locks. Returns `None` if another statement holds one or is contending for it.
    async fn try_acquire(shared: &Arc<Shared>, names: &[String]) -> Result<Option<Self>> {
        let (store, id) = (shared.store()?, shared.env.entropy.u64());
        let prefixes: Vec<_> = names.iter().map(|name| format!("{LOCKS_DIRECTORY}/{name}@")).collect();
        let paths = prefixes.iter().map(|prefix| Path::from(format!("{prefix}{id:016x}"))).collect();
        let ticket = Self { shared: Arc::clone(shared), paths };
        if names.is_empty() {
            return Ok(Some(ticket));
        }
        for path in &ticket.paths {
            store.touch(path).await?;
        }
        let all = store.list(LOCKS_DIRECTORY).await?;
        let (own, others): (Vec<ObjectMeta>, Vec<ObjectMeta>) =
            all.into_iter().partition(|object| ticket.paths.contains(&object.location));
        let mut is_free = own.len() == names.len();
        for other in others {
            if own.iter().any(|own| (own.last_modified - other.last_modified).num_seconds() > LEASE_SECONDS) {
                store.delete(&other.location).await?;
            } else if prefixes.iter().any(|prefix| other.location.as_ref().starts_with(prefix)) {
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
        delete_tickets(Arc::clone(&self.shared), take(&mut self.paths)).await;
    }
}

impl Drop for LockLease {
    fn drop(&mut self) {
        if !self.paths.is_empty() {
            self.shared.threads.spawn(delete_tickets(Arc::clone(&self.shared), take(&mut self.paths)));
        }
    }
}

async fn delete_tickets(shared: Arc<Shared>, paths: Vec<Path>) {
    let Some(store) = &shared.store else { return };
    for path in paths {
        if let Err(error) = store.delete(&path).await {
            tracing::warn!(%path, %error, "can't release a lock of the SQL catalog; it expires within a minute");
        }
    }
}

/// Runs `change` while holding the locks of `names`, which must be distinct. Once started, `change` continues even if the statement is canceled, so that no write is
/// in flight when the lock is released.
pub(crate) async fn with_locks<T: Send + 'static>(
    shared: &Arc<Shared>,
    names: &[String],
    change: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let failed = |error: tokio::task::JoinError| ErrorKind::Internal.with_message(error);
    let mut failures = 0;
    let ticket = loop {
        let (owner, names) = (Arc::clone(shared), names.to_vec());
        let attempt = shared.threads.spawn(async move { LockLease::try_acquire(&owner, &names).await });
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
            .with_message("the store timed out, so the change may or may not have been made")
    })?
}
