//! Changes of a whole table: of its files, columns and properties together, and the merging of its small files. Nothing here commits.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::SchemaRef,
    common::plan_err,
    error::Result,
    object_store::{self, ObjectStoreExt as _, path::Path},
    prelude::{DataFrame, SessionContext},
};
use deltalake_core::{
    DeltaTable, DeltaTableError,
    kernel::{
        LogicalFileView, MetadataExt as _, Protocol, StructType, contains_timestampntz,
        engine::arrow_conversion::TryIntoKernel as _,
    },
    operations::vacuum::VacuumMode,
};
use serde_json::json;

use super::{FileChanges, FileWriter, MERGED_FILE_BYTES, TableProperties, files_provider};

/// Sets a table's columns and properties. If `rows` is given, it replaces all rows of the table.
pub(crate) async fn redefine_table(
    table: &DeltaTable,
    schema: SchemaRef,
    properties: &TableProperties,
    rows: Option<DataFrame>,
) -> Result<FileChanges> {
    let (snapshot, mut changes) = (table.snapshot()?, FileChanges::default());
    let mut metadata = properties.store_in(snapshot.metadata().clone())?;
    if schema != snapshot.snapshot().arrow_schema() {
        let columns: StructType = schema.as_ref().try_into_kernel()?;
        metadata = metadata.with_schema(&columns).map_err(DeltaTableError::from)?;
        changes.changes_rows = true;
        if contains_timestampntz(columns.fields()) {
            changes.protocol = with_local_timestamps(snapshot.protocol())?;
        }
    }
    if let Some(rows) = rows {
        let rows = properties.sorted(rows).await?.execute_stream().await?;
        changes.added = FileWriter::new(table, schema, properties)?.write_all(rows).await?;
        changes.removed = snapshot.log_data().into_iter().map(|file| file.remove_action(true)).collect();
    }
    Ok(FileChanges { metadata: Some(metadata), ..changes })
}

/// Merges the small files that `is_chosen` accepts, if there are at least `count_min`, and sorts their rows as the indexes need.
pub(crate) async fn merge_small_files(
    table: &DeltaTable,
    context: &SessionContext,
    count_min: usize,
    is_chosen: impl Fn(&str) -> bool,
) -> Result<FileChanges> {
    let (snapshot, properties) = (table.snapshot()?, TableProperties::of(table)?);
    let is_small = |file: &LogicalFileView| {
        file.size().unsigned_abs() < MERGED_FILE_BYTES.get() && is_chosen(&file.path())
    };
    let small: Vec<_> = snapshot.log_data().into_iter().filter(is_small).collect();
    if small.len() < count_min {
        return Ok(FileChanges::default());
    }
    let rows = context.read_table(files_provider(table, &Arc::new(context.state()), &small).await?)?;
    let rows = properties.sorted(rows).await?.execute_stream().await?;
    Ok(FileChanges {
        added: FileWriter::new(table, snapshot.snapshot().arrow_schema(), &properties)?
            .write_all(rows)
            .await?,
        removed: small.iter().map(|file| file.remove_action(false)).collect(),
        ..FileChanges::default()
    })
}

/// Deletes the files that no retained version needs. delta-rs only finds them: its own vacuum commits, and would ignore a reservation.
pub(crate) async fn delete_unused_files(table: &DeltaTable) -> Result<()> {
    let (_, unused) = table.clone().vacuum().with_mode(VacuumMode::Full).with_dry_run(true).await?;
    for path in unused.files_deleted {
        match table.object_store().delete(&Path::parse(path).map_err(object_store::Error::from)?).await {
            Err(object_store::Error::NotFound { .. }) => {}
            deleted => deleted?,
        }
    }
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
