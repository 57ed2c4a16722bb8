//! A set of files as one table. Its columns are those in the files, followed by the Hive partition columns.
//!
//! Contract: text and Avro files are split sequentially on one thread and decoded on all threads, so their rows keep the order of the
//! files.
//!
//! Code map: `parquet_scan` plans the scan of Parquet files.

mod parquet_scan;

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::{
        array::{Array as _, AsArray as _, RecordBatch, RecordBatchOptions},
        datatypes::{Fields, Schema, SchemaRef},
    },
    catalog::{Session, TableProvider},
    common::{DFSchema, ScalarValue, project_schema},
    datasource::listing::helpers::expr_applicable_for_cols,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{
        Expr, TableProviderFilterPushDown, TableType, expr_rewriter::unnormalize_col, utils::conjunction,
    },
    physical_plan::{
        ExecutionPlan,
        empty::EmptyExec,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use klamm_sql_core::Warnings;

use super::{
    FileReadRequest, avro,
    file::ListedFile,
    format::DataFileFormat,
    hive,
    listing::list,
    parallel::{join_requests, run_in_parallel},
    parquet,
    text::TextReader,
    union::merge_schemas,
};
use crate::scope::Scope;

/// A stream of record batches, each with the index of its file.
type IndexedBatches = BoxStream<'static, Result<(usize, RecordBatch)>>;

#[derive(Debug)]
pub(crate) struct FileTable {
    name: String,
    files: Vec<ListedFile>,
    /// The columns that are stored in the files, without the partition columns.
    file_fields: Fields,
    /// The values of the partition columns, with one row for each file.
    partitions: RecordBatch,
    schema: SchemaRef,
    reader: FormatReader,
    /// Pairs of column name and warning. A scan reports a warning only if it reads that column.
    column_warnings: Vec<(String, String)>,
    warnings: Arc<Warnings>,
}

#[derive(Debug)]
enum FormatReader {
    /// Parquet files, with the columns of each file.
    Parquet(Vec<Fields>),
    Avro,
    Text(Arc<TextReader>),
}

impl FileTable {
    /// Lists the requested files and determines their columns. Returns `None` if there are no files.
    pub(super) async fn open(
        scope: &Scope,
        request: FileReadRequest,
    ) -> Result<Option<Arc<dyn TableProvider>>> {
        let (mut files, warnings) = (Vec::new(), Arc::clone(&scope.progress.warnings));
        for location in &request.locations {
            let found = list(scope, location, !request.is_external).await?;
            if found.is_empty() && request.locations.len() > 1 {
                warnings.count("locations without files", 1, || location.clone());
            }
            files.extend(found);
        }
        if files.iter().any(|file| file.meta.size > 0) || request.is_external {
            files.retain(|file| file.meta.size > 0);
        } else {
            warnings.count("empty files", files.len(), || files[0].name.clone());
        }
        if files.is_empty() {
            return Ok(None);
        }
        let (reader, (file_fields, column_warnings)) =
            match DataFileFormat::choose(&request, &mut files, &warnings).await? {
                DataFileFormat::Parquet => {
                    let state = Box::new(scope.context.state());
                    let schemas = join_requests(
                        files.iter().map(|file| parquet::fields(&*state, file).boxed()).collect(),
                    )
                    .await?;
                    let columns = merge_schemas(&files, &schemas)?;
                    (FormatReader::Parquet(schemas), columns)
                }
                DataFileFormat::Avro => {
                    let schemas =
                        join_requests(files.iter().map(|file| avro::fields(file).boxed()).collect()).await?;
                    (FormatReader::Avro, merge_schemas(&files, &schemas)?)
                }
                DataFileFormat::Text(format) => {
                    let text =
                        TextReader::open(scope, &files, format, request.options, request.declared.clone())
                            .await?;
                    let file_fields = text.fields();
                    (FormatReader::Text(Arc::new(text)), (file_fields, Vec::new()))
                }
            };
        let partitions = match request.declared {
            Some(_) => RecordBatch::new_empty(Schema::empty().into()),
            None => hive::partition_columns(&files, &file_fields, request.is_external, &warnings)?,
        };
        let fields: Fields = file_fields.iter().chain(partitions.schema_ref().fields()).cloned().collect();
        let (name, schema) = (request.locations.join(", "), Arc::new(Schema::new(fields)));
        Ok(Some(Arc::new(Self {
            name,
            files,
            file_fields,
            partitions,
            schema,
            reader,
            column_warnings,
            warnings,
        })))
    }

    fn partition_values(&self, file: usize) -> Result<Vec<ScalarValue>> {
        self.partitions.columns().iter().map(|column| ScalarValue::try_from_array(column, file)).collect()
    }

    /// Returns the indexes of the files whose partition values pass the filters.
    fn prune_files(&self, state: &dyn Session, filters: &[Expr]) -> Result<Vec<usize>> {
        let all = 0..self.files.len();
        let Some(filter) = conjunction(filters.iter().cloned().map(unnormalize_col)) else {
            return Ok(all.collect());
        };
        let filter = state.create_physical_expr(filter, &DFSchema::try_from(self.partitions.schema())?)?;
        let passes = filter.evaluate(&self.partitions)?.into_array(self.files.len())?;
        let Some(passes) = passes.as_boolean_opt() else { return Ok(all.collect()) };
        Ok(all.filter(|file| passes.is_valid(*file) && passes.value(*file)).collect())
    }
}

#[async_trait]
impl TableProvider for FileTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let names: Vec<_> =
            self.partitions.schema_ref().fields().iter().map(|field| &**field.name()).collect();
        let support = |filter: &&Expr| match !names.is_empty() && expr_applicable_for_cols(&names, filter) {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(support).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (schema, selected_files) =
            (project_schema(&self.schema, projection)?, self.prune_files(state, filters)?);
        let wanted: Fields = schema
            .fields()
            .iter()
            .filter(|field| self.file_fields.find(field.name()).is_some())
            .cloned()
            .collect();
        for (_, remark) in self.column_warnings.iter().filter(|(column, _)| wanted.find(column).is_some()) {
            self.warnings.note(remark);
        }
        let files: Arc<[ListedFile]> = selected_files.iter().map(|file| self.files[*file].clone()).collect();
        let cores = state.config().target_partitions();
        let open: Box<dyn Fn() -> IndexedBatches + Send + Sync> = match &self.reader {
            _ if selected_files.is_empty() => return Ok(Arc::new(EmptyExec::new(schema))),
            FormatReader::Parquet(schemas) => {
                return parquet_scan::scan(state, self, schemas, &selected_files, projection, limit).await;
            }
            FormatReader::Avro => Box::new(move || avro_rows(Arc::clone(&files), wanted.clone(), cores)),
            FormatReader::Text(text) => {
                let scan = text.scan(&self.name, files, wanted, cores).await?;
                Box::new(move || scan.clone().rows(limit.is_none()))
            }
        };
        let source = FileRowSource {
            schema: Arc::clone(&schema),
            partitions: self.partitions.clone(),
            selected_files,
            open,
        };
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(source)], None, [], false, limit)?))
    }
}

