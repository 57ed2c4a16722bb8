//! Plans the scan of a table's Parquet files with DataFusion's reader.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::{Fields, Schema},
    catalog::Session,
    common::{Statistics, plan_err},
    datasource::{
        file_format::FileFormat as _,
        listing::PartitionedFile,
        physical_plan::{FileGroup, FileScanConfigBuilder},
        table_schema::TableSchema,
    },
    error::Result,
    physical_plan::ExecutionPlan,
};
use futures_util::FutureExt as _;

use super::FileTable;
use crate::files::{parallel::join_requests, parquet::format};

/// Plans a scan of the files at the indexes in `selected_files`, which must not be empty. `schemas` has the columns of every file of the
/// table.
pub(super) async fn scan(
    state: &dyn Session,
    table: &FileTable,
    schemas: &[Fields],
    selected_files: &[usize],
    projection: Option<&Vec<usize>>,
    limit: Option<usize>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let (format, schema) = (&format(state), &Arc::new(Schema::new(table.file_fields.clone())));
    let store_url = &table.files[selected_files[0]].store_url;
    if table.files.iter().any(|file| file.store_url != *store_url) {
        return plan_err!("the Parquet files of one table must be in one store");
    }
    let described = |index: usize| {
        async move {
            let file = &table.files[index];
            // If the file has other types than the table, its statistics would not be valid bounds for the table's columns.
            let statistics = match schemas[index] == table.file_fields && state.config().collect_statistics()
            {
                true => format.infer_stats(state, &file.store, Arc::clone(schema), &file.meta).await?,
                false => Statistics::new_unknown(schema),
            };
            let mut described = PartitionedFile::from(file.meta.clone());
            described.partition_values = table.partition_values(index)?;
            Ok(described.with_statistics(Arc::new(statistics)))
        }
        .boxed()
    };
    let files = join_requests(selected_files.iter().copied().map(described).collect()).await?;
    let statistics = Statistics::try_merge_iter(
        files.iter().filter_map(|file| file.statistics.as_deref()),
        &table.schema,
    )?;
    let columns = TableSchema::builder(Arc::clone(schema))
        .with_table_partition_cols(table.partitions.schema().fields().clone());
    let config = FileScanConfigBuilder::new(store_url.clone(), format.file_source(columns.build()))
        .with_file_groups(FileGroup::new(files).split_files(state.config().target_partitions()))
        .with_statistics(statistics)
        .with_projection_indices(projection.cloned())?
        .with_limit(limit);
    format.create_physical_plan(state, config.build()).await
}
