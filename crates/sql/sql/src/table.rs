//! A table that Klamm stores itself: a Delta table with a primary key and defaults. `write` changes its rows.

mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{Field, Schema, SchemaRef},
    catalog::{Session, TableProvider},
    common::{Constraint, plan_err},
    error::Result,
    logical_expr::{CreateMemoryTable, LogicalPlan, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
    prelude::{DataFrame, Expr},
};
use parking_lot::Mutex;

pub(crate) use self::write::collect_in_memory;
use crate::{
    Access, Error,
    delta::{self, DeltaTableHandle, TableProperties},
    entry::TableDefinition,
    gc::{CatalogEntryData, StagedDataGuard},
    lossless,
    scope::Scope,
};

/// The time for which old versions of a table remain readable.
const HISTORY_RETENTION: Duration = Duration::from_hours(24);

/// Writes a new table with its initial rows. The caller then adds the returned definition to the catalog.
pub(crate) async fn create(
    scope: &Scope,
    name: &str,
    plan: CreateMemoryTable,
    defaults: BTreeMap<String, String>,
) -> Result<(TableDefinition, StagedDataGuard)> {
    let (state, is_declared) =
        (Arc::new(scope.context.state()), matches!(*plan.input, LogicalPlan::EmptyRelation(_)));
    // The column types of a query are final only after the analyzer has run.
    let input = state.analyzer().execute_and_check(
        Arc::unwrap_or_clone(plan.input),
        state.config_options(),
        |_, _| {},
    )?;
    let mut rows = DataFrame::new(scope.context.state(), input);
    if is_declared {
        rows.schema().fields().iter().try_for_each(|field| delta::stored_type(field).map(drop))?;
    } else {
        rows = lossless::add_new_table_checks(rows, &scope.progress.warnings)?;
    }
    let rows = delta::cast_to_delta_types(rows)?;
    let fields = rows.schema().fields();
    let primary_key: Vec<_> = match &plan.constraints[..] {
        _ if fields.is_empty() => return plan_err!("a table needs a column"),
        [] => Vec::new(),
        [Constraint::PrimaryKey(columns)] => {
            columns.iter().map(|column| fields[*column].name().clone()).collect()
        }
        _ => return plan_err!("a table has at most one PRIMARY KEY, and no UNIQUE"),
    };
    let column = |field: &Arc<Field>| {
        let is_nullable = (field.is_nullable() || !is_declared) && !primary_key.contains(field.name());
        Field::new(field.name(), field.data_type().clone(), is_nullable)
    };
    let schema = Schema::new(fields.iter().map(column).collect::<Vec<_>>());
    let id = scope.shared.new_table_id(name);
    let table = scope.shared.store()?.table(&id);
    let staged =
        StagedDataGuard::start(&scope.shared, CatalogEntryData { id: id.clone(), is_view: false }).await?;
    table.create(&schema, None, HISTORY_RETENTION).await?;
    if !is_declared {
        let written = delta::append(table.load().await?, rows, delta::fail_on_conflict()).await?;
        write::check_key_is_unique(
            scope.context.read_table(delta::table_provider(&written, &state).await?)?,
            &primary_key,
        )
        .await?;
    }
    Ok((TableDefinition { id, primary_key, defaults }, staged))
}

/// One version of a stored Delta table, opened for one caller.
#[derive(Debug)]
pub(crate) struct StoredTable {
    name: String,
    primary_key: Vec<String>,
    defaults: BTreeMap<String, Expr>,
    delta: Arc<DeltaTableHandle>,
    version: Arc<dyn TableProvider>,
    may_read: Result<(), Error>,
    properties: TableProperties,
    /// A line of `EXPLAIN` output for each index that a planned scan uses.
    used_indexes: Mutex<BTreeSet<String>>,
}

impl StoredTable {
    /// Returns the columns of the primary key, and the columns of each index by index name.
    pub(crate) fn keys(&self) -> (Vec<String>, BTreeMap<String, Vec<String>>) {
        let indexes = self.properties.indexes.iter().map(|index| (index.name.clone(), index.columns.clone()));
        (self.primary_key.clone(), indexes.collect())
    }

    pub(crate) async fn open(scope: &Scope, name: &str, definition: TableDefinition) -> Result<Self> {
        let (state, delta) = (Arc::new(scope.context.state()), scope.shared.store()?.table(&definition.id));
        let table = delta.load().await?;
        let (version, properties) =
            (delta::table_provider(&table, &state).await?, TableProperties::of(&table)?);
        let defaults = definition.defaults.iter().chain(&properties.defaults);
        let default = |(column, sql): (&String, &String)| Ok((column.clone(), scope.default_value(sql)?));
        Ok(Self {
            name: name.to_owned(),
            primary_key: definition.primary_key,
            defaults: defaults.map(default).collect::<Result<_>>()?,
            delta,
            version,
            may_read: scope.check_access(Access::Read, name).map_err(Error::from),
            properties,
            used_indexes: Mutex::default(),
        })
    }

    /// Returns a line of `EXPLAIN` output for each index that the scans planned so far use.
    pub(crate) fn used_indexes(&self) -> BTreeSet<String> {
        self.used_indexes.lock().clone()
    }
}

impl Scope {
    /// Plans the SQL text of a `DEFAULT` as an expression.
    pub(crate) fn default_value(&self, sql: &str) -> Result<Expr> {
        klamm_sql_core::exact::plan_constant(&self.context.state(), sql)
    }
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
                let line =
                    format!("{} on {} ({}): {method}", index.name, self.name, index.columns.join(", "));
                self.used_indexes.lock().insert(line);
            }
        }
        self.version.scan(state, projection, filters, limit).await
    }
}