/// The stream of a text or Avro scan, which adds the partition columns to the rows of the files.
struct FileRowSource {
    schema: SchemaRef,
    partitions: RecordBatch,
    /// For each scanned file, the index of its row in `partitions`.
    selected_files: Vec<usize>,
    open: Box<dyn Fn() -> IndexedBatches + Send + Sync>,
}

impl fmt::Debug for FileRowSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} files", self.selected_files.len())
    }
}

impl PartitionStream for FileRowSource {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let (schema, partitions, chosen) =
            (Arc::clone(&self.schema), self.partitions.clone(), self.selected_files.clone());
        let batches = (self.open)().map(move |numbered| {
            let ((file, rows), mut columns) = (numbered?, Vec::new());
            for name in schema.fields().iter().map(|field| field.name()) {
                columns.extend(match partitions.column_by_name(name) {
                    Some(values) => Some(
                        ScalarValue::try_from_array(values, chosen[file])?
                            .to_array_of_size(rows.num_rows())?,
                    ),
                    None => rows.column_by_name(name).cloned(),
                });
            }
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options)?)
        });
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches))
    }
}

fn avro_rows(files: Arc<[ListedFile]>, wanted: Fields, cores: usize) -> IndexedBatches {
    let jobs = stream::iter(0..files.len()).flat_map(move |file| {
        let (name, wanted) = (files[file].name.clone(), wanted.clone());
        avro::pieces(&files[file]).map_ok(move |piece| {
            let (name, wanted) = (name.clone(), wanted.clone());
            move || Ok(avro::decode(&name, &piece, &wanted)?.into_iter().map(move |rows| Ok((file, rows))))
        })
    });
    run_in_parallel(jobs.boxed(), cores).map_ok(stream::iter).try_flatten().boxed()
}
