//! A table that Klamm stores itself: a Delta table with a primary key and defaults, as the current transaction sees it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::SchemaRef,
    catalog::{Session, TableProvider},
    datasource::MemTable,
    error::Result,
    execution::memory_pool::MemoryReservation,
    logical_expr::{TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
    prelude::{DataFrame, Expr},
};
use deltalake_core::DeltaTable;
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;

use crate::{
    Access, Error, Statement,
    delta::{self, FileChanges, TableChange, TableProperties},
    entry::TableDefinition,
    scope::Scope,
};

/// One version of a stored Delta table, opened for one caller.
#[derive(Debug)]
pub(crate) struct StoredTable {
    pub(crate) change: TableChange,
    /// The table with the transaction's changes.
    pub(crate) delta: DeltaTable,
    pub(crate) properties: TableProperties,
    /// The SQL text of each `DEFAULT`, by column name.
    pub(crate) default_texts: BTreeMap<String, String>,
    defaults: BTreeMap<String, Expr>,
    version: Arc<dyn TableProvider>,
    may_read: Result<(), Error>,
    /// A line of `EXPLAIN` output for each index that a planned scan uses.
    used_indexes: Mutex<BTreeSet<String>>,
}

impl StoredTable {
    /// Returns the columns of the primary key, and the columns of each index by index name.
    pub(crate) fn keys(&self) -> (Vec<String>, BTreeMap<String, Vec<String>>) {
        let indexes = self.properties.indexes.iter().map(|index| (index.name.clone(), index.columns.clone()));
        (self.change.primary_key.clone(), indexes.collect())
    }

    pub(crate) async fn open(scope: &Scope, name: &str, definition: TableDefinition) -> Result<Self> {
        let change = Box::pin(scope.table_change(name, &definition)).await?;
        let (state, delta) = (Arc::new(scope.context.state()), change.table().await?.clone());
        let (version, properties) =
            (delta::table_provider(&delta, &state).await?, TableProperties::of(&delta)?);
        let mut default_texts = definition.defaults;
        default_texts.extend(properties.defaults.clone());
        default_texts.values_mut().for_each(|text| *text = Statement::migrated_expression(text));
        let default = |(column, sql): (&String, &String)| Ok((column.clone(), scope.default_value(sql)?));
        Ok(Self {
            defaults: default_texts.iter().map(default).collect::<Result<_>>()?,
            default_texts,
            change,
            delta,
            version,
            may_read: scope.check_access(Access::Read, name).map_err(Error::from),
            properties,
            used_indexes: Mutex::default(),
        })
    }

    /// Returns the columns with their stored types. Scans return text and bytes as Arrow's view types instead.
    pub(crate) fn stored_schema(&self) -> Result<SchemaRef> {
        Ok(self.delta.snapshot()?.snapshot().arrow_schema())
    }

    /// Returns all rows, whatever the caller's rights.
    pub(crate) fn rows(&self, scope: &Scope) -> Result<DataFrame> {
        scope.context.read_table(Arc::clone(&self.version))
    }

    /// Adds a statement's changes to the transaction. `has_new_keys` is true if the added files may have keys that the table has.
    pub(crate) async fn stage(&self, scope: &Scope, files: FileChanges, has_new_keys: bool) -> Result<()> {
        if files.added.is_empty() && files.removed.is_empty() && files.metadata.is_none() {
            return Ok(());
        }
        self.change.check_is_writable()?;
        let unchecked = files.added.iter().filter(|_| has_new_keys).map(|file| file.path.clone()).collect();
        let change = self.change.followed_by(files);
        change.check_keys(&scope.context, unchecked).await?;
        let change = change.with_merged_files(&scope.context).await?;
        scope.transaction.lock().changes.tables.insert(change.id.clone(), change);
        Ok(())
    }

    /// Returns a line of `EXPLAIN` output for each index that the scans planned so far use.
    pub(crate) fn used_indexes(&self) -> BTreeSet<String> {
        self.used_indexes.lock().clone()
    }
}

impl Scope {
    /// Plans the SQL text of a `DEFAULT` as an expression.
    pub(crate) fn default_value(&self, sql: &str) -> Result<Expr> {
        klamm_sql_core::planning::plan_constant(&self.context.state(), sql)
    }

