//! The state of a session's transaction: its status, its savepoints, and the changes that `commit` will publish. No I/O.
//!
//! Contract: every statement runs in a transaction, which is its own if the session has opened none. A transaction holds no lock between
//! statements, and its size and age are bounded.

use std::{collections::BTreeMap, fmt, mem::take, sync::Arc, time::Duration};

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    execution::memory_pool::MemoryReservation,
    logical_expr::LogicalPlan,
    optimizer::{OptimizerConfig, OptimizerRule},
};
use klamm_client::Record;
use klamm_sql_core::postgres::fix_time;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::{
    ErrorKind,
    delta::TableChange,
    entry::{CatalogEntry, TableDefinition},
    gc::StagedDataGuard,
};

/// The time from a transaction's first write to its commit. Vacuums and the sweep delete uncommitted files after a day.
const AGE_MAX: Duration = Duration::from_hours(12);
const SAVEPOINTS_MAX: usize = 1000;
/// The maximum number of catalog entries that a transaction changes, and of temporary tables.
const ENTRIES_MAX: usize = 1000;
/// The maximum number of data files that a transaction of several statements adds and removes.
const FILES_MAX: usize = 50_000;
/// The maximum size of the records that a transaction holds for a topic.
pub(crate) const HELD_BYTES_MAX: usize = 64 << 20;

/// Whether a session is in a transaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TransactionStatus {
    /// Each statement commits by itself.
    #[default]
    Idle,
    /// In a transaction that [`Session::begin_implicit`](crate::Session::begin_implicit) has opened.
    Implicit,
    /// After `BEGIN`.
    Open,
    /// After an error in a transaction, which can only be rolled back.
    Failed,
}

/// The change of one catalog entry. The entries are equal if the transaction only depends on the entry.
#[derive(Clone)]
pub(crate) struct EntryChange {
    /// The committed entry. The commit fails if it has changed.
    pub(crate) before: Option<CatalogEntry>,
    pub(crate) after: Option<CatalogEntry>,
    /// True if the object was dropped or renamed, so that no other view may read this name.
    pub(crate) is_unbound: bool,
    /// Set for a view that no statement has named, and that only follows these renames or a `DROP … CASCADE`.
    pub(crate) follows: Option<Vec<(String, String)>>,
}

/// Records that wait for the commit, each with its partition.
pub(crate) struct HeldRecords {
    pub(crate) records: Vec<(Option<i32>, Record)>,
    pub(crate) memory: MemoryReservation,
}

/// An extension of a DataFusion session, in which an `INSERT` into a topic leaves its records instead of sending them.
pub(crate) struct RecordCollector {
    pub(crate) held: Mutex<HeldRecords>,
    pub(crate) bytes_max: usize,
}

/// The arguments of [`Host::audit`](crate::Host::audit) for one change of a definition.
pub(crate) type AuditEvent = (&'static str, &'static str, String);

/// All that a transaction has changed. A savepoint is a clone.
#[derive(Clone, Default)]
pub(crate) struct Changes {
    pub(crate) entries: BTreeMap<String, EntryChange>,
    /// By table id.
    pub(crate) tables: BTreeMap<String, TableChange>,
    /// The data of new tables and materialized views, by id.
    pub(crate) staged: BTreeMap<String, Arc<StagedDataGuard>>,
    /// All temporary tables of the session, by name.
    pub(crate) temporary: BTreeMap<String, (TableDefinition, Arc<StagedDataGuard>)>,
    /// The topic that the transaction inserts into, and the records of each statement.
    pub(crate) records: Option<(String, Vec<Arc<HeldRecords>>)>,
    pub(crate) audit: Vec<AuditEvent>,
}

impl Changes {
    /// Changes the entry of a name. `seen` is the entry on which the statement has decided.
    pub(crate) fn set_entry(
        &mut self,
        name: &str,
        seen: Option<CatalogEntry>,
        after: Option<CatalogEntry>,
    ) -> &mut EntryChange {
        let new = EntryChange { before: seen, after: None, is_unbound: false, follows: None };
        let change = self.entries.entry(name.to_owned()).or_insert(new);
        (change.after, change.follows) = (after, None);
        change
    }

