//! Runs the queries of a write, and turns their rows into files.
//!
//! Invariant: a file with a changed row is replaced by its other rows and the new values. A row that a join selects several times changes
//! once. Only proposed and returned rows are held in memory, and one bit for each row of a changed file.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{AsArray as _, BooleanArray, BooleanBufferBuilder, RecordBatch},
        compute::filter_record_batch,
        datatypes::Int64Type,
        row::{RowConverter, SortField},
    },
    common::internal_err,
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, SessionState,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    logical_expr::{LogicalPlan, WriteOp, dml::InsertOp},
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures_util::TryStreamExt as _;

use super::{
    BufferedPlan, ChangedRows, RepeatedKeys, TableWrite,
    numbered::{NumberedRows, split_row_id},
};
use crate::{
    ErrorKind,
    delta::{FileChanges, FileWriter, duplicate_key_error, key_text},
    lossless,
    scope::Scope,
    streamed::BatchStreamFactory,
    table::StoredTable,
};

/// The progress of one write.
struct WriteRun<'a> {
    scope: &'a Scope,
    state: SessionState,
    table: &'a StoredTable,
    writer: FileWriter,
    files: FileChanges,
    count: u64,
    /// The written rows, if the statement has `RETURNING`.
    returned: Option<Vec<RecordBatch>>,
    memory: MemoryReservation,
}

impl TableWrite {
    /// Adds the write to the transaction. Returns the number of changed rows, and the result of `RETURNING`.
    pub(crate) async fn run(&self, scope: &Scope) -> Result<(u64, Option<SendableRecordBatchStream>)> {
        let (table, state) = (self.stored(), scope.context.state());
        let mut run = WriteRun {
            scope,
            table,
            writer: FileWriter::new(&table.delta, table.stored_schema()?, &table.properties)?,
            files: FileChanges {
                changes_rows: true,
                has_read_rows: self.proposed.is_some() || self.changed.is_some(),
                ..FileChanges::default()
            },
            count: 0,
            returned: self.returns_rows().then(Vec::new),
            memory: MemoryConsumer::new("the rows of ON CONFLICT and RETURNING")
                .register(&state.runtime_env().memory_pool),
            state,
        };
        if let Some((proposed, repeated)) = &self.proposed {
            Box::pin(run.collect_proposed(proposed, *repeated)).await?;
        }
        let mut has_new_keys = false;
        match &self.changed {
            Some(ChangedRows::All) => {
                let files = table.delta.snapshot()?.log_data().into_iter();
                run.files.removed = files.map(|file| file.remove_action(true)).collect();
                if self.inserted.is_none() {
                    run.count = Box::pin(table.rows(scope)?.count()).await? as u64;
                }
            }
            Some(ChangedRows::Selected { plan, source, is_update, assigns_key }) => {
                Box::pin(run.change(plan, source, *is_update)).await?;
                has_new_keys = *assigns_key;
            }
            None => {}
        }
        if let Some(plan) = &self.inserted {
            Box::pin(run.insert(plan)).await?;
            // The rows that `ON CONFLICT` inserts have distinct keys, which no stored row has.
            has_new_keys |= self.proposed.is_none();
        }
        let WriteRun { writer, mut files, count, returned, memory, .. } = run;
        files.added = writer.finish().await?;
        Box::pin(table.stage(scope, files, has_new_keys)).await?;
        let Some((returning, written)) = self.returning.as_ref().zip(returned) else {
            return Ok((count, None));
        };
        *returning.rows.batches[0].write().await = written;
        let result = scope.context.execute_logical_plan(returning.plan.clone()).await?;
        let result = Box::pin(result.execute_stream()).await?;
        drop(memory);
        Ok((count, Some(result)))
    }
}

