//! The extension point for the SQL dialects of other databases.

use std::collections::BTreeMap;

use datafusion::{
    arrow::datatypes::Fields,
    catalog::{SchemaProvider, TableProvider},
    error::Result,
    logical_expr::TableType,
    prelude::SessionContext,
    sql::{resolve::resolve_table_references, sqlparser::ast::Statement as Ansi, unparser::expr_to_sql},
};
use futures_util::FutureExt as _;
use klamm_sql_core::windows::{WindowAssigner, expand_windows};

use crate::{Access, Caller, Statement, table::StoredTable, topic::TopicTable};

/// Emulates the syntax and system tables of another database, so that its clients can connect.
pub trait Dialect: Send + Sync {
    /// Adds the dialect's schemas and functions to a new session.
    ///
    /// # Errors
    /// If they can't be registered in the session.
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()>;

    /// Parses a statement. Returns `None` to leave the statement to Klamm's own parser.
    fn parse(&self, statement: &Statement) -> Option<Ansi>;
}

/// A table, a topic or a view, as a dialect's system tables show it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Relation {
    /// The name of the table, topic or view.
    pub name: String,
    kind: RelationKind,
    /// The columns that `SELECT *` returns.
    pub columns: Fields,
    /// The SQL text of each `DEFAULT`, by column name.
    pub defaults: BTreeMap<String, String>,
    /// The columns of the primary key. Empty if there is no primary key.
    pub primary_key: Vec<String>,
    /// The columns of each index, by index name.
    pub indexes: BTreeMap<String, Vec<String>>,
    /// The query of a view.
    pub query: Option<String>,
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
    /// Returns the relations that the current statement has resolved in the session's default schema. A statement that reads `pg_catalog`
    /// resolves all of them.
    pub fn all(schema: &dyn SchemaProvider) -> Vec<Self> {
        let describe = |name: String| {
            let table = schema.table(&name).now_or_never()?.ok()??;
            Some(Self::of_table(name, &*table))
        };
        schema.table_names().into_iter().filter_map(describe).collect()
    }

    fn of_table(name: String, table: &dyn TableProvider) -> Self {
        let (stored, topic) = (table.downcast_ref::<StoredTable>(), table.downcast_ref::<TopicTable>());
        let query = table.get_table_definition().map(str::to_owned);
        let kind = match table.table_type() {
            _ if stored.is_some() => RelationKind::Table,
            _ if topic.is_some() => RelationKind::Topic,
            TableType::View if query.is_some() => RelationKind::View,
            TableType::View => RelationKind::MaterializedView,
            TableType::Base | TableType::Temporary => RelationKind::External,
        };
        let columns = topic.map_or(table.schema().fields().clone(), TopicTable::fields);
        let defaults = columns.iter().filter_map(|field| {
            Some((
                field.name().clone(),
                expr_to_sql(table.get_column_default(field.name())?).ok()?.to_string(),
            ))
        });
        let (primary_key, indexes) = stored.map(StoredTable::keys).unwrap_or_default();
        let rights = vec![Access::Read, Access::Write];
        Self { name, kind, defaults: defaults.collect(), columns, primary_key, indexes, query, rights }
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

    /// Returns the names of the relations that a view's query reads.
    pub fn sources(&self) -> Vec<String> {
        let references = |query: &String| {
            let mut parsed = Statement::one(query)?.parse()?;
            expand_windows(&mut parsed, WindowAssigner::Query)?;
            resolve_table_references(&parsed, true)
        };
        let tables = self.query.iter().flat_map(references).flat_map(|(tables, _)| tables);
        tables.map(|table| table.table().to_owned()).collect()
    }
}
