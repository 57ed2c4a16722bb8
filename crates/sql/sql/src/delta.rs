//! One Delta table, by delta-rs. `properties` has its indexes, `index` says what they are, and `rewrite` changes them and the columns.
//!
//! Invariant: a write commits only on the version that it has read, so writes are serializable. One that loses against another process runs again.

mod index;
mod properties;
mod rewrite;

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use datafusion::{
    arrow::datatypes::{DataType, Field, Schema, TimeUnit},
    catalog::TableProvider,
    common::{Column, plan_err},
    error::{DataFusionError, Result},
    execution::SessionState,
    logical_expr::cast,
    prelude::{DataFrame, Expr},
};
use deltalake_core::{
    DeltaTable, DeltaTableError, TableProperty,
    kernel::{
        DataType as DeltaType, StructType,
        engine::arrow_conversion::TryIntoKernel as _,
        transaction::{CommitProperties, TransactionError},
    },
    operations::{merge::MergeBuilder, vacuum::VacuumMode, write::WriteBuilder},
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

pub(crate) use self::{
    index::writer_of,
    properties::{Index, Properties},
    rewrite::redefine,
};
use crate::scans::nan::NanSafeTable;

/// How often a write is tried while other processes write, too.
const TRIES: u32 = 30;
/// After so many versions, small files are merged, and files that no version needs any more are deleted.
const TIDY_VERSIONS: u64 = 50;
/// Merging makes files of this size, and leaves larger ones alone.
const MERGED_BYTES: NonZeroU64 = NonZeroU64::new(16 << 20).unwrap();

#[derive(Debug)]
pub(crate) struct Delta {
    /// Only the log after this version has to be read.
    known: Mutex<DeltaTable>,
    /// The writers of this process take turns.
    writing: tokio::sync::Mutex<()>,
}

impl Delta {
    pub(crate) fn new(table: DeltaTable) -> Self {
        Self { known: Mutex::new(table), writing: tokio::sync::Mutex::default() }
    }

    /// Writes the first version. Old versions can be read for the time `history`.
    pub(crate) async fn create(
        &self,
        schema: &Schema,
        partitioned_by: Option<&str>,
        history: Duration,
    ) -> Result<()> {
        let columns: StructType = schema.try_into_kernel()?;
        let history = Some(format!("interval {} seconds", history.as_secs()));
        let create = self.known.lock().create();
        create
            .with_columns(columns.fields().cloned())
            .with_partition_columns(partitioned_by)
            .with_configuration_property(TableProperty::CheckpointInterval, Some("20"))
            .with_configuration_property(TableProperty::DeletedFileRetentionDuration, history.clone())
            .with_configuration_property(TableProperty::LogRetentionDuration, history.clone())
            .await?;
        Ok(())
    }

    /// The newest version.
    pub(crate) async fn load(&self) -> Result<DeltaTable> {
        let mut table = self.known.lock().clone();
        Box::pin(table.update_state()).await?;
        self.known.lock().clone_from(&table);
        Ok(table)
    }

    /// Calls `write` with the newest version, until it wins. It must commit with [`on_this_version`].
    pub(crate) async fn write<'a, T>(
        self: &Arc<Self>,
        state: &Arc<SessionState>,
        write: impl Fn(DeltaTable) -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        let _turn = self.writing.lock().await;
        let mut tries = 0;
        loop {
            let table = self.load().await?;
            let is_untidy =
                table.version().is_some_and(|version| (version + 1).is_multiple_of(TIDY_VERSIONS));
            match write(table).await {
                Err(error) if has_lost(&error) && tries < TRIES => tries += 1,
                written => {
                    if is_untidy && written.is_ok() {
                        tokio::spawn(Arc::clone(self).tidy(Arc::clone(state)));
                    }
                    return written;
                }
            }
            tokio::time::sleep(Duration::from_millis(10) * tries).await;
        }
    }

    /// Deletes the files that no version of the history needs, and merges small ones.
    pub(crate) async fn tidy(self: Arc<Self>, state: Arc<SessionState>) {
        let _turn = self.writing.lock().await;
        let tidied = async {
            let (table, _) = self.load().await?.vacuum().with_mode(VacuumMode::Full).await?;
            let properties = Properties::of(&table)?;
            if !properties.indexes.is_empty() {
                return Box::pin(rewrite::merge_sorted(&table, &properties, state)).await;
            }
            table.optimize().with_target_size(MERGED_BYTES).with_session_state(state).await?;
            Ok(())
        };
        if let Err(error) = tidied.await {
            let table = self.known.lock().table_url().path().to_owned();
            tracing::warn!(table, %error, "can't merge the files of a table; trying again after further writes");
        }
    }
}