impl WriteRun<'_> {
    /// Counts rows that were written or deleted, and keeps them for `RETURNING`.
    fn record(&mut self, rows: RecordBatch) -> Result<()> {
        self.count += rows.num_rows() as u64;
        if let Some(returned) = &mut self.returned {
            self.memory.try_grow(rows.get_array_memory_size())?;
            returned.push(rows);
        }
        Ok(())
    }

    async fn collect_proposed(&mut self, proposed: &BufferedPlan, repeated: RepeatedKeys) -> Result<()> {
        let (key, schema) = (&self.table.change.primary_key, self.table.stored_schema()?);
        let key_indexes = key.iter().map(|name| schema.index_of(name)).collect::<Result<Vec<_>, _>>()?;
        let key_fields =
            key_indexes.iter().map(|index| SortField::new(schema.field(*index).data_type().clone()));
        let converter = RowConverter::new(key_fields.collect())?;
        let plan = physical_plan(self.scope, &self.state, &proposed.plan).await?;
        let (mut batches, mut seen, mut all) =
            (execute_stream(plan, self.state.task_ctx())?, HashSet::new(), Vec::new());
        while let Some(batch) = batches.try_next().await? {
            let batch = self.writer.conform(&batch)?;
            let key_columns = batch.project(&key_indexes)?;
            let keys = converter.convert_columns(key_columns.columns())?;
            self.memory.try_grow(batch.get_array_memory_size() + 2 * keys.size())?;
            let is_first: Vec<_> =
                keys.iter().map(|key| seen.insert(Box::<[u8]>::from(key.data()))).collect();
            if let Some(row) = is_first.iter().position(|is_first| !is_first) {
                let values = key_text(key_columns.columns(), row)?;
                match repeated {
                    RepeatedKeys::KeepFirst => {}
                    RepeatedKeys::RefuseAsDuplicate => return Err(duplicate_key_error(key, &values)),
                    RepeatedKeys::RefuseAsChangedTwice => {
                        return Err(ErrorKind::RowChangedTwice.with_message(format!(
                            "ON CONFLICT DO UPDATE can't change a row twice, and two new rows have the key ({values})"
                        )));
                    }
                }
            }
            all.push(filter_record_batch(&batch, &is_first.into())?);
        }
        *proposed.rows.batches[0].write().await = all;
        Ok(())
    }

    async fn insert(&mut self, plan: &LogicalPlan) -> Result<()> {
        let (plan, properties) =
            (physical_plan(self.scope, &self.state, plan).await?, &self.table.properties);
        let mut batches = if properties.indexes.is_empty() {
            execute_stream(plan, self.state.task_ctx())?
        } else {
            let rows =
                BatchStreamFactory::new(plan.schema(), move |context| execute_stream(plan.clone(), context));
            let sorted = Box::pin(properties.sorted(self.scope.context.read_table(rows.table()?)?)).await?;
            Box::pin(sorted.execute_stream()).await?
        };
        while let Some(batch) = batches.try_next().await? {
            let written = self.writer.write(&batch).await?;
            self.record(written)?;
        }
        Ok(())
    }

    async fn change(&mut self, plan: &LogicalPlan, source: &NumberedRows, is_update: bool) -> Result<()> {
        let mut batches =
            execute_stream(physical_plan(self.scope, &self.state, plan).await?, self.state.task_ctx())?;
        // For each file with changed rows, a set bit at each of their positions.
        let mut changed = BTreeMap::<usize, BooleanBufferBuilder>::new();
        while let Some(batch) = batches.try_next().await? {
            let ids = batch.column(batch.num_columns() - 1).as_primitive::<Int64Type>();
            let mut mark = |id: i64| {
                let (file, position) = split_row_id(id);
                let bits = changed.entry(file).or_insert_with(|| BooleanBufferBuilder::new(0));
                bits.resize(bits.len().max(position + 1));
                let is_first = !bits.get_bit(position);
                bits.set_bit(position, true);
                Some(is_first)
            };
            let is_first: BooleanArray = ids.values().iter().map(|id| mark(*id)).collect();
            let rows = filter_record_batch(&batch, &is_first)?;
            let rows = match (is_update, &self.returned) {
                (true, _) => self.writer.write(&rows).await?,
                (false, Some(_)) => self.writer.conform(&rows)?,
                (false, None) => rows,
            };
            self.record(rows)?;
        }
        for (file, mut bits) in changed {
            self.files.removed.push(source.files[file].remove_action(true));
            let bits = bits.finish();
            if source.files[file].num_records() == Some(bits.count_set_bits()) {
                continue;
            }
            let (mut batches, mut start) = (source.read_file(file, None).await?, 0);
            while let Some(batch) = batches.try_next().await? {
                let positions = start..start + batch.num_rows();
                start = positions.end;
                let is_kept = positions.map(|position| Some(position >= bits.len() || !bits.value(position)));
                self.writer.write(&filter_record_batch(&batch, &is_kept.collect())?).await?;
            }
        }
        Ok(())
    }
}

/// Plans the input of a `Dml` node. The analyzer runs once, with that node in place.
async fn physical_plan(
    scope: &Scope,
    state: &SessionState,
    plan: &LogicalPlan,
) -> Result<Arc<dyn ExecutionPlan>> {
    let LogicalPlan::Dml(mut write) = plan.clone() else { return internal_err!("a write has a Dml node") };
    if matches!(write.op, WriteOp::Insert(_)) {
        lossless::add_table_insert_checks(&mut write.input, &scope.progress.warnings)?;
    }
    // The analyzer's rules for `UPDATE` serve engines that take its plan apart. Here it is a query like the source of an `INSERT`.
    write.op = WriteOp::Insert(InsertOp::Append);
    match klamm_sql_core::exact::analyze(state, LogicalPlan::Dml(write))? {
        LogicalPlan::Dml(write) => {
            plan_analyzed(state, Arc::unwrap_or_clone(write.input)).await.map_err(classify_null)
        }
        _ => internal_err!("the analyzer keeps the Dml node"),
    }
}

/// DataFusion itself refuses a NULL in `VALUES` for a `NOT NULL` column, and tells that only in its message.
fn classify_null(error: DataFusionError) -> DataFusionError {
    match error.find_root().message().contains("declared as non-nullable") {
        true => ErrorKind::NullValue.with_message("VALUES has NULL for a column that is NOT NULL"),
        false => error,
    }
}

/// Like `SessionState::create_physical_plan`, for a plan on which the analyzer has run.
pub(crate) async fn plan_analyzed(state: &SessionState, plan: LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
    let plan = state.optimizer().optimize(plan, state, |_, _| {})?;
    state.query_planner().create_physical_plan(&plan, state).await
}
