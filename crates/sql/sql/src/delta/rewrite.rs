//! Commits for which delta-rs has no operation: changing files, columns and properties together, and merging small files in sorted order.
//!
//! Contract: each operation is one commit on top of the version that was read. A later vacuum deletes the files of a failed commit.

use std::{collections::HashMap, num::NonZeroU64, sync::Arc};

use datafusion::{
    arrow::{array::RecordBatch, compute::cast, datatypes::SchemaRef},
    common::plan_err,
    error::Result,
    execution::SessionState,
    prelude::{DataFrame, SessionContext},
};
use deltalake_core::{
    DeltaTable, DeltaTableError,
    datafile::writer::{DeltaWriter, WriterConfig},
    kernel::{
        Action, Add, LogicalFileView, MetadataExt as _, Protocol, StructType, contains_timestampntz,
        engine::arrow_conversion::TryIntoKernel as _, transaction::CommitBuilder,
    },
    operations::write::WriterStatsConfig,
    protocol::{DeltaOperation, SaveMode},
};
use futures_util::TryStreamExt as _;
use serde_json::json;

use super::{MERGED_FILE_BYTES, TableProperties, fail_on_conflict};

/// The target size of a rewritten file. An index lookup opens one such file.
const TARGET_FILE_BYTES: NonZeroU64 = NonZeroU64::new(2 * MERGED_FILE_BYTES.get()).unwrap();

/// Sets a table's columns and properties in one commit. If `rows` is given, it replaces all rows of the table.
pub(crate) async fn redefine_table(
    table: &DeltaTable,
    schema: SchemaRef,
    properties: &TableProperties,
    rows: Option<DataFrame>,
) -> Result<()> {
    let snapshot = table.snapshot()?;
    let mut metadata = properties.store_in(snapshot.metadata().clone())?;
    let mut actions = Vec::new();
    let has_new_columns = schema.fields().len() > snapshot.schema().fields().len();
    if has_new_columns {
        let columns: StructType = schema.as_ref().try_into_kernel()?;
        metadata = metadata.with_schema(&columns).map_err(DeltaTableError::from)?;
        if contains_timestampntz(columns.fields()) {
            actions.extend(with_local_timestamps(snapshot.protocol())?.map(Action::Protocol));
        }
    }
    actions.push(Action::Metadata(metadata));
    let operation = match rows {
        None => DeltaOperation::SetTableProperties { properties: HashMap::new() },
        Some(rows) => {
            let old: Vec<_> = snapshot.log_data().into_iter().collect();
            let new = write(table, schema, properties, rows).await?;
            actions.extend(replacement_actions(&old, new, has_new_columns));
            match has_new_columns {
                true => {
                    DeltaOperation::Write { mode: SaveMode::Overwrite, partition_by: None, predicate: None }
                }
                false => optimize_operation(),
            }
        }
    };
    commit(table, actions, operation).await
}

/// Merges the small files of an indexed table, and sorts the merged rows in the order that its indexes need.
pub(super) async fn compact_in_index_order(
    table: &DeltaTable,
    properties: &TableProperties,
    state: Arc<SessionState>,
) -> Result<()> {
    let snapshot = table.snapshot()?;
    let is_small = |file: &LogicalFileView| file.size().unsigned_abs() < MERGED_FILE_BYTES.get();
    let small: Vec<_> = snapshot.log_data().into_iter().filter(is_small).collect();
    if small.len() < 2 {
        return Ok(());
    }
    let paths: Vec<_> = small.iter().map(|file| file.path().into_owned()).collect();
    let files = table.table_provider().with_session(Arc::clone(&state)).with_file_paths(paths).await?;
    let rows = SessionContext::new_with_state(Arc::unwrap_or_clone(state)).read_table(files)?;
    let new = write(table, snapshot.snapshot().arrow_schema(), properties, rows).await?;
    commit(table, replacement_actions(&small, new, false), optimize_operation()).await
}

async fn write(
    table: &DeltaTable,
    schema: SchemaRef,
    properties: &TableProperties,
    rows: DataFrame,
) -> Result<Vec<Add>> {
    let snapshot = table.snapshot()?;
    let statistics = WriterStatsConfig::from_config(snapshot.snapshot().table_configuration());
    let config = WriterConfig::new(
        Arc::clone(&schema),
        snapshot.metadata().partition_columns().to_vec(),
        Some(properties.writer_properties(&schema)),
        Some(TARGET_FILE_BYTES),
        None,
        statistics.num_indexed_cols,
        statistics.stats_columns,
    );
    let mut writer = DeltaWriter::new(table.object_store(), config);
    let mut batches = properties.sorted(rows).await?.execute_stream().await?;
    while let Some(batch) = batches.try_next().await? {
        // Scans return strings and bytes as Arrow view types, so cast each column back to the table's type.
        let columns = batch
            .columns()
            .iter()
            .zip(schema.fields())
            .map(|(column, field)| cast(column, field.data_type()));
        let batch = RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)?;
        Box::pin(writer.write(&batch)).await?;
    }
    Ok(Box::pin(writer.close()).await?)
}

fn replacement_actions(old: &[LogicalFileView], new: Vec<Add>, data_change: bool) -> Vec<Action> {
    let removed = old.iter().map(|file| Action::Remove(file.remove_action(data_change)));
    removed.chain(new.into_iter().map(|file| Action::Add(Add { data_change, ..file }))).collect()
}

fn optimize_operation() -> DeltaOperation {
    DeltaOperation::Optimize { predicate: None, target_size: TARGET_FILE_BYTES.get().cast_signed() }
}

async fn commit(table: &DeltaTable, actions: Vec<Action>, operation: DeltaOperation) -> Result<()> {
    let commit = CommitBuilder::from(fail_on_conflict()).with_actions(actions);
    commit.build(Some(table.snapshot()?), table.log_store(), operation).await?;
    Ok(())
}

/// Returns the protocol upgraded with the feature for timestamps without a time zone, or `None` if the table already has that feature.
fn with_local_timestamps(protocol: &Protocol) -> Result<Option<Protocol>> {
    const TIMESTAMP_NTZ_FEATURE: &str = "timestampNtz";
    let old = serde_json::to_value(protocol).map_err(DeltaTableError::from)?;
    if old["readerFeatures"]
        .as_array()
        .is_some_and(|features| features.contains(&TIMESTAMP_NTZ_FEATURE.into()))
    {
        return Ok(None);
    }
    if old["minReaderVersion"] != 1 || old["minWriterVersion"] != 2 {
        return plan_err!(
            "another engine has changed this table's protocol: add a TIMESTAMP with it, or use TIMESTAMPTZ"
        );
    }
    // Writer version 2 implies `appendOnly` and `invariants`, but version 7 has to list them.
    let new = json!({
        "minReaderVersion": 3,
        "minWriterVersion": 7,
        "readerFeatures": [TIMESTAMP_NTZ_FEATURE],
        "writerFeatures": ["appendOnly", "invariants", TIMESTAMP_NTZ_FEATURE],
    });
    Ok(Some(serde_json::from_value(new).map_err(DeltaTableError::from)?))
}
