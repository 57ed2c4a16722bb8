//! A table's rows with an id each, by which a query tells which rows it changes. delta-rs exposes no such column.
//!
//! Invariant: an id is the index of the row's file and the row's position in that file. Positions are counted in a scan of the whole file,
//! on one partition, so each scan finds the same ones.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::{
        array::{AsArray as _, Int64Array, RecordBatch, RecordBatchOptions},
        compute::cast,
        datatypes::{DataType, Field, Schema, SchemaRef},
    },
    catalog::{Session, TableProvider},
    common::project_schema,
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, SessionState},
    logical_expr::{TableProviderFilterPushDown, TableType},
    physical_plan::{ExecutionPlan, execute_stream},
    prelude::Expr,
};
use deltalake_core::{DeltaTable, kernel::LogicalFileView};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{delta::files_provider, scans::nan::NanSafeTable, streamed::BatchStreamFactory};

pub(super) const ROW_ID_COLUMN: &str = "__klamm_row";
const FILE_COLUMN: &str = "__klamm_file";
const POSITION_BITS: u32 = 40;

/// Returns the file index and the position of a row.
pub(super) fn split_row_id(id: i64) -> (usize, usize) {
    ((id >> POSITION_BITS) as usize, (id & ((1 << POSITION_BITS) - 1)) as usize)
}

#[derive(Clone)]
pub(super) struct NumberedRows {
    table: DeltaTable,
    pub(super) files: Arc<[LogicalFileView]>,
    /// The table's columns, and then the id.
    schema: SchemaRef,
    /// A session with one partition.
    state: Arc<SessionState>,
}

impl std::fmt::Debug for NumberedRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NumberedRows")
    }
}

impl NumberedRows {
    pub(super) fn new(table: &DeltaTable, columns: &Schema, mut state: SessionState) -> Result<Self> {
        state.config_mut().options_mut().execution.target_partitions = 1;
        let id = Arc::new(Field::new(ROW_ID_COLUMN, DataType::Int64, false));
        Ok(Self {
            table: table.clone(),
            files: table.snapshot()?.log_data().into_iter().collect(),
            schema: Arc::new(Schema::new(Vec::from_iter(columns.fields().iter().cloned().chain([id])))),
            state: Arc::new(state),
        })
    }

    /// Reads all rows of a file, in their order.
    pub(super) async fn read_file(
        &self,
        index: usize,
        columns: Option<&Vec<usize>>,
    ) -> Result<SendableRecordBatchStream> {
        let file = files_provider(&self.table, &self.state, &self.files[index..=index]).await?;
        execute_stream(file.scan(&*self.state, columns, &[], None).await?, self.state.task_ctx())
    }

    /// Returns the indexes of the files in which statistics and Bloom filters can't rule out rows that pass `filters`.
    async fn candidate_files(&self, session: &dyn Session, filters: &[Expr]) -> Result<Vec<usize>> {
        let all = Vec::from_iter(0..self.files.len());
        if filters.is_empty() || all.len() < 2 {
            return Ok(all);
        }
        let provider = self.table.table_provider().with_session(Arc::clone(&self.state));
        let provider = NanSafeTable(provider.with_file_column(FILE_COLUMN).await?);
        let (schema, used) = (provider.schema(), filters.iter().flat_map(Expr::column_refs));
        let names = used.map(|column| column.name.as_str()).chain([FILE_COLUMN]);
        let columns: BTreeSet<_> = names.map(|name| schema.index_of(name)).collect::<Result<_, _>>()?;
        let scan = provider.scan(session, Some(&Vec::from_iter(columns)), filters, None).await?;
        let (mut batches, mut found) = (execute_stream(scan, session.task_ctx())?, BTreeSet::new());
        while let Some(batch) = batches.try_next().await? {
            let paths = cast(&batch[FILE_COLUMN], &DataType::Utf8View)?;
            let mut previous = None;
            for path in paths.as_string_view().iter().filter(|path| previous.replace(*path) != Some(*path)) {
                found.extend(path.map(file_name));
            }
        }
        let names: Vec<_> = self.files.iter().map(|file| file_name(&file.path())).collect();
        // The scan reports URLs, in which a name from another engine may be spelled differently.
        let are_known = found.is_subset(&names.iter().cloned().collect());
        Ok(all.into_iter().filter(|index| !are_known || found.contains(&names[*index])).collect())
    }
}

fn file_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or(path).to_owned()
}

#[async_trait]
impl TableProvider for NumberedRows {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let support =
            |filter: &&Expr| match filter.column_refs().iter().any(|used| used.name == ROW_ID_COLUMN) {
                true => TableProviderFilterPushDown::Unsupported,
                false => TableProviderFilterPushDown::Inexact,
            };
        Ok(filters.iter().map(support).collect())
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (files, schema) =
            (self.candidate_files(session, filters).await?, project_schema(&self.schema, projection)?);
        let id_index = self.schema.fields().len() - 1;
        let mut columns = projection.cloned().unwrap_or_else(|| (0..=id_index).collect());
        columns.retain(|index| *index != id_index);
        if columns.is_empty() {
            // A scan without columns is answered from statistics, and not from the file.
            columns.push(0);
        }
        let (source, output) = (self.clone(), Arc::clone(&schema));
        let read_file = Arc::new(move |index: usize| {
            let (source, columns, output) = (source.clone(), columns.clone(), Arc::clone(&output));
            async move {
                let mut next_id = (index as i64) << POSITION_BITS;
                let batches = Box::pin(source.read_file(index, Some(&columns))).await?;
                Ok::<_, DataFusionError>(batches.map(move |batch| with_ids(&batch?, &output, &mut next_id)))
            }
        });
        let open = move |_| {
            let read_file = Arc::clone(&read_file);
            Ok(stream::iter(files.clone()).then(move |index| read_file(index)).try_flatten())
        };
        BatchStreamFactory::new(schema, open).plan()
    }
}

fn with_ids(rows: &RecordBatch, schema: &SchemaRef, next_id: &mut i64) -> Result<RecordBatch> {
    let ids = *next_id..*next_id + rows.num_rows() as i64;
    *next_id = ids.end;
    let column = |field: &Arc<Field>| match rows.column_by_name(field.name()) {
        Some(column) => cast(column, field.data_type()),
        None => Ok(Arc::new(Int64Array::from_iter_values(ids.clone())) as _),
    };
    let columns = schema.fields().iter().map(column).collect::<Result<_, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}
