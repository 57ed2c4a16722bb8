//! A table of one's own: a Delta table with a primary key and defaults. `write` changes its rows.

mod write;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{Field, Schema, SchemaRef},
    catalog::{Session, TableProvider},
    common::{Constraint, DFSchema, plan_err},
    error::Result,
    logical_expr::{CreateMemoryTable, LogicalPlan, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
    prelude::{DataFrame, Expr},
};

pub(crate) use self::write::held;
use crate::{
    Access, Error,
    delta::{self, Delta},
    entry::Definition,
    gc::{Data, Staged},
    scope::Scope,
};

/// Old versions can be read for so long.
const HISTORY: Duration = Duration::from_hours(24);

/// Writes a new table with its first rows. The catalog does not have it yet.
pub(crate) async fn create(
    scope: &Scope,
    name: &str,
    plan: CreateMemoryTable,
    defaults: BTreeMap<String, String>,
) -> Result<(Definition, Staged)> {
    let (state, is_declared) =
        (Arc::new(scope.context.state()), matches!(*plan.input, LogicalPlan::EmptyRelation(_)));
    // Only then the types of a query are certain.
    let input = state.analyzer().execute_and_check(
        Arc::unwrap_or_clone(plan.input),
        state.config_options(),
        |_, _| {},
    )?;
    let rows = delta::storable(DataFrame::new(scope.context.state(), input))?;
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
    let id = scope.shared.new_id(name);
    let table = scope.shared.store()?.table(&id);
    let staged = Staged::begin(&scope.shared, Data { id: id.clone(), is_view: false }).await?;
    table.create(&schema, None, HISTORY).await?;
    if !is_declared {
        let written = delta::append(table.load().await?, rows, delta::on_this_version()).await?;
        write::check_unique(
            scope.context.read_table(delta::provider(&written, &state).await?)?,
            &primary_key,
        )
        .await?;
    }
    Ok((Definition { id, primary_key, defaults }, staged))
}

/// A table in one version, for one caller.
#[derive(Debug)]
pub(crate) struct Stored {
    name: String,
    primary_key: Vec<String>,
    defaults: BTreeMap<String, Expr>,
    delta: Arc<Delta>,
    version: Arc<dyn TableProvider>,
    may_read: Result<(), Error>,
}

impl Stored {
    pub(crate) async fn open(scope: &Scope, name: &str, definition: Definition) -> Result<Self> {
        let (state, delta) = (Arc::new(scope.context.state()), scope.shared.store()?.table(&definition.id));
        let version = delta::provider(&delta.load().await?, &state).await?;
        let default = |(column, sql): (String, String)| {
            Ok((column, state.create_logical_expr(&sql, &DFSchema::empty())?))
        };
        Ok(Self {
            name: name.to_owned(),
            primary_key: definition.primary_key,
            defaults: definition.defaults.into_iter().map(default).collect::<Result<_>>()?,
            delta,
            version,
            may_read: scope.check(Access::Read, name).map_err(Error::from),
        })
    }
}

#[async_trait]
impl TableProvider for Stored {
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
        self.may_read.as_ref().map_err(|error| error.kind.because(error))?;
        self.version.scan(state, projection, filters, limit).await
    }
}