    /// Changes a view because an object that it reads was renamed, or, without `rename`, dropped.
    pub(crate) fn follow(
        &mut self,
        name: &str,
        seen: CatalogEntry,
        after: Option<CatalogEntry>,
        rename: Option<(String, String)>,
    ) -> &mut EntryChange {
        let follows = self.entries.get(name).map_or(Some(Vec::new()), |change| change.follows.clone());
        let change = self.set_entry(name, Some(seen), after);
        change.follows = follows.map(|renames| renames.into_iter().chain(rename).collect());
        change
    }

    /// Forgets the data of an entry that was dropped or replaced.
    pub(crate) fn discard_data(&mut self, entry: &CatalogEntry) {
        if let Some(id) = entry.table_id() {
            self.tables.remove(id);
            self.staged.remove(id);
        }
    }

    pub(crate) fn drops_table(&self, id: &str) -> bool {
        let is_table = |entry: &Option<CatalogEntry>| matches!(entry, Some(CatalogEntry::Table(table)) if table.id == id);
        let changes = || self.entries.values();
        changes().any(|change| is_table(&change.before)) && !changes().any(|change| is_table(&change.after))
    }

    pub(crate) fn is_temporary(&self, id: &str) -> bool {
        self.temporary.values().any(|(table, _)| table.id == id)
    }

    /// Returns true if the commit will change the store for other sessions.
    pub(crate) fn changes_store(&self) -> bool {
        !self.entries.is_empty() || self.tables.keys().any(|id| !self.is_temporary(id))
    }
}

/// The transaction of one session.
#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) status: TransactionStatus,
    pub(crate) changes: Changes,
    pub(crate) is_read_only: bool,
    pub(crate) is_serializable: bool,
    /// In a serializable transaction, the version of each table that it has opened, by id.
    pub(crate) pinned: BTreeMap<String, TableChange>,
    /// In a transaction of several statements, the first version of each table that it has opened, by id. It may drop a table only in that
    /// version, because it may have copied the rows.
    pub(crate) opened: BTreeMap<String, TableChange>,
    /// The value of `now()`.
    start_ns: Option<i64>,
    /// True while a statement runs that commits by itself.
    pub(crate) is_autocommit: bool,
    /// The id and the write lock of the table that such a statement rewrites.
    pub(crate) table_lock: Option<(String, OwnedMutexGuard<()>)>,
    /// The wall-clock time of the first write. File times decide when uncommitted files are deleted, and they go on during a suspend.
    first_write_ms: Option<i64>,
    savepoints: Vec<(String, Changes)>,
    /// The temporary tables as of the last commit.
    committed_temporary: BTreeMap<String, (TableDefinition, Arc<StagedDataGuard>)>,
}

impl Transaction {
    /// Ends the transaction, and returns it. The session's temporary tables are as they were before it.
    pub(crate) fn end(&mut self) -> Self {
        let mut ended = take(self);
        self.set_temporary(take(&mut ended.committed_temporary));
        ended
    }

    pub(crate) fn set_temporary(
        &mut self,
        tables: BTreeMap<String, (TableDefinition, Arc<StagedDataGuard>)>,
    ) {
        self.changes.temporary.clone_from(&tables);
        self.committed_temporary = tables;
    }

    pub(crate) fn fail(&mut self) {
        match self.status {
            TransactionStatus::Idle | TransactionStatus::Implicit => drop(self.end()),
            TransactionStatus::Open | TransactionStatus::Failed => self.status = TransactionStatus::Failed,
        }
    }

    pub(crate) fn check_not_failed(&self) -> Result<()> {
        match self.status {
            TransactionStatus::Failed => Err(ErrorKind::FailedTransaction
                .with_message("the transaction has failed, and ignores statements until ROLLBACK")),
            _ => Ok(()),
        }
    }

