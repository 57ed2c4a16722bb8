//! A part of a view's query that DataFusion executes again for the rows of each step. The tables that it joins are held in memory.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::{
    arrow::{array::RecordBatch, compute::concat_batches, datatypes::SchemaRef},
    catalog::{Session, TableProvider},
    common::{project_schema, tree_node::Transformed},
    datasource::{memory::MemorySourceConfig, provider_as_source, source_as_provider},
    error::Result,
    execution::{
        SessionState,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    logical_expr::{Expr, LogicalPlan, TableScan, TableSource, TableType},
    physical_plan::{ExecutionPlan, execute_stream},
    prelude::DataFrame,
};
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;

use super::lineage::{is_topic, scans};
use crate::table::collect_in_memory;

pub(super) struct PipelineStage {
    state: Arc<SessionState>,
    plan: LogicalPlan,
    feed: Arc<StepInputTable>,
    table_memory: MemoryReservation,
    /// The indexes of the input columns that the plan reads.
    pub(super) columns_read: Vec<usize>,
    pub(super) joins_tables: bool,
}

impl PipelineStage {
    /// Creates a stage. `plan` builds the query on top of the table source that it receives, whose schema is `input`.
    pub(super) async fn new(
        state: &Arc<SessionState>,
        input: SchemaRef,
        plan: impl FnOnce(Arc<dyn TableSource>) -> Result<LogicalPlan>,
    ) -> Result<Self> {
        let feed = Arc::new(StepInputTable { schema: input, rows: Mutex::default() });
        let plan = state.optimize(&plan(provider_as_source(feed.clone()))?)?;
        let mut table_memory = MemoryConsumer::new("the tables and rows of a materialized view")
            .register(&state.runtime_env().memory_pool);
        let (mut columns_read, mut loaded) = (Vec::new(), Vec::new());
        for scan in scans(&plan)? {
            if source_as_provider(&scan.source)?.is::<StepInputTable>() {
                columns_read = scan.projection.unwrap_or_else(|| (0..feed.schema.fields().len()).collect());
            } else {
                let rows = DataFrame::new(SessionState::clone(state), LogicalPlan::TableScan(scan.clone()));
                loaded.push((scan, Box::pin(collect_in_memory(rows, &mut table_memory)).await?));
            }
        }
        let plan = replace_scans(plan, |scan| {
            if let Some((_, table)) =
                loaded.iter().find(|(known, _)| known == scan && Arc::ptr_eq(&known.source, &scan.source))
            {
                (scan.source, scan.projection, scan.filters) =
                    (provider_as_source(table.clone()), None, Vec::new());
            }
        })?;
        Ok(Self {
            state: Arc::clone(state),
            plan,
            feed,
            table_memory,
            columns_read,
            joins_tables: !loaded.is_empty(),
        })
    }

    /// Creates a stage in which the step's rows replace the plan's topic, whose schema is `topic`.
    pub(super) async fn over_topic(
        state: &Arc<SessionState>,
        topic: SchemaRef,
        plan: LogicalPlan,
    ) -> Result<Self> {
        let build_plan = |feed| {
            replace_scans(plan, |scan| {
                if is_topic(scan) {
                    scan.source = Arc::clone(&feed)
                }
            })
        };
        Self::new(state, topic, build_plan).await
    }

    /// Executes the stage. `rows` must include the columns that the plan reads.
    pub(super) async fn run(&self, rows: Vec<RecordBatch>) -> Result<RecordBatch> {
        *self.feed.rows.lock() = rows;
        let plan = self.state.query_planner().create_physical_plan(&self.plan, &*self.state).await?;
        let (mut batches, memory, mut all) =
            (execute_stream(plan, self.state.task_ctx())?, self.table_memory.new_empty(), Vec::new());
        while let Some(batch) = batches.try_next().await? {
            memory.try_grow(batch.get_array_memory_size())?;
            all.push(batch);
        }
        Ok(concat_batches(&batches.schema(), &all)?)
    }
}

/// Selects the columns of `rows` that `schema` names, in the order of `schema`.
pub(super) fn project_by_name(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let columns = schema.fields().iter().map(|field| rows.schema_ref().index_of(field.name()));
    Ok(rows.project(&columns.collect::<Result<Vec<_>, _>>()?)?)
}

fn replace_scans(plan: LogicalPlan, change: impl Fn(&mut TableScan)) -> Result<LogicalPlan> {
    let replaced = plan.transform_up_with_subqueries(|mut node| {
        let LogicalPlan::TableScan(scan) = &mut node else { return Ok(Transformed::no(node)) };
        change(scan);
        Ok(Transformed::yes(node))
    });
    Ok(replaced?.data)
}

/// A table that contains the rows of the current step.
#[derive(Debug)]
struct StepInputTable {
    schema: SchemaRef,
    rows: Mutex<Vec<RecordBatch>>,
}

#[async_trait]
impl TableProvider for StepInputTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = project_schema(&self.schema, projection)?;
        let rows =
            self.rows.lock().iter().map(|rows| project_by_name(rows, &schema)).collect::<Result<_>>()?;
        Ok(MemorySourceConfig::try_new_exec(&[rows], schema, None)?)
    }
}
