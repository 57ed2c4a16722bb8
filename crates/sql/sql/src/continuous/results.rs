//! The Delta table of a view. It is filled from the committed results, which wait in the state topic with a sequence number each.
//!
//! Invariant: each table commit records the sequence number of its last results (Delta's `txn` action), so writing results again has no
//! effect. An integer column is rewritten as doubles before it receives its first double.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch, UInt32Array},
        compute::{cast, concat_batches, filter_record_batch, take},
        datatypes::{DataType, Field, Schema},
    },
    catalog::TableProvider,
    error::Result,
    prelude::{self, DataFrame, ident, lit},
};
use deltalake_core::{
    DeltaTable,
    kernel::{self, Transaction},
    operations::write::SchemaMode,
    protocol::SaveMode,
};
use futures_util::FutureExt as _;
use klamm_client::Record;

use super::{EmitMode, MaterializedView, drift::EXACT_INTEGER_MAX};
use crate::{
    delta::{
        DeltaTableHandle, append, fail_on_conflict, source_column, table_provider, target_column, upsert,
    },
    scope::Scope,
    topic::to_text_array,
};

/// The column with the record key, by which rows are replaced in the table of a view with `emit = 'changes'`.
const KEY_COLUMN: &str = "__key";
/// The column that is true while a row may still change. The table is partitioned by it, so complete windows are never rewritten.
const IS_OPEN_COLUMN: &str = "__open";
/// The column that marks a row for deletion. It exists only in pending results, not in the table.
const DELETED_COLUMN: &str = "__gone";
const DELTA_APP_ID: &str = "klamm";
/// How long replaced data files are retained for queries that may still be reading them.
pub(super) const HISTORY_RETENTION: Duration = Duration::from_mins(10);

/// The way in which pending results change the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    Append,
    /// Each result replaces or deletes the one row with its key.
    Upsert,
    /// A key may have several rows. A result that is marked for deletion removes them all, and the results after it are added.
    ReplaceAll,
}

pub(super) async fn create(table: &DeltaTableHandle, results: &Schema, emit: EmitMode) -> Result<()> {
    let mut fields: Vec<_> = results
        .fields()
        .iter()
        .map(|field| Field::new(field.name(), field.data_type().clone(), true))
        .collect();
    if emit == EmitMode::Changes {
        fields.extend([
            Field::new(KEY_COLUMN, DataType::Utf8, true),
            Field::new(IS_OPEN_COLUMN, DataType::Boolean, true),
        ]);
    }
    table
        .create(
            &Schema::new(fields),
            (emit == EmitMode::Changes).then_some(IS_OPEN_COLUMN),
            HISTORY_RETENTION,
        )
        .await
}

pub(super) async fn read(scope: &Scope, view: &MaterializedView) -> Result<Arc<dyn TableProvider>> {
    let table = scope.shared.store()?.table(&view.id).load().await?;
    let table = table_provider(&table, &Arc::new(scope.context.state())).await?;
    let rows = scope.context.read_table(view.with_warnings(scope, table))?;
    Ok(rows.drop_columns(&[KEY_COLUMN, IS_OPEN_COLUMN])?.into_view())
}

/// Returns true if a double has all whole digits of each number in this column of the table.
pub(super) async fn fits_in_doubles(scope: &Scope, table: &DeltaTableHandle, column: &str) -> Result<bool> {
    let table = table.load().await?;
    let is_large = ident(column).gt(lit(EXACT_INTEGER_MAX)).or(ident(column).lt(lit(-EXACT_INTEGER_MAX)));
    Ok(!is_exact_column(&table, column)?
        || all_rows(scope, &table).await?.filter(is_large)?.count().await? == 0)
}

fn is_exact_column(table: &DeltaTable, column: &str) -> Result<bool> {
    Ok(table.snapshot()?.schema().field(column).is_some_and(|field| {
        matches!(
            field.data_type(),
            kernel::DataType::Primitive(kernel::PrimitiveType::Long | kernel::PrimitiveType::Decimal(_))
        )
    }))
}

async fn all_rows(scope: &Scope, table: &DeltaTable) -> Result<DataFrame> {
    scope.context.read_table(table_provider(table, &Arc::new(scope.context.state())).await?)
}

/// Rewrites the table's exact columns as doubles where `results` has doubles, and returns the updated table.
async fn widen_table(scope: &Scope, table: DeltaTable, results: &Schema) -> Result<DeltaTable> {
    let mut narrow = Vec::new();
    for field in results.fields().iter().filter(|field| *field.data_type() == DataType::Float64) {
        narrow.extend(is_exact_column(&table, field.name())?.then_some(field.name()));
    }
    if narrow.is_empty() {
        return Ok(table);
    }
    let column = |name: &String| match narrow.contains(&name) {
        true => prelude::cast(ident(name), DataType::Float64).alias(name),
        false => ident(name),
    };
    let columns: Vec<_> = table.snapshot()?.schema().fields().map(|field| column(field.name())).collect();
    let rows = all_rows(scope, &table).await?.select(columns)?;
    let rewrite = append(table, rows, fail_on_conflict());
    Ok(rewrite.with_save_mode(SaveMode::Overwrite).with_schema_mode(SchemaMode::Overwrite).await?)
}

