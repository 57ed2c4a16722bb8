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

use crate::{Caller, Statement, table::Stored, topic::TopicTable};

/// The habits of another database, whose clients connect.
pub trait Dialect: Send + Sync {
    /// Adds schemas and functions to a new session.
    ///
    /// # Errors
    /// If the session can't take them.
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()>;

    /// Parses a statement. None leaves it to Klamm.
    fn parse(&self, statement: &Statement) -> Option<Ansi>;
}

/// A table, a topic or a view, as a dialect's system tables show it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Relation {
    /// Its name.
    pub name: String,
    /// Those that `SELECT *` gives.
    pub columns: Fields,
    /// SQL, by column.
    pub defaults: BTreeMap<String, String>,
    /// Empty if it has none.
    pub primary_key: Vec<String>,
    /// The columns of each index, by its name.
    pub indexes: BTreeMap<String, Vec<String>>,
}

impl Relation {
    /// Those that the current statement has looked up in the session's default schema: all, if it reads `pg_catalog`.
    pub fn all(schema: &dyn SchemaProvider) -> Vec<Self> {
        let one = |name: String| {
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
            let (primary_key, indexes) = table.downcast_ref::<Stored>().map(Stored::keys).unwrap_or_default();
            Some(Self { name, defaults: defaults.collect(), columns, primary_key, indexes })
        };
        schema.table_names().into_iter().filter_map(one).collect()
    }
}
