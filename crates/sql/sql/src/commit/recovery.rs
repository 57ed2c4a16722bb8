//! Deals with what a process leaves when it is killed during a commit: reserved versions and commit records.
//!
//! Invariant: a transaction is aborted only by the put-if-absent that would otherwise commit it, so no clock affects the outcome.

use std::{sync::Arc, time::Duration};

use datafusion::error::Result;
use tokio::time::sleep;

use crate::{
    delta::{TableChange, TransactionMark, commit_path},
    lock::with_locks,
    shared::Shared,
    store::{CommitRecord, Decision},
};

/// How long a writer waits for the transaction that has reserved a table's next version, before it aborts it.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time that a live process gets to finish its own record.
const FINISH_DELAY: Duration = Duration::from_secs(1);

/// Waits until no transaction has a reservation for the version after the table's. Returns false if one has written that version.
pub(super) async fn is_next_version_free(shared: &Shared, table: &TableChange) -> Result<bool> {
    let store = shared.store()?;
    let latest = store.read(&commit_path(&table.id, table.version())).await?.unwrap_or_default();
    let Some(TransactionMark::Reserves(id)) = TransactionMark::of(&latest) else { return Ok(true) };
    let deadline = shared.env.clock.monotonic() + RESERVATION_TIMEOUT;
    loop {
        match store.decision(&id).await? {
            Some(Decision::Aborted) => return Ok(true),
            Some(Decision::Committed(record)) => return store.apply_to_tables(&record).await.map(|()| false),
            None if store.exists(&commit_path(&table.id, table.version() + 1)).await? => return Ok(false),
            None if shared.env.clock.monotonic() >= deadline => _ = store.decide(&id, None).await?,
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Puts the changes of the chosen commit records in place, and deletes the records.
pub(super) async fn finish_records(
    shared: &Arc<Shared>,
    is_chosen: impl Fn(&CommitRecord) -> bool,
) -> Result<()> {
    for (id, record) in shared.store()?.records().await? {
        if !is_chosen(&record) {
            continue;
        }
        let (names, owner) = (Vec::from_iter(record.entries.into_keys()), Arc::clone(shared));
        let finish = async move {
            // Read the record again under the locks: once it is finished, its entries may have changed.
            match owner.store()?.decision(&id).await? {
                Some(Decision::Committed(record)) => owner.store()?.finish(&id, &record).await,
                _ => Ok(()),
            }
        };
        with_locks(shared, &names, Box::pin(finish)).await?;
    }
    Ok(())
}

pub(crate) async fn finish_records_when_seen(shared: Arc<Shared>) {
    let Some(store) = &shared.store else { return };
    loop {
        store.record_seen.notified().await;
        sleep(FINISH_DELAY).await;
        if let Err(error) = finish_records(&shared, |_| true).await {
            tracing::warn!(%error, "can't put a committed SQL transaction in place; the next statement tries again");
        }
    }
}