/// Concatenates result batches, casting them to the types of the last batch, which are the widest.
fn concat_widened(batches: &[&RecordBatch]) -> Result<RecordBatch> {
    let schema = batches[batches.len() - 1].schema();
    let widen = |rows: &&RecordBatch| {
        let columns =
            rows.columns().iter().zip(schema.fields()).map(|(column, to)| cast(column, to.data_type()));
        RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)
    };
    Ok(concat_batches(&schema, &batches.iter().map(widen).collect::<Result<Vec<_>, _>>()?)?)
}

/// Builds the pending results of a view with `emit = 'changes'`. `groups` has each group's record, and its index in `rows`, or `None` if it
/// is deleted.
pub(super) fn change_rows(
    rows: &RecordBatch,
    groups: &[(Record, Option<u32>)],
    are_open: bool,
) -> Result<RecordBatch> {
    let row_indexes: UInt32Array = groups.iter().map(|(_, row)| *row).collect();
    let mut columns = Vec::<(&str, ArrayRef)>::new();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        columns.push((field.name(), take(column, &row_indexes, None)?));
    }
    columns.push((KEY_COLUMN, to_text_array(groups.iter().map(|(record, _)| record.key.as_deref()))));
    columns.push((IS_OPEN_COLUMN, Arc::new(BooleanArray::from(vec![are_open; groups.len()]))));
    columns.push((
        DELETED_COLUMN,
        Arc::new(groups.iter().map(|(_, row)| Some(row.is_none())).collect::<BooleanArray>()),
    ));
    Ok(RecordBatch::try_from_iter_with_nullable(
        columns.into_iter().map(|(name, column)| (name, column, true)),
    )?)
}

/// Writes the results that are not in the table yet.
pub(super) async fn write(
    scope: &Scope,
    table: &Arc<DeltaTableHandle>,
    mode: WriteMode,
    results: &BTreeMap<i64, RecordBatch>,
) -> Result<()> {
    table
        .write(&Arc::new(scope.context.state()), |table| {
            try_write_results(scope, table, mode, results).boxed()
        })
        .await
}

async fn try_write_results(
    scope: &Scope,
    table: DeltaTable,
    mode: WriteMode,
    results: &BTreeMap<i64, RecordBatch>,
) -> Result<()> {
    let written = table.snapshot()?.transaction_version(&*table.log_store(), DELTA_APP_ID).await?;
    let (numbers, batches): (Vec<i64>, Vec<_>) = results.range(written.map_or(0, |last| last + 1)..).unzip();
    let Some(last) = numbers.last() else { return Ok(()) };
    let commit = fail_on_conflict().with_application_transaction(Transaction::new(DELTA_APP_ID, *last));
    let rows = concat_widened(&batches)?;
    let table = Box::pin(widen_table(scope, table, rows.schema_ref())).await?;
    if mode == WriteMode::Append {
        return Ok(append(table, scope.context.read_batch(rows)?, commit).await.map(drop)?);
    }
    let matches_row = target_column(IS_OPEN_COLUMN)
        .eq(lit(true))
        .and(target_column(KEY_COLUMN).eq(source_column(KEY_COLUMN)));
    let matches_row = if mode == WriteMode::ReplaceAll {
        matches_row.and(source_column(DELETED_COLUMN))
    } else {
        matches_row
    };
    Ok(upsert(
        table,
        scope.context.read_batch(last_of_each_key(&rows, mode)?)?,
        matches_row,
        source_column(DELETED_COLUMN),
        commit,
    )?
    .await
    .map(drop)?)
}

fn last_of_each_key(rows: &RecordBatch, mode: WriteMode) -> Result<RecordBatch> {
    let mut seen = HashSet::new();
    let (keys, are_deleted) = (rows[KEY_COLUMN].as_string::<i32>(), rows[DELETED_COLUMN].as_boolean());
    let is_last = |row| match mode == WriteMode::ReplaceAll && !are_deleted.value(row) {
        true => !seen.contains(keys.value(row)),
        false => seen.insert(keys.value(row)),
    };
    let mut is_last: Vec<_> = (0..rows.num_rows()).rev().map(is_last).collect();
    is_last.reverse();
    Ok(filter_record_batch(rows, &is_last.into())?)
}
