//! `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE` on a stored table.
//!
//! Contract: a write is planned as queries, so its expressions mean what they mean in `SELECT`, and each is evaluated once. All queries of
//! a statement read the table as it was before it. The result is a set of files, which joins the transaction.
//!
//! Code map: `queries` turns the statement into those queries, and `run` writes their rows. `numbered` gives each stored row an id.

mod numbered;
mod queries;
mod run;

use std::sync::Arc;

use datafusion::{catalog::TableProvider, datasource::MemTable, logical_expr::LogicalPlan};

use self::numbered::NumberedRows;
pub(crate) use self::run::plan_analyzed;
use crate::table::StoredTable;

/// A planned write. Each plan but that of `returning` has a `Dml` node at its root, under which the analyzer casts values to their columns.
#[derive(Clone)]
pub(crate) struct TableWrite {
    /// A `StoredTable`.
    table: Arc<dyn TableProvider>,
    /// The rows that `ON CONFLICT` compares with the stored ones. The other plans read them from memory.
    proposed: Option<(BufferedPlan, RepeatedKeys)>,
    changed: Option<ChangedRows>,
    inserted: Option<LogicalPlan>,
    /// The query of `RETURNING`, and the table from which it reads the written rows.
    returning: Option<BufferedPlan>,
}

/// A plan, and a table in memory that is filled when the statement runs.
#[derive(Clone)]
struct BufferedPlan {
    plan: LogicalPlan,
    rows: Arc<MemTable>,
}

/// The treatment of several proposed rows with one key.
#[derive(Clone, Copy)]
enum RepeatedKeys {
    KeepFirst,
    RefuseAsDuplicate,
    RefuseAsChangedTwice,
}

/// The stored rows that a statement updates or deletes.
#[derive(Clone)]
enum ChangedRows {
    /// Deletes all rows, without reading them.
    All,
    Selected {
        /// Its last column is the row's id in `source`. Before it are the row's new values, or for `DELETE … RETURNING` its old ones.
        plan: Box<LogicalPlan>,
        source: Arc<NumberedRows>,
        is_update: bool,
        assigns_key: bool,
    },
}

impl TableWrite {
    fn new(table: Arc<dyn TableProvider>) -> Self {
        Self { table, proposed: None, changed: None, inserted: None, returning: None }
    }

    pub(crate) fn truncate(table: Arc<dyn TableProvider>) -> Self {
        Self { changed: Some(ChangedRows::All), ..Self::new(table) }
    }

    fn stored(&self) -> &StoredTable {
        self.table.downcast_ref().expect("a write is planned only for a stored table")
    }

    /// Returns all plans. That of `RETURNING` is the last.
    pub(crate) fn plans_mut(&mut self) -> Vec<&mut LogicalPlan> {
        let changed = match &mut self.changed {
            Some(ChangedRows::Selected { plan, .. }) => Some(&mut **plan),
            _ => None,
        };
        let proposed = self.proposed.as_mut().map(|(proposed, _)| &mut proposed.plan);
        let returning = self.returning.as_mut().map(|returning| &mut returning.plan);
        [proposed, changed, self.inserted.as_mut(), returning].into_iter().flatten().collect()
    }

    pub(crate) fn returns_rows(&self) -> bool {
        self.returning.is_some()
    }

    /// Returns true if the statement is an `INSERT` without `ON CONFLICT` and `RETURNING`.
    pub(crate) fn only_appends(&self) -> bool {
        self.proposed.is_none() && self.changed.is_none() && self.returning.is_none()
    }
}
