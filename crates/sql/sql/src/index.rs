//! Implements `CREATE INDEX`, `DROP INDEX`, `SHOW INDEXES`, and the index rows in `EXPLAIN`. `delta::index` describes how indexes work.
//!
//! Contract: an index belongs to one table, and its name is unique within that table. It is added in the same commit as the files that are
//! written for it.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{RecordBatch, StringArray},
        datatypes::Schema,
    },
    common::plan_err,
    error::Result,
    execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
    sql::sqlparser::ast::{CreateIndex, Expr, Ident, IndexColumn, IndexType},
};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::{
    Access, ErrorKind,
    delta::{self, Index, TableProperties},
    entry::{CatalogEntry, TableDefinition},
    scope::Scope,
    syntax::{find_column, unqualified_table_name},
    table::StoredTable,
};

/// A parsed `CREATE INDEX` statement.
pub(crate) struct NewIndex {
    table: String,
    name: Option<String>,
    columns: Vec<Ident>,
    if_not_exists: bool,
}

impl NewIndex {
    pub(crate) fn of(statement: &CreateIndex) -> Result<Self> {
        if statement.unique {
            return plan_err!("UNIQUE indexes are not supported; a PRIMARY KEY keeps rows unique");
        }
        if statement.predicate.is_some() {
            return plan_err!("partial indexes are not supported; leave out the WHERE");
        }
        let is_known = matches!(
            statement.using,
            None | Some(IndexType::BTree | IndexType::Hash | IndexType::BRIN | IndexType::Bloom)
        );
        let options = [
            statement.with.len(),
            statement.index_options.len(),
            statement.alter_options.len(),
            statement.include.len(),
        ];
        if !is_known || options != [0; 4] {
            return plan_err!("expected CREATE INDEX name ON table (columns), without a method or options");
        }
        let column = |column: &IndexColumn| match &column.column.expr {
            Expr::Identifier(name) => Ok(name.clone()),
            other => plan_err!(
                "indexes on expressions are not supported; keep {other} in a column, and index that"
            ),
        };
        Ok(Self {
            table: unqualified_table_name(&statement.table_name)?,
            name: statement.name.as_ref().map(unqualified_table_name).transpose()?,
            columns: statement.columns.iter().map(column).collect::<Result<_>>()?,
            if_not_exists: statement.if_not_exists,
        })
    }

    /// Resolves the index's name and columns against a table's schema and existing indexes. Returns `None` if `IF NOT EXISTS` applies.
    fn resolve(&self, schema: &Schema, indexes: &[Index]) -> Result<Option<Index>> {
        let is_taken = |name: &str| indexes.iter().any(|index| index.name == name);
        let mut columns = Vec::new();
        for name in &self.columns {
            let column = self.column(schema, name)?;
            if !columns.contains(&column) {
                columns.push(column);
            }
        }
        let name = match &self.name {
            Some(name) if !is_taken(name) => name.clone(),
            Some(_) if self.if_not_exists => return Ok(None),
            Some(name) => {
                return Err(
                    ErrorKind::Exists.with_message(format!("{} has an index {name} already", self.table))
                );
            }
            None => {
                let plain = format!("{}_{}_idx", self.table, columns.join("_"));
                let mut names =
                    [plain.clone()].into_iter().chain((1..).map(|number| format!("{plain}{number}")));
                names.find(|name| !is_taken(name)).expect("the candidate names are unbounded")
            }
        };
        Ok(Some(Index { name, columns }))
    }

    fn column(&self, schema: &Schema, name: &Ident) -> Result<String> {
        let field = schema.field(find_column(&self.table, schema, name)?);
        match field.data_type().is_nested() {
            true => plan_err!("the column {name} has lists or objects, and only plain values can be indexed"),
            false => Ok(field.name().clone()),
        }
    }
}

impl Scope {
    pub(crate) async fn create_index(&self, new: &NewIndex) -> Result<()> {
        let table = &new.table;
        let definition = match self.entry(table).await? {
            Some(CatalogEntry::Table(definition)) => definition,
            None if !self.has_topic(table).await? => return Err(self.table_not_found_error(table).await),
            None | Some(CatalogEntry::Topic { debezium: None, .. }) => {
                return plan_err!(
                    "{table} is a topic, and has no indexes: a lookup by _key uses the broker's filter; for other columns, copy it with CREATE TABLE … AS SELECT"
                );
            }
            Some(other) => {
                return plan_err!(
                    "{table} is a {}, and has no indexes: copy it with CREATE TABLE … AS SELECT",
                    other.kind()
                );
            }
        };
        self.change_indexes(table, definition, |schema, indexes| {
            indexes.extend(new.resolve(schema, indexes)?);
            Ok(())
        })
        .await
    }