    /// Returns the transaction's change of a table, on the latest version. A serializable transaction keeps the version that it first read.
    async fn table_change(
        &self,
        name: &str,
        TableDefinition { id, primary_key, .. }: &TableDefinition,
    ) -> Result<TableChange> {
        let (known, is_serializable, is_private) = {
            let transaction = self.transaction.lock();
            let changes = &transaction.changes;
            let known = changes.tables.get(id).or(transaction.pinned.get(id)).cloned();
            let is_private = changes.staged.contains_key(id) || changes.is_temporary(id);
            (known, transaction.is_serializable && !transaction.is_autocommit, is_private)
        };
        let mut change = match known {
            Some(known) if is_serializable || is_private => known,
            Some(known) => known.on_latest_version(&self.context).await?,
            None => {
                let latest =
                    TableChange::start(name, id, primary_key, self.shared.store()?.table(id)).await?;
                if is_serializable && !is_private {
                    self.pin(&latest).await?;
                }
                let reads_catalog = self.resolved.lock().has_all_tables;
                let mut transaction = self.transaction.lock();
                if !transaction.is_autocommit && !is_private && !reads_catalog {
                    transaction.opened.entry(id.clone()).or_insert_with(|| latest.clone());
                }
                latest
            }
        };
        (change.name, change.primary_key) = (name.to_owned(), primary_key.clone());
        if let Some(staged) = self.transaction.lock().changes.tables.get_mut(id) {
            staged.clone_from(&change);
        }
        Ok(change)
    }

    /// Adds a table to the transaction's snapshot. The versions form one snapshot only if the earlier tables have not changed since.
    async fn pin(&self, table: &TableChange) -> Result<()> {
        let earlier = Vec::from_iter(self.transaction.lock().pinned.values().cloned());
        if !earlier.is_empty() {
            self.shared.store()?.apply_records().await?;
        }
        for earlier in earlier {
            if earlier.on_latest_version(&self.context).await?.version() != earlier.version() {
                return Err(earlier.conflict_error());
            }
        }
        self.transaction.lock().pinned.insert(table.id.clone(), table.clone());
        Ok(())
    }

    /// Makes a statement that commits by itself wait for this process's other writers of a table, so that it need not be run again. Call
    /// this before the table is opened.
    pub(crate) async fn lock_for_rewrite(&self, id: &str) -> Result<()> {
        let needs_lock = {
            let transaction = self.transaction.lock();
            transaction.is_autocommit && transaction.table_lock.is_none()
        };
        if needs_lock {
            let lock = Arc::clone(&self.shared.store()?.table(id).write_lock).lock_owned().await;
            self.transaction.lock().table_lock = Some((id.to_owned(), lock));
        }
        Ok(())
    }
}

/// Collects the rows of a query into an in-memory table, and adds their size to the reservation `memory`.
pub(crate) async fn collect_in_memory(
    rows: DataFrame,
    memory: &mut MemoryReservation,
) -> Result<Arc<MemTable>> {
    let (mut batches, mut all) = (rows.execute_stream().await?, Vec::new());
    while let Some(batch) = batches.try_next().await? {
        memory.try_grow(batch.get_array_memory_size())?;
        all.push(batch);
    }
    Ok(Arc::new(MemTable::try_new(batches.schema(), vec![all])?))
}

#[async_trait]
impl TableProvider for StoredTable {
    fn schema(&self) -> SchemaRef {
        self.version.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn get_column_default(&self, column: &str) -> Option<&Expr> {
        self.defaults.get(column)
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        self.version.supports_filters_pushdown(filters)
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.may_read.as_ref().map_err(|error| error.kind.with_message(error))?;
        for index in &self.properties.indexes {
            if let Some(method) = self.properties.describe_index_use(index, &self.schema(), filters) {
                let line = format!(
                    "{} on {} ({}): {method}",
                    index.name,
                    self.change.name,
                    index.columns.join(", ")
                );
                self.used_indexes.lock().insert(line);
            }
        }
        self.version.scan(state, projection, filters, limit).await
    }
}