/// Has a commit fail if another came first.
pub(crate) fn on_this_version() -> CommitProperties {
    CommitProperties::default().with_max_retries(0)
}

fn has_lost(error: &DataFusionError) -> bool {
    let DataFusionError::External(error) = error else { return false };
    matches!(
        error.downcast_ref(),
        Some(
            DeltaTableError::VersionAlreadyExists(_)
                | DeltaTableError::Transaction { source: TransactionError::MaxCommitAttempts(_) }
        )
    )
}

pub(crate) async fn provider(
    table: &DeltaTable,
    state: &Arc<SessionState>,
) -> Result<Arc<dyn TableProvider>> {
    Ok(Arc::new(NanSafeTable(table.table_provider().with_session(Arc::clone(state)).await?)))
}

pub(crate) fn append(table: DeltaTable, rows: DataFrame, commit: CommitProperties) -> WriteBuilder {
    let (state, plan) = rows.into_parts();
    table.write([]).with_input_plan(plan).with_session_state(Arc::new(state)).with_commit_properties(commit)
}

/// A column of the table in a condition of [`upsert`].
pub(crate) fn old(column: &str) -> Expr {
    Column::new(Some("old"), column).into()
}

/// A column of the new rows in a condition of [`upsert`].
pub(crate) fn new(column: &str) -> Expr {
    Column::new(Some("new"), column).into()
}

/// Each row replaces the same one of the table, or is added. One that `is_gone` only deletes.
pub(crate) fn upsert(
    table: DeltaTable,
    rows: DataFrame,
    is_same: Expr,
    is_gone: Expr,
    commit: CommitProperties,
) -> Result<MergeBuilder> {
    let (schema, state) = (table.snapshot()?.schema(), Arc::new(rows.clone().into_parts().0));
    let values = || schema.fields().map(|field| (Column::from_name(field.name()), new(field.name())));
    let writer = writer_of(&table)?;
    let merge = table
        .merge(rows, is_same)
        .with_source_alias("new")
        .with_target_alias("old")
        .when_matched_delete(|delete| delete.predicate(is_gone.clone()))?
        .when_matched_update(|update| {
            values().fold(update, |update, (column, value)| update.update(column, value))
        })?
        .when_not_matched_insert(|insert| {
            values().fold(insert.predicate(!is_gone), |insert, (column, value)| insert.set(column, value))
        })?;
    Ok(merge.with_writer_properties(writer).with_session_state(state).with_commit_properties(commit))
}

/// The same rows with the nearest types that Delta has. A column such as `sum(orders.price)` gets the name `sum_orders_price`.
pub(crate) fn storable(rows: DataFrame) -> Result<DataFrame> {
    let column = |(table, field): (_, &Arc<Field>)| {
        let words: Vec<_> = field
            .name()
            .split(|sign: char| !sign.is_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        let name =
            if field.name().contains('(') { words.join("_").to_lowercase() } else { field.name().clone() };
        cast(Expr::from((table, field)), storable_type(field.data_type())).alias(name)
    };
    let columns: Vec<_> = rows.schema().iter().map(column).collect();
    rows.select(columns)
}

/// The type that a column has in a table.
pub(crate) fn stored_type(field: &Field) -> Result<DataType> {
    let stored = storable_type(field.data_type());
    let in_delta: Result<DeltaType, _> = (&stored).try_into_kernel();
    match in_delta {
        Ok(_) => Ok(stored),
        Err(_) => plan_err!(
            "the column {} has the type {}, which tables don't have; make it TEXT or a number",
            field.name(),
            field.data_type()
        ),
    }
}

fn storable_type(data_type: &DataType) -> DataType {
    let field = |field: &Arc<Field>| {
        Arc::new(Field::new(field.name(), storable_type(field.data_type()), field.is_nullable()))
    };
    match data_type {
        DataType::Timestamp(_, zone) => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.as_ref().map(|_| "UTC".into()))
        }
        DataType::Null | DataType::Utf8View | DataType::LargeUtf8 => DataType::Utf8,
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        DataType::Decimal256(digits, scale @ 0..=38) => DataType::Decimal128(38.min(*digits), *scale),
        DataType::Dictionary(_, values) => storable_type(values),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            DataType::List(field(item))
        }
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        // Any other map keeps its type, which the state of a view may have.
        DataType::Map(entries, is_sorted) if Result::<DeltaType, _>::is_err(&data_type.try_into_kernel()) => {
            DataType::Map(field(entries), *is_sorted)
        }
        other => other.clone(),
    }
}
