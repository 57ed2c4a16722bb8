//! The table of a view. It follows the committed results, which wait in the state's topic with a number each.
//!
//! Invariant: a commit of the table has the number of its last results (Delta's `txn` action). So results that are written again change nothing.
//! A column of whole numbers is rewritten as doubles before it gets the first such results.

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

use super::{Emit, View, drift::EXACT_MAX};
use crate::{
    delta::{Delta, append, new, old, on_this_version, provider, upsert},
    scope::Scope,
    topic::texts,
};

/// A table of changes has the record's key, by which a row is replaced.
const KEY: &str = "__key";
/// It is partitioned by whether a row may still change, so that complete windows are never written again.
const OPEN: &str = "__open";
/// Only in results that wait: the row is to be deleted.
const GONE: &str = "__gone";
const APPLICATION: &str = "klamm";
/// Queries may still read files that were replaced within this time.
pub(super) const HISTORY: Duration = Duration::from_mins(10);

pub(super) async fn create(table: &Delta, results: &Schema, emit: Emit) -> Result<()> {
    let mut fields: Vec<_> = results
        .fields()
        .iter()
        .map(|field| Field::new(field.name(), field.data_type().clone(), true))
        .collect();
    if emit == Emit::Changes {
        fields.extend([Field::new(KEY, DataType::Utf8, true), Field::new(OPEN, DataType::Boolean, true)]);
    }
    table.create(&Schema::new(fields), (emit == Emit::Changes).then_some(OPEN), HISTORY).await
}

pub(super) async fn read(scope: &Scope, view: &View) -> Result<Arc<dyn TableProvider>> {
    let table = scope.shared.store()?.table(&view.id).load().await?;
    let table = provider(&table, &Arc::new(scope.context.state())).await?;
    let rows = scope.context.read_table(view.with_warnings(scope, table))?;
    Ok(rows.drop_columns(&[KEY, OPEN])?.into_view())
}

/// Whether doubles hold all whole numbers of this column.
pub(super) async fn is_exact(scope: &Scope, table: &Delta, column: &str) -> Result<bool> {
    let table = table.load().await?;
    let is_large = ident(column).gt(lit(EXACT_MAX)).or(ident(column).lt(lit(-EXACT_MAX)));
    Ok(!has_whole_numbers(&table, column)?
        || all_rows(scope, &table).await?.filter(is_large)?.count().await? == 0)
}

fn has_whole_numbers(table: &DeltaTable, column: &str) -> Result<bool> {
    Ok(table
        .snapshot()?
        .schema()
        .field(column)
        .is_some_and(|field| *field.data_type() == kernel::DataType::LONG))
}

async fn all_rows(scope: &Scope, table: &DeltaTable) -> Result<DataFrame> {
    scope.context.read_table(provider(table, &Arc::new(scope.context.state())).await?)
}

/// The table, with doubles in the columns where `results` have them.
async fn widened(scope: &Scope, table: DeltaTable, results: &Schema) -> Result<DeltaTable> {
    let mut narrow = Vec::new();
    for field in results.fields().iter().filter(|field| *field.data_type() == DataType::Float64) {
        narrow.extend(has_whole_numbers(&table, field.name())?.then_some(field.name()));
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
    let rewrite = append(table, rows, on_this_version());
    Ok(rewrite.with_save_mode(SaveMode::Overwrite).with_schema_mode(SchemaMode::Overwrite).await?)
}

/// All results with the types of the last, which are the widest.
fn concatenated(batches: &[&RecordBatch]) -> Result<RecordBatch> {
    let schema = batches[batches.len() - 1].schema();
    let widen = |rows: &&RecordBatch| {
        let columns =
            rows.columns().iter().zip(schema.fields()).map(|(column, to)| cast(column, to.data_type()));
        RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)
    };
    Ok(concat_batches(&schema, &batches.iter().map(widen).collect::<Result<Vec<_>, _>>()?)?)
}

/// Results for a table of changes. `groups` has each one's record, and its place in `rows` unless it is gone.
pub(super) fn changes(
    rows: &RecordBatch,
    groups: &[(Record, Option<u32>)],
    are_open: bool,
) -> Result<RecordBatch> {
    let places: UInt32Array = groups.iter().map(|(_, row)| *row).collect();
    let mut columns = Vec::<(&str, ArrayRef)>::new();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        columns.push((field.name(), take(column, &places, None)?));
    }
    columns.push((KEY, texts(groups.iter().map(|(record, _)| record.key.as_deref()))));
    columns.push((OPEN, Arc::new(BooleanArray::from(vec![are_open; groups.len()]))));
    columns
        .push((GONE, Arc::new(groups.iter().map(|(_, row)| Some(row.is_none())).collect::<BooleanArray>())));
    Ok(RecordBatch::try_from_iter_with_nullable(
        columns.into_iter().map(|(name, column)| (name, column, true)),
    )?)
}

/// Writes the results that the table lacks.
pub(super) async fn write(
    scope: &Scope,
    table: &Arc<Delta>,
    emit: Emit,
    results: &BTreeMap<i64, RecordBatch>,
) -> Result<()> {
    table.write(&Arc::new(scope.context.state()), |table| write_to(scope, table, emit, results).boxed()).await
}

async fn write_to(
    scope: &Scope,
    table: DeltaTable,
    emit: Emit,
    results: &BTreeMap<i64, RecordBatch>,
) -> Result<()> {
    let written = table.snapshot()?.transaction_version(&*table.log_store(), APPLICATION).await?;
    let (numbers, batches): (Vec<i64>, Vec<_>) = results.range(written.map_or(0, |last| last + 1)..).unzip();
    let Some(last) = numbers.last() else { return Ok(()) };
    let commit = on_this_version().with_application_transaction(Transaction::new(APPLICATION, *last));
    let rows = concatenated(&batches)?;
    let table = Box::pin(widened(scope, table, rows.schema_ref())).await?;
    if emit == Emit::Final {
        return Ok(append(table, scope.context.read_batch(rows)?, commit).await.map(drop)?);
    }
    let is_same = old(OPEN).eq(lit(true)).and(old(KEY).eq(new(KEY)));
    Ok(upsert(table, scope.context.read_batch(last_of_each_key(&rows)?)?, is_same, new(GONE), commit)?
        .await
        .map(drop)?)
}

fn last_of_each_key(rows: &RecordBatch) -> Result<RecordBatch> {
    let mut seen = HashSet::new();
    let mut is_last: Vec<_> = rows[KEY].as_string::<i32>().iter().rev().map(|key| seen.insert(key)).collect();
    is_last.reverse();
    Ok(filter_record_batch(rows, &is_last.into())?)
}
