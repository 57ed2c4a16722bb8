//! Runs `INSERT`, `UPDATE` and `DELETE` on a stored table. Each statement is one commit.
//!
//! Invariant: no version has two rows with the same primary key. The uniqueness check reads the version on top of which the commit is made.

use std::sync::Arc;

use datafusion::{
    arrow::{array::RecordBatch, util::display::array_value_to_string},
    common::{Column, DFSchema, JoinType, not_impl_err, plan_err},
    datasource::MemTable,
    error::Result,
    execution::{
        SessionState,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    functions_aggregate::count::count,
    logical_expr::{DmlStatement, LogicalPlan, WriteOp, dml::InsertOp, utils::conjunction},
    prelude::{DataFrame, cast, ident, lit},
    scalar::ScalarValue,
};
use deltalake_core::{DeltaTable, protocol::SaveMode};
use futures_util::{FutureExt as _, TryStreamExt as _};
use klamm_sql_core::UpdateOrDelete;
use serde_json::Value;

use super::StoredTable;
use crate::{
    Access, ErrorKind,
    delta::{
        TableProperties, append, fail_on_conflict, source_column, table_provider, table_writer_properties,
        target_column, upsert,
    },
    scans::nan::hide_floats_from_pruning,
    scope::Scope,
};

/// The context of one statement that writes to a table.
struct WriteContext<'a> {
    scope: &'a Scope,
    state: Arc<SessionState>,
    key: &'a [String],
}

impl StoredTable {
    /// Runs the statement, and returns the number of rows that it changed.
    pub(crate) async fn change(&self, scope: &Scope, statement: &DmlStatement) -> Result<u64> {
        scope.check_access(Access::Write, &self.name)?;
        if statement.op != WriteOp::Insert(InsertOp::Append) {
            scope.check_access(Access::Read, &self.name)?;
        }
        let context = WriteContext { scope, state: Arc::new(scope.context.state()), key: &self.primary_key };
        let change = match statement.op {
            WriteOp::Insert(insert_op) => {
                let mut rows = DataFrame::new(scope.context.state(), LogicalPlan::clone(&statement.input));
                let mut memory = MemoryConsumer::new("the new rows of a table with a primary key")
                    .register(&context.state.runtime_env().memory_pool);
                if !context.key.is_empty() {
                    // Evaluate the query only once, into memory, so that the rows that are checked are exactly those that are written.
                    rows = scope.context.read_table(collect_in_memory(rows, &mut memory).await?)?;
                    check_key_is_unique(rows.clone(), context.key).await?;
                }
                return self
                    .delta
                    .write(&context.state, |table| context.insert(table, rows.clone(), insert_op).boxed())
                    .await;
            }
            WriteOp::Update | WriteOp::Delete => UpdateOrDelete::from_plan(&statement.input)?,
            WriteOp::Truncate => UpdateOrDelete { condition: None, assignments: None },
            _ => {
                return not_impl_err!(
                    "{} is not supported; INSERT OR REPLACE replaces rows by their primary key",
                    statement.op
                );
            }
        };
        self.delta.write(&context.state, |table| context.change(table, &change).boxed()).await
    }
}

