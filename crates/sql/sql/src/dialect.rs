//! The extension point for the SQL dialects of other databases.

use std::collections::BTreeMap;

use datafusion::{
    arrow::datatypes::Fields,
    catalog::SchemaProvider,
    error::Result,
    prelude::SessionContext,
    sql::{sqlparser::ast::Statement as Ansi, unparser::expr_to_sql},
};
use futures_util::FutureExt as _;

use crate::{Caller, Statement, table::StoredTable, topic::TopicTable};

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
    /// The columns that `SELECT *` returns.
    pub columns: Fields,
    /// The SQL text of each `DEFAULT`, by column name.
    pub defaults: BTreeMap<String, String>,
    /// The columns of the primary key. Empty if there is no primary key.
    pub primary_key: Vec<String>,
    /// The columns of each index, by index name.
    pub indexes: BTreeMap<String, Vec<String>>,
}

impl Relation {
    /// Returns the relations that the current statement has resolved in the session's default schema. A statement that reads `pg_catalog`
    /// resolves all of them.
    pub fn all(schema: &dyn SchemaProvider) -> Vec<Self> {
        let describe = |name: String| {
            let table = schema.table(&name).now_or_never()?.ok()??;
            let columns = table
                .downcast_ref::<TopicTable>()
                .map_or(table.schema().fields().clone(), TopicTable::fields);
            let defaults = columns.iter().filter_map(|field| {
                Some((
                    field.name().clone(),
                    expr_to_sql(table.get_column_default(field.name())?).ok()?.to_string(),
                ))
            });
            let (primary_key, indexes) =
                table.downcast_ref::<StoredTable>().map(StoredTable::keys).unwrap_or_default();
            Some(Self { name, defaults: defaults.collect(), columns, primary_key, indexes })
        };
        schema.table_names().into_iter().filter_map(describe).collect()
    }
}
