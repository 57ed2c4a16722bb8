//! Makes a transaction's changes of tables and catalog entries visible at once.
//!
//! Invariant: a Delta commit is written only on top of the version for which its change was checked. With several objects, an empty commit
//! first reserves the next version of each table, in the order of their ids. Then the commit record decides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use datafusion::{error::Result, prelude::SessionContext};
use klamm_env::Backoff;
use klamm_model::FormatLevel;
use tokio::sync::OwnedMutexGuard;

use super::{catalog, recovery};
use crate::{
    Caller, ErrorKind,
    delta::{CommitInfo, TableChange, TransactionMark, commit_path},
    gc::{CatalogEntryData, StagedDataGuard},
    lock::with_locks,
    shared::Shared,
    store::{CommitRecord, PendingEntries, TableCommit},
    transaction::{AuditEvent, EntryChange},
};

const ATTEMPTS_MAX: u32 = 100;
/// A commit that another process has overtaken waits for a random time below the current delay.
const CONTENTION_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(10), Duration::from_millis(500));

/// The changes that one commit publishes.
#[derive(Clone, Default)]
pub(super) struct Publication {
    pub(super) entries: BTreeMap<String, EntryChange>,
    pub(super) tables: Vec<TableChange>,
    pub(super) staged: BTreeMap<String, Arc<StagedDataGuard>>,
    /// The versions that tables must still have, by id.
    pub(super) pinned_versions: BTreeMap<String, u64>,
    /// The names that tables must still have, and their ids.
    pub(super) names: Vec<(String, String)>,
    /// The caller, and its changes of definitions. They are audited with the commit, which a cancellation does not stop.
    pub(super) audit: Option<(Caller, Vec<AuditEvent>)>,
}

impl Publication {
    pub(super) fn of_table(table: TableChange) -> Self {
        Self { tables: vec![table], ..Self::default() }
    }

    /// Returns the data of the dropped objects, and each table's change on the version that it followed. `held` is a write lock that the
    /// caller has, with its table's id.
    pub(super) async fn commit(
        mut self,
        shared: &Arc<Shared>,
        context: &SessionContext,
        held: Option<(String, OwnedMutexGuard<()>)>,
    ) -> Result<(Vec<CatalogEntryData>, Vec<TableChange>)> {
        self.tables.sort_by(|a, b| a.id.cmp(&b.id));
        // Locks are taken in the order of ids, so only that of the first table may be kept.
        let held = held.filter(|(id, _)| self.tables.first().is_some_and(|first| first.id == *id));
        let mut locks = Vec::from_iter(held.map(|(_, lock)| lock));
        for table in &self.tables[locks.len()..] {
            locks.push(Arc::clone(&table.handle.write_lock).lock_owned().await);
        }
        let names: Vec<_> = self.entries.keys().cloned().collect();
        for failures in 1..=ATTEMPTS_MAX {
            for table in &mut self.tables {
                *table = Box::pin(table.on_latest_version(context)).await?;
                while !recovery::is_next_version_free(shared, table).await? {
                    *table = Box::pin(table.on_latest_version(context)).await?;
                }
                if self.pinned_versions.get(&table.id).is_some_and(|pinned| *pinned != table.version()) {
                    return Err(table.conflict_error());
                }
            }
            // This follows the choice of versions, because a transaction that drops a table may take one.
            self.check_names(shared).await?;
            let attempt = Box::pin(self.clone().attempt(Arc::clone(shared)));
            if let Some(dropped) = with_locks(shared, &names, attempt).await? {
                return Ok((dropped, self.tables));
            }
            recovery::finish_records(shared, |record| {
                names.iter().any(|name| record.entries.contains_key(name))
            })
            .await?;
            let delay_ms_max = CONTENTION_BACKOFF.delay(failures).as_millis() as u64;
            tokio::time::sleep(Duration::from_millis(shared.env.entropy.u64() % delay_ms_max)).await;
        }
        Err(ErrorKind::Conflict
            .with_message("other transactions have committed first too often; run this one again"))
    }

