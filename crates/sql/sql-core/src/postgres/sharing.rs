//! Evaluates a named part of a query only once if the query uses it several times, and it could give other rows each time.
//!
//! DataFusion copies a `WITH` query to each of its uses. That is right, and lets it push conditions down, unless the query is random, picks
//! among equal rows, or adds floats in an order that varies.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::{
    arrow::{array::RecordBatch, datatypes::SchemaRef},
    catalog::{Session, TableProvider, cte_worktable::CteWorkTable},
    common::tree_node::{Transformed, TreeNodeRecursion},
    datasource::{provider_as_source, source_as_provider},
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    logical_expr::{
        Expr, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, Projection, SubqueryAlias, TableType,
    },
    physical_plan::{
        ExecutionPlan, execute_stream,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures_util::{
    FutureExt as _, TryFutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared},
    stream,
};

use crate::rewrite::columns;

/// Gives a plan a name if it could give other rows each time, so that its copies are evaluated only once. Its columns keep their names.
pub(super) fn mark(plan: LogicalPlan, name: &str) -> Result<LogicalPlan> {
    if !may_vary(&plan)? {
        return Ok(plan);
    }
    let (names, numbered) = (
        columns(&plan).iter().map(Expr::qualified_name).collect::<Vec<_>>(),
        columns(&plan).into_iter().enumerate(),
    );
    let numbered = Projection::try_new(
        numbered.map(|(at, column)| column.alias(format!("column{at}"))).collect(),
        Arc::new(plan),
    )?;
    let named = LogicalPlanBuilder::from(LogicalPlan::Projection(numbered)).alias(name)?.build()?;
    let restored = columns(&named)
        .into_iter()
        .zip(names)
        .map(|(column, (table, name))| column.alias_qualified(table, name));
    Projection::try_new(restored.collect(), Arc::new(named)).map(LogicalPlan::Projection)
}