    /// Drops the named indexes from `table`, or searches all tables for them if `table` is `None`.
    pub(crate) async fn drop_indexes(
        &self,
        names: &[String],
        table: Option<&str>,
        if_exists: bool,
    ) -> Result<()> {
        let (mut all, mut found) = (self.indexed_tables().await?, Vec::new());
        all.retain(|indexed| table.is_none_or(|table| table == indexed.name));
        for name in names {
            let has_index =
                |indexed: &&IndexedTable| indexed.properties.indexes.iter().any(|index| index.name == *name);
            match all.iter().filter(has_index).collect::<Vec<_>>()[..] {
                [] if if_exists => {}
                [] => {
                    return Err(ErrorKind::NotFound
                        .with_message(format!("there is no index {name}; SHOW INDEXES lists them")));
                }
                [one] => found.push(self.check_access(Access::Alter, &one.name).map(|()| one)?),
                [first, second, ..] => {
                    let (first, second) = (&first.name, &second.name);
                    return plan_err!(
                        "both {first} and {second} have an index {name}; write DROP INDEX {name} ON {first}"
                    );
                }
            }
        }
        for IndexedTable { name, definition, .. } in found {
            self.change_indexes(name, definition.clone(), |_, indexes| {
                indexes.retain(|index| !names.contains(&index.name));
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn change_indexes(
        &self,
        name: &str,
        definition: TableDefinition,
        change: impl FnOnce(&Schema, &mut Vec<Index>) -> Result<()>,
    ) -> Result<()> {
        self.check_access(Access::Alter, name)?;
        self.lock_for_rewrite(&definition.id).await?;
        let table = Box::pin(StoredTable::open(self, name, definition)).await?;
        let (schema, old) = (table.stored_schema()?, &table.properties);
        let mut new = old.clone();
        change(&schema, &mut new.indexes)?;
        if new.indexes == old.indexes {
            return Ok(());
        }
        let is_sorted = new.indexes.is_empty() || new.sort_order() == old.sort_order();
        let rows = (!is_sorted).then(|| table.rows(self)).transpose()?;
        let files = Box::pin(delta::redefine_table(&table.delta, Arc::clone(&schema), &new, rows)).await?;
        table.stage(self, files, false).await?;
        for unused in new.indexes.iter().filter(|index| new.describe_index(index, &schema).is_none()) {
            self.progress.warnings.note(&format!(
                "the index {} is not used: its type has no Bloom filter, and the newest index decides the sort order; create it last",
                unused.name
            ));
        }
        self.transaction.lock().changes.audit.push(("altered", "table", name.to_owned()));
        Ok(())
    }

    /// Returns the tables with indexes that the caller may describe. An unreadable table is skipped with a warning.
    async fn indexed_tables(&self) -> Result<Vec<IndexedTable>> {
        let mut all = Vec::new();
        for (name, entry) in self.entries().await? {
            let CatalogEntry::Table(definition) = entry else { continue };
            let opened = Box::pin(StoredTable::open(self, &name, definition.clone())).await;
            match opened.and_then(|table| Ok((table.properties.clone(), table.stored_schema()?))) {
                Ok((properties, _)) if properties.indexes.is_empty() => {}
                Ok((properties, schema)) => all.push(IndexedTable { name, definition, schema, properties }),
                Err(error) => self
                    .progress
                    .warnings
                    .count("tables that can't be read", 1, || format!("{name}: {error}")),
            }
        }
        Ok(all)
    }

    /// Returns the rows of `SHOW INDEXES`.
    pub(crate) async fn indexes(&self) -> Result<Vec<Value>> {
        let mut rows = Vec::new();
        for IndexedTable { name, schema, properties, .. } in self.indexed_tables().await? {
            rows.extend(properties.indexes.iter().map(|index| {
                let (columns, method) = (index.columns.join(", "), properties.describe_index(index, &schema));
                json!({"table": name, "name": index.name, "columns": columns, "method": method})
            }));
        }
        Ok(rows)
    }

    /// Appends a row to the output of `EXPLAIN` for each index that the plan's scans use.
    pub(crate) fn explain_used_indexes(&self, plans: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let found = self.resolved.lock();
        let tables = found.tables.values().filter_map(|table| table.downcast_ref::<StoredTable>());
        let (uses, schema): (Vec<_>, _) =
            (tables.flat_map(StoredTable::used_indexes).collect(), plans.schema());
        let columns = [StringArray::from(vec!["index"; uses.len()]), StringArray::from(uses)];
        let rows =
            RecordBatch::try_new(Arc::clone(&schema), columns.map(|column| Arc::new(column) as _).into());
        Box::pin(RecordBatchStreamAdapter::new(schema, plans.chain(stream::iter([rows.map_err(Into::into)]))))
    }
}

/// A table that has indexes.
struct IndexedTable {
    name: String,
    definition: TableDefinition,
    schema: Arc<Schema>,
    properties: TableProperties,
}
