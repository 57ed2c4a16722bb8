//! The extension point for the SQL dialects of other databases.

use std::collections::BTreeMap;

use datafusion::{
    arrow::datatypes::Fields,
    catalog::TableProvider,
    error::Result,
    execution::SessionState,
    prelude::SessionContext,
    sql::{sqlparser::ast::Statement as Ansi, unparser::expr_to_sql},
};

use crate::{
    Access, Caller, Statement,
    dependents::names_in,
    entry::{CatalogEntry, stored_query},
    table::StoredTable,
    topic::TopicTable,
};

/// Emulates the syntax and system tables of another database, so that its clients can connect.
pub trait Dialect: Send + Sync {
    /// Adds the dialect's schemas and functions to a new session.
    ///
    /// # Errors
    /// If they can't be registered in the session.
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()>;

    /// Parses a statement. Returns `None` to leave the statement to Klamm's own parser.
    fn parse(&self, statement: &Statement) -> Option<Ansi>;

    /// Receives all relations that the caller may describe, before a statement that reads a system table is planned.
    fn describe(&self, context: &SessionContext, relations: &[Relation]);
}

/// A table, a topic or a view, as a dialect's system tables show it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Relation {
    /// The name of the table, topic or view.
    pub name: String,
    kind: RelationKind,
    /// The columns that `SELECT *` returns. Empty if the relation can't be opened for the caller.
    pub columns: Fields,
    /// The SQL text of each `DEFAULT`, by column name.
    pub defaults: BTreeMap<String, String>,
    /// The columns of the primary key. Empty if there is no primary key.
    pub primary_key: Vec<String>,
    /// The columns of each index, by index name.
    pub indexes: BTreeMap<String, Vec<String>>,
    /// The query of a view. `None` unless the caller may read the view, and describe all that it names.
    pub query: Option<String>,
    /// The names of the relations that a view reads.
    pub sources: Vec<String>,
    /// Whether it is a temporary table of the session.
    pub is_temporary: bool,
    /// Which of `Read` and `Write` the caller has.
    pub rights: Vec<Access>,
}

/// The source of a relation's rows, which decides the statements that it takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RelationKind {
    /// A table that Klamm stores. It takes `INSERT`, `UPDATE` and `DELETE`.
    Table,
    /// A topic. It takes `INSERT`.
    Topic,
    /// A table of files or of change events, which can only be read.
    External,
    View,
    MaterializedView,
}

impl Relation {
    /// Describes the name with this catalog entry, or a topic without one. `table` is `None` if it could not be opened. `is_allowed`
    /// tells whether the caller has a right to a name.
    pub(crate) fn new(
        state: &SessionState,
        name: &str,
        entry: Option<&CatalogEntry>,
        table: Option<&dyn TableProvider>,
        is_allowed: impl Fn(Access, &str) -> bool,
    ) -> Self {
        let (kind, query) = match entry {
            Some(CatalogEntry::Table(_)) => (RelationKind::Table, None),
            None | Some(CatalogEntry::Topic { debezium: None, .. }) => (RelationKind::Topic, None),
            Some(CatalogEntry::Topic { .. } | CatalogEntry::External { .. }) => {
                (RelationKind::External, None)
            }
            Some(CatalogEntry::View { query, .. }) => (RelationKind::View, Some(query)),
            Some(CatalogEntry::Materialized(view)) => (RelationKind::MaterializedView, Some(&view.query)),
        };
        let query = query.map(|stored| stored_query::read(stored));
        let sources: Vec<_> = query.iter().flat_map(|query| names_in(query).0).collect();
        let may_see_query = is_allowed(Access::Read, name)
            && sources.iter().all(|source| is_allowed(Access::Describe, source));
        let columns = table.map(|table| columns(state, table)).unwrap_or_default();
        let defaults = columns.iter().filter_map(|field| {
            Some((
                field.name().clone(),
                expr_to_sql(table?.get_column_default(field.name())?).ok()?.to_string(),
            ))
        });
        let (primary_key, indexes) =
            table.and_then(|table| table.downcast_ref()).map(StoredTable::keys).unwrap_or_default();
        // The broker checks the rights to the topic, which a declaration may name differently.
        let guarded = if let Some(CatalogEntry::Topic { topic, .. }) = entry { topic } else { name };
        Self {
            name: name.to_owned(),
            kind,
            defaults: defaults.collect(),
            columns,
            primary_key,
            indexes,
            query: query.filter(|_| may_see_query),
            sources,
            is_temporary: false,
            rights: [Access::Read, Access::Write]
                .into_iter()
                .filter(|access| is_allowed(*access, guarded))
                .collect(),
        }
    }

    /// Returns true for a view that is not materialized.
    pub fn is_plain_view(&self) -> bool {
        self.kind == RelationKind::View
    }

    /// Returns true for a materialized view.
    pub fn is_materialized_view(&self) -> bool {
        self.kind == RelationKind::MaterializedView
    }

    /// Returns true if the relation takes `INSERT`, whatever the caller's rights.
    pub fn takes_inserts(&self) -> bool {
        matches!(self.kind, RelationKind::Table | RelationKind::Topic)
    }

    /// Returns true if the relation takes `UPDATE` and `DELETE`, whatever the caller's rights.
    pub fn takes_updates(&self) -> bool {
        self.kind == RelationKind::Table
    }
}

/// Returns the columns of `SELECT *`. A view's types are final only after the analyzer.
fn columns(state: &SessionState, table: &dyn TableProvider) -> Fields {
    if let Some(topic) = table.downcast_ref::<TopicTable>() {
        return topic.fields();
    }
    let analyzed = table
        .get_logical_plan()
        .and_then(|plan| klamm_sql_core::exact::analyze(state, plan.into_owned()).ok());
    analyzed.map_or_else(|| table.schema().fields().clone(), |plan| plan.schema().fields().clone())
}