fn any_node(plan: &LogicalPlan, test: impl Fn(&LogicalPlan) -> bool) -> Result<bool> {
    let search = plan.apply_with_subqueries(|node| {
        Ok(if test(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    Ok(search? == TreeNodeRecursion::Stop)
}

fn may_vary(plan: &LogicalPlan) -> Result<bool> {
    any_node(plan, |node| match node {
        LogicalPlan::Limit(_) | LogicalPlan::Window(_) | LogicalPlan::RecursiveQuery(_) => true,
        LogicalPlan::Aggregate(aggregate)
            if !aggregate.aggr_expr.iter().all(|call| is_exact(call, &aggregate.input)) =>
        {
            true
        }
        other => other.expressions().iter().any(Expr::is_volatile),
    })
}

/// Returns whether an aggregate does not depend on the order of its rows.
fn is_exact(aggregate: &Expr, input: &LogicalPlan) -> bool {
    let Expr::AggregateFunction(call) = aggregate.clone().unalias_nested().data else { return false };
    match call.func.name() {
        "bool_and" | "bool_or" | "count" | "max" | "min" => true,
        "avg" | "sum" => call
            .params
            .args
            .iter()
            .all(|argument| argument.get_type(input.schema()).is_ok_and(|found| !found.is_floating())),
        _ => false,
    }
}

/// Returns whether a plan has other rows for each outer row, or in each round of a recursion.
fn depends_on_context(plan: &LogicalPlan) -> Result<bool> {
    let reads_round = |node: &LogicalPlan| matches!(node, LogicalPlan::TableScan(scan) if source_as_provider(&scan.source).is_ok_and(|table| table.is::<CteWorkTable>()));
    let is_recursive = |node: &LogicalPlan| matches!(node, LogicalPlan::RecursiveQuery(_));
    Ok(any_node(plan, reads_round)? && !any_node(plan, is_recursive)? || !plan.all_out_ref_exprs().is_empty())
}

/// Equal plans may scan different tables, such as two calls of a table function.
fn is_same(first: &SubqueryAlias, second: &SubqueryAlias) -> bool {
    let sources = |plan: &LogicalPlan| {
        let mut sources = Vec::new();
        let _ = plan.apply_with_subqueries(|node| {
            sources.extend(if let LogicalPlan::TableScan(scan) = node {
                Some(Arc::as_ptr(&scan.source).cast::<()>())
            } else {
                None
            });
            Ok(TreeNodeRecursion::Continue)
        });
        sources
    };
    first.alias == second.alias
        && first.input == second.input
        && sources(&first.input) == sources(&second.input)
}

/// Replaces the copies of each such part with scans of one table, innermost parts first.
pub(super) fn share(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut names = Vec::new();
    plan.apply_with_subqueries(|node| {
        names.extend(if let LogicalPlan::SubqueryAlias(named) = node {
            Some(named.alias.clone())
        } else {
            None
        });
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut tables: Vec<(SubqueryAlias, LogicalPlan)> = Vec::new();
    let shared = plan.transform_up_with_subqueries(|node| {
        let LogicalPlan::SubqueryAlias(named) = &node else { return Ok(Transformed::no(node)) };
        let is_repeated = names.iter().filter(|name| **name == named.alias).nth(1).is_some();
        if !is_repeated || !may_vary(&named.input)? || depends_on_context(&named.input)? {
            return Ok(Transformed::no(node));
        }
        if let Some((_, scan)) = tables.iter().find(|(known, _)| is_same(known, named)) {
            return Ok(Transformed::yes(scan.clone()));
        }
        let table = SharedTable {
            plan: LogicalPlan::clone(&named.input),
            schema: Arc::clone(named.schema.inner()),
            rows: Arc::default(),
        };
        let scan = LogicalPlanBuilder::scan(named.alias.clone(), provider_as_source(Arc::new(table)), None)?
            .build()?;
        Ok(Transformed::yes(tables.push_mut((named.clone(), scan)).1.clone()))
    });
    Ok(shared?.data)
}

type Rows =
    Shared<BoxFuture<'static, Result<Arc<(Vec<RecordBatch>, MemoryReservation)>, Arc<DataFusionError>>>>;

/// The rows of a plan, which are computed into memory when they are first read.
#[derive(Debug)]
struct SharedTable {
    plan: LogicalPlan,
    schema: SchemaRef,
    rows: Arc<std::sync::OnceLock<Rows>>,
}

#[async_trait]
impl TableProvider for SharedTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if self.rows.get().is_none() {
            let rows =
                collect(session.create_physical_plan(&self.plan).await?, session.task_ctx(), self.schema());
            let _ = self.rows.set(rows.map_ok(Arc::new).map_err(Arc::new).boxed().shared());
        }
        let reader =
            Reader { schema: self.schema(), rows: self.rows.get().expect("it was just set").clone() };
        Ok(Arc::new(StreamingTableExec::try_new(
            self.schema(),
            vec![Arc::new(reader)],
            projection,
            [],
            false,
            None,
        )?))
    }
}

async fn collect(
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    schema: SchemaRef,
) -> Result<(Vec<RecordBatch>, MemoryReservation)> {
    let memory =
        MemoryConsumer::new("the rows of a query that is used several times").register(context.memory_pool());
    let (mut batches, mut all) = (execute_stream(plan, context)?, Vec::new());
    while let Some(batch) = batches.try_next().await? {
        memory.try_grow(batch.get_array_memory_size())?;
        let options =
            datafusion::arrow::array::RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        all.push(RecordBatch::try_new_with_options(Arc::clone(&schema), batch.columns().to_vec(), &options)?);
    }
    Ok((all, memory))
}

#[derive(Debug)]
struct Reader {
    schema: SchemaRef,
    rows: Rows,
}

impl PartitionStream for Reader {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self
            .rows
            .clone()
            .map_err(DataFusionError::Shared)
            .map_ok(|rows| stream::iter(rows.0.clone().into_iter().map(Ok)));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows.try_flatten_stream()))
    }
}