    /// Notes that a write starts, and fails if the transaction is too large or too old for another.
    pub(crate) fn start_write(&mut self, now_ms: i64) -> Result<()> {
        self.first_write_ms.get_or_insert(now_ms);
        let Changes { entries, tables, temporary, audit, .. } = &self.changes;
        if entries.len().max(temporary.len()).max(audit.len()) >= ENTRIES_MAX
            || tables.values().map(TableChange::file_count).sum::<usize>() >= FILES_MAX
        {
            return Err(ErrorKind::OutOfMemory.with_message(format!(
                "a transaction changes up to {ENTRIES_MAX} definitions and {FILES_MAX} files; commit earlier, or write more rows at a time"
            )));
        }
        self.check_age(now_ms)
    }

    pub(crate) fn has_written(&self) -> bool {
        self.first_write_ms.is_some()
    }

    pub(crate) fn check_age(&self, now_ms: i64) -> Result<()> {
        match self.first_write_ms.is_some_and(|first| now_ms - first > AGE_MAX.as_millis() as i64) {
            true => Err(ErrorKind::TimedOut.with_message(format!(
                "a transaction must commit within {} hours of its first write; write in parts",
                AGE_MAX.as_secs() / 3600
            ))),
            false => Ok(()),
        }
    }

    pub(crate) fn add_savepoint(&mut self, name: String) -> Result<()> {
        self.check_is_explicit()?;
        self.check_not_failed()?;
        if self.savepoints.len() == SAVEPOINTS_MAX {
            return Err(ErrorKind::OutOfMemory
                .with_message(format!("a transaction has up to {SAVEPOINTS_MAX} savepoints; RELEASE some")));
        }
        self.savepoints.push((name, self.changes.clone()));
        Ok(())
    }

    pub(crate) fn release_savepoint(&mut self, name: &str) -> Result<()> {
        self.check_not_failed()?;
        self.savepoint_index(name).map(|index| self.savepoints.truncate(index))
    }

    pub(crate) fn roll_back_to(&mut self, name: &str) -> Result<()> {
        let index = self.savepoint_index(name)?;
        self.savepoints.truncate(index + 1);
        (self.changes, self.status) = (self.savepoints[index].1.clone(), TransactionStatus::Open);
        Ok(())
    }

    fn savepoint_index(&self, name: &str) -> Result<usize> {
        self.check_is_explicit()?;
        let index = self.savepoints.iter().rposition(|(known, _)| known == name);
        index.ok_or_else(|| ErrorKind::NoSavepoint.with_message(format!("there is no savepoint {name}")))
    }

    fn check_is_explicit(&self) -> Result<()> {
        match self.status {
            TransactionStatus::Open | TransactionStatus::Failed => Ok(()),
            _ => Err(ErrorKind::NoTransaction.with_message("savepoints exist only after BEGIN")),
        }
    }

    /// Fails unless the statement commits by itself. `what` is the subject of the message.
    pub(crate) fn check_is_autocommit(&self, what: &str) -> Result<()> {
        if self.is_autocommit {
            Ok(())
        } else {
            Err(ErrorKind::NotTransactional.with_message(format!(
                "{what} can't be rolled back; send the statement by itself, with autocommit turned on"
            )))
        }
    }

    /// Fails if a write to `topic`, or with `None` to the store, could not commit atomically with the earlier writes.
    pub(crate) fn check_target(&self, topic: Option<&str>) -> Result<()> {
        let is_mixed = match &self.changes.records {
            Some((written, _)) => topic != Some(written),
            None => topic.is_some() && self.changes.changes_store(),
        };
        match is_mixed {
            true => Err(ErrorKind::NotTransactional.with_message(
                "a transaction changes either tables and views, or one topic; COMMIT before this statement, or turn on autocommit",
            )),
            false => Ok(()),
        }
    }
}

/// The optimizer rule by which `now()` is the time of the transaction's first statement.
pub(crate) struct TransactionClock(pub(crate) Arc<Mutex<Transaction>>);

impl fmt::Debug for TransactionClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl OptimizerRule for TransactionClock {
    fn name(&self) -> &str {
        "transaction_clock"
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let mut transaction = self.0.lock();
        if transaction.status == TransactionStatus::Idle && !transaction.has_written() {
            return Ok(Transformed::no(plan));
        }
        fix_time(plan, config, &mut transaction.start_ns)
    }
}