impl WriteContext<'_> {
    async fn rows(&self, table: &DeltaTable) -> Result<DataFrame> {
        self.scope.context.read_table(table_provider(table, &self.state).await?)
    }

    /// Extends `rows` with the default value of each column that was added to the table after the statement was planned.
    fn with_added_columns(&self, table: &DeltaTable, rows: DataFrame) -> Result<DataFrame> {
        let (schema, planned) = (table.snapshot()?.snapshot().arrow_schema(), rows.schema().fields().len());
        if schema.fields().len() <= planned {
            return Ok(rows);
        }
        let defaults = TableProperties::of(table)?.defaults;
        let mut values: Vec<_> = rows.schema().fields().iter().map(|field| ident(field.name())).collect();
        for field in &schema.fields()[planned..] {
            let default = defaults.get(field.name());
            let value = default.map_or(Ok(lit(ScalarValue::Null)), |sql| self.scope.default_value(sql))?;
            values.push(cast(value, field.data_type().clone()).alias(field.name()));
        }
        let (state, plan) = rows.select(values)?.into_parts();
        let plan = klamm_sql_core::exact::analyze(&state, plan)?;
        Ok(DataFrame::new(state, plan))
    }

    async fn insert(&self, table: DeltaTable, rows: DataFrame, insert_op: InsertOp) -> Result<u64> {
        let rows = self.with_added_columns(&table, rows)?;
        let same_key =
            conjunction(self.key.iter().map(|column| target_column(column).eq(source_column(column))));
        match (insert_op, same_key) {
            (InsertOp::Replace, None) => {
                return plan_err!("INSERT OR REPLACE needs a table with a primary key");
            }
            (InsertOp::Replace, Some(same_key)) => {
                let stored = table.snapshot()?.snapshot().arrow_schema();
                let same_key = hide_floats_from_pruning(
                    same_key,
                    &DFSchema::try_from_qualified_schema("old", &stored)?,
                )?;
                let (_, counts) = upsert(table, rows, same_key, lit(false), fail_on_conflict())?.await?;
                return Ok((counts.num_target_rows_inserted + counts.num_target_rows_updated) as u64);
            }
            (InsertOp::Append, Some(same_key)) => {
                let duplicates = rows.clone().alias("new")?.join_on(
                    self.rows(&table).await?.alias("old")?,
                    JoinType::LeftSemi,
                    [same_key],
                )?;
                reject_duplicates(duplicates, self.key).await?;
            }
            _ => {}
        }
        let mode = if insert_op == InsertOp::Overwrite { SaveMode::Overwrite } else { SaveMode::Append };
        let (rows, writer) =
            (Box::pin(TableProperties::of(&table)?.sorted(rows)).await?, table_writer_properties(&table)?);
        let table = append(table, rows, fail_on_conflict())
            .with_writer_properties(writer)
            .with_save_mode(mode)
            .await?;
        // delta-rs reports the number of added rows only in the commit's log entry.
        let commit =
            table.log_store().read_commit_entry(table.snapshot()?.version()).await?.unwrap_or_default();
        let mut actions =
            serde_json::Deserializer::from_slice(&commit).into_iter::<Value>().map_while(Result::ok);
        Ok(actions
            .find_map(|action| action["commitInfo"]["operationMetrics"]["num_added_rows"].as_u64())
            .unwrap_or(0))
    }

    async fn change(&self, table: DeltaTable, change: &UpdateOrDelete) -> Result<u64> {
        let rows = self.rows(&table).await?;
        let count = change.matching_rows(rows.clone())?.count().await? as u64;
        let condition =
            hide_floats_from_pruning(change.condition.clone().unwrap_or(lit(true)), rows.schema())?;
        let writer = table_writer_properties(&table)?;
        match &change.assignments {
            _ if count == 0 => {}
            None => {
                _ = table
                    .delete()
                    .with_writer_properties(writer)
                    .with_predicate(condition)
                    .with_session_state(self.state.clone())
                    .with_commit_properties(fail_on_conflict())
                    .await?
            }
            Some(assignments) => {
                let keys: Vec<_> =
                    assignments.iter().filter(|(column, _)| self.key.contains(column)).collect();
                if !keys.is_empty() {
                    if condition.is_volatile() || keys.iter().any(|(_, value)| value.is_volatile()) {
                        return plan_err!("a primary key can't be changed by a volatile expression");
                    }
                    check_key_is_unique(change.apply_to(rows)?, self.key).await?;
                }
                let mut update = table.update().with_writer_properties(writer).with_predicate(condition);
                for (column, value) in assignments {
                    update = update.with_update(Column::from_name(column), value.clone());
                }
                update
                    .with_session_state(self.state.clone())
                    .with_commit_properties(fail_on_conflict())
                    .await?;
            }
        }
        Ok(count)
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

pub(super) async fn check_key_is_unique(rows: DataFrame, key: &[String]) -> Result<()> {
    if key.is_empty() {
        return Ok(());
    }
    let counted = rows.aggregate(key.iter().map(ident).collect(), vec![count(lit(1)).alias("__rows")])?;
    reject_duplicates(counted.filter(ident("__rows").gt(lit(1)))?, key).await
}

async fn reject_duplicates(duplicates: DataFrame, key: &[String]) -> Result<()> {
    let first: Vec<RecordBatch> =
        duplicates.select(key.iter().map(ident).collect::<Vec<_>>())?.limit(0, Some(1))?.collect().await?;
    let Some(row) = first.iter().find(|rows| rows.num_rows() > 0) else { return Ok(()) };
    let values =
        row.columns().iter().map(|column| array_value_to_string(column, 0)).collect::<Result<Vec<_>, _>>()?;
    Err(ErrorKind::DuplicateKey.with_message(format!(
        "two rows would have the primary key ({}) = ({}); nothing was changed",
        key.join(", "),
        values.join(", ")
    )))
}