    async fn check_names(&self, shared: &Shared) -> Result<()> {
        let store = shared.store()?;
        for (name, id) in &self.names {
            let entry = store.committed_entry(&store.apply_records().await?, name).await?;
            if entry.is_none_or(|entry| entry.table_id() != Some(id)) {
                return Err(ErrorKind::conflict_error(name));
            }
        }
        Ok(())
    }

    /// Returns `None` if nothing was committed, and another attempt may succeed. The caller must hold the locks of the entries.
    async fn attempt(self, shared: Arc<Shared>) -> Result<Option<Vec<CatalogEntryData>>> {
        let store = shared.store()?;
        let Some((entries, dropped)) = catalog::prepare(&shared, &self.entries).await? else {
            return Ok(None);
        };
        for guard in self.staged.values() {
            guard.unmark().await?;
        }
        let is_committed = match (&self.tables[..], &Vec::from_iter(&entries)[..]) {
            ([], []) => true,
            ([table], []) => {
                let log_entry = table.log_entry(&commit_info(&shared, None));
                store.create(&commit_path(&table.id, table.version() + 1), log_entry).await?
            }
            ([], [(name, entry)]) => {
                self.keep_staged_data(true);
                store.set_entry(name, entry.as_ref()).await.map(|()| true)?
            }
            _ => self.commit_with_record(&shared, entries).await?,
        };
        if is_committed && let Some((caller, events)) = &self.audit {
            for (change, kind, name) in events {
                shared.host.audit(caller, change, kind, name);
                shared.views_changed.notify_one();
            }
        }
        Ok(is_committed.then_some(dropped))
    }

    async fn commit_with_record(&self, shared: &Shared, entries: PendingEntries) -> Result<bool> {
        shared.require_level(FormatLevel::SQL_COMMIT_RECORDS, "changing several SQL objects at once")?;
        let (store, id) = (shared.store()?, random_id(shared));
        for (reserved, table) in self.tables.iter().enumerate() {
            let reservation = commit_info(shared, Some(TransactionMark::Reserves(id.clone()))).log_entry([]);
            if !store.create(&commit_path(&table.id, table.version() + 1), reservation).await? {
                // An empty commit in each reserved version tells other writers that they need not wait.
                for table in &self.tables[..reserved] {
                    let release = commit_info(shared, None).log_entry([]);
                    store.create(&commit_path(&table.id, table.version() + 2), release).await?;
                }
                return Ok(false);
            }
        }
        let versions = self.tables.iter().map(|table| (table.id.clone(), table.version() + 2)).collect();
        let info = commit_info(
            shared,
            Some(TransactionMark::Applies { versions, changes_catalog: !entries.is_empty() }),
        );
        let commit = |table: &TableChange| {
            let log_entry = String::from_utf8_lossy(&table.log_entry(&info)).into_owned();
            (table.id.clone(), TableCommit { version: table.version() + 2, log_entry })
        };
        let record = CommitRecord { entries, tables: self.tables.iter().map(commit).collect() };
        self.keep_staged_data(true);
        if !store.decide(&id, Some(&record)).await? {
            // If the put was repeated, its first attempt may have committed, and another process may have finished the record since.
            let Some((id, first)) = record.tables.first_key_value() else { return Ok(true) };
            let stored = store.read(&commit_path(id, first.version)).await?;
            let is_committed = stored.is_some_and(|stored| stored == first.log_entry);
            self.keep_staged_data(is_committed);
            return Ok(is_committed);
        }
        if let Err(error) = store.finish(&id, &record).await {
            tracing::warn!(%error, "can't put a committed SQL transaction in place; the next statement does");
        }
        Ok(true)
    }

    fn keep_staged_data(&self, is_kept: bool) {
        self.staged.values().for_each(|guard| guard.set_kept(is_kept));
    }
}

fn random_id(shared: &Shared) -> String {
    format!("{:016x}{:016x}", shared.env.entropy.u64(), shared.env.entropy.u64())
}

fn commit_info(shared: &Shared, mark: Option<TransactionMark>) -> CommitInfo {
    CommitInfo { id: random_id(shared), timestamp_ms: shared.env.clock.wall_ms(), mark }
}
