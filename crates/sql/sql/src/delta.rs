//! One Delta table, implemented with delta-rs.
//!
//! Code map: statements write files with `writer` and `rewrite`, and collect them in a `change`, which `keys` checks, `overlay` reads and
//! `log` turns into a commit. `properties` stores index definitions, and `index` maps them to Parquet features. Materialized views commit
//! through [`DeltaTableHandle::write`] instead, because their tables take part in no transaction.

mod change;
mod index;
mod keys;
mod log;
mod overlay;
mod properties;
mod rewrite;
mod writer;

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
        DataType as DeltaType, LogicalFileView, StructType,
        engine::arrow_conversion::TryIntoKernel as _,
        transaction::{CommitProperties, TransactionError},
    },
    operations::{merge::MergeBuilder, vacuum::VacuumMode, write::WriteBuilder},
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use self::index::table_writer_properties;
pub(crate) use self::{
    change::{FileChanges, TableChange},
    keys::{duplicate_key_error, key_text},
    log::{CommitInfo, TransactionMark, commit_path},
    properties::{Index, TableProperties},
    rewrite::{delete_unused_files, merge_small_files, redefine_table},
    writer::FileWriter,
};
use crate::{ErrorKind, scans::nan::NanSafeTable};

/// The maximum number of retries for a write that conflicts with other processes.
const WRITE_RETRIES_MAX: u32 = 30;
/// The number of table versions between compactions, which merge small files and delete those that no version needs.
pub(crate) const COMMITS_PER_COMPACTION: u64 = 50;
pub(crate) const COMMITS_PER_CHECKPOINT: u64 = 20;
/// The target size of merged files. Larger files are not merged.
const MERGED_FILE_BYTES: NonZeroU64 = NonZeroU64::new(16 << 20).unwrap();

#[derive(Debug)]
pub(crate) struct DeltaTableHandle {
    /// The latest loaded version of the table. Only the log after it has to be read.
    cached: Mutex<DeltaTable>,
    /// Serializes the writers within this process.
    pub(crate) write_lock: Arc<tokio::sync::Mutex<()>>,
}

impl DeltaTableHandle {
    pub(crate) fn new(table: DeltaTable) -> Self {
        Self { cached: Mutex::new(table), write_lock: Arc::default() }
    }

    /// Creates the table by writing its first version. Old versions stay readable for the duration `history`.
    pub(crate) async fn create(
        &self,
        schema: &Schema,
        partitioned_by: Option<&str>,
        history: Duration,
    ) -> Result<()> {
        let columns: StructType = schema.try_into_kernel()?;
        let history = Some(format!("interval {} seconds", history.as_secs()));
        let create = self.cached.lock().create();
        create
            .with_columns(columns.fields().cloned())
            .with_partition_columns(partitioned_by)
            .with_configuration_property(
                TableProperty::CheckpointInterval,
                Some(COMMITS_PER_CHECKPOINT.to_string()),
            )
            .with_configuration_property(TableProperty::DeletedFileRetentionDuration, history.clone())
            .with_configuration_property(TableProperty::LogRetentionDuration, history.clone())
            .await?;
        Ok(())
    }

    /// Loads the latest version of the table.
    pub(crate) async fn load(&self) -> Result<DeltaTable> {
        let mut table = self.cached.lock().clone();
        Box::pin(table.update_state()).await?;
        // The version comes from a listing. After a short one, queries would miss rows, and a vacuum would delete their files.
        if let Some(listed) = table.version()
            && table.log_store().read_commit_entry(listed + 1).await?.is_some()
        {
            Box::pin(table.update_state()).await?;
            if table.version() == Some(listed) {
                return Err(ErrorKind::Unavailable
                    .with_message("the store does not list a table's newest version; try again"));
            }
        }
        self.cached.lock().clone_from(&table);
        Ok(table)
    }

    /// Calls `write` with the latest version of the table, and retries on a commit conflict. `write` must commit with [`fail_on_conflict`].
    pub(crate) async fn write<'a, T>(
        self: &Arc<Self>,
        state: &Arc<SessionState>,
        write: impl Fn(DeltaTable) -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        let _guard = self.write_lock.lock().await;
        let mut retries = 0;
        loop {
            let table = self.load().await?;
            let is_compaction_due =
                table.version().is_some_and(|version| (version + 1).is_multiple_of(COMMITS_PER_COMPACTION));
            match write(table).await {
                Err(error) if is_commit_conflict(&error) && retries < WRITE_RETRIES_MAX => retries += 1,
                written => {
                    if is_compaction_due && written.is_ok() {
                        tokio::spawn(Arc::clone(self).vacuum_and_compact(Arc::clone(state)));
                    }
                    return written;
                }
            }
            tokio::time::sleep(Duration::from_millis(10) * retries).await;
        }
    }

    /// Deletes the files that no retained version needs, and merges small files.
    pub(crate) async fn vacuum_and_compact(self: Arc<Self>, state: Arc<SessionState>) {
        let _guard = self.write_lock.lock().await;
        let compacted = async {
            let (table, _) = self.load().await?.vacuum().with_mode(VacuumMode::Full).await?;
            table.optimize().with_target_size(MERGED_FILE_BYTES).with_session_state(state).await?;
            Result::<()>::Ok(())
        };
        if let Err(error) = compacted.await {
            let table = self.cached.lock().table_url().path().to_owned();
            tracing::warn!(table, %error, "can't merge the files of a table; trying again after further writes");
        }
    }
}

/// Returns commit properties with which a commit fails if another writer has committed first.
pub(crate) fn fail_on_conflict() -> CommitProperties {
    CommitProperties::default().with_max_retries(0)
}

fn is_commit_conflict(error: &DataFusionError) -> bool {
    let DataFusionError::External(error) = error else { return false };
    matches!(
        error.downcast_ref(),
        Some(
            DeltaTableError::VersionAlreadyExists(_)
                | DeltaTableError::Transaction { source: TransactionError::MaxCommitAttempts(_) }
        )
    )
}

pub(crate) async fn table_provider(
    table: &DeltaTable,
    state: &Arc<SessionState>,
) -> Result<Arc<dyn TableProvider>> {
    Ok(Arc::new(NanSafeTable(table.table_provider().with_session(Arc::clone(state)).await?)))
}

/// Like [`table_provider`], for only these files of the table.
pub(crate) async fn files_provider(
    table: &DeltaTable,
    state: &Arc<SessionState>,
    files: &[LogicalFileView],
) -> Result<Arc<dyn TableProvider>> {
    let paths: Vec<_> = files.iter().map(|file| file.path().into_owned()).collect();
    let provider = table.table_provider().with_session(Arc::clone(state)).with_file_paths(paths);
    Ok(Arc::new(NanSafeTable(provider.await?)))
}

pub(crate) fn append(table: DeltaTable, rows: DataFrame, commit: CommitProperties) -> WriteBuilder {
    let (state, plan) = rows.into_parts();
    table.write([]).with_input_plan(plan).with_session_state(Arc::new(state)).with_commit_properties(commit)
}

/// Refers to a column of the target table in a condition of [`upsert`].
pub(crate) fn target_column(column: &str) -> Expr {
    Column::new(Some("old"), column).into()
}

/// Refers to a column of the incoming rows in a condition of [`upsert`].
pub(crate) fn source_column(column: &str) -> Expr {
    Column::new(Some("new"), column).into()
}

/// Builds a merge in which each row replaces the table row that satisfies `is_match`, or is inserted. A row for which `is_deleted` holds
/// only deletes its match.
pub(crate) fn upsert(
    table: DeltaTable,
    rows: DataFrame,
    is_match: Expr,
    is_deleted: Expr,
    commit: CommitProperties,
) -> Result<MergeBuilder> {
    let (schema, state) = (table.snapshot()?.schema(), Arc::new(rows.clone().into_parts().0));
    let values =
        || schema.fields().map(|field| (Column::from_name(field.name()), source_column(field.name())));
    let writer = table_writer_properties(&table)?;
    let merge = table
        .merge(rows, is_match)
        .with_source_alias("new")
        .with_target_alias("old")
        .when_matched_delete(|delete| delete.predicate(is_deleted.clone()))?
        .when_matched_update(|update| {
            values().fold(update, |update, (column, value)| update.update(column, value))
        })?
        .when_not_matched_insert(|insert| {
            values().fold(insert.predicate(!is_deleted), |insert, (column, value)| insert.set(column, value))
        })?;
    Ok(merge.with_writer_properties(writer).with_session_state(state).with_commit_properties(commit))
}

/// Casts the rows to the nearest types that Delta supports. A column such as `sum(orders.price)` is renamed to `sum_orders_price`.
pub(crate) fn cast_to_delta_types(rows: DataFrame) -> Result<DataFrame> {
    let column = |(table, field): (_, &Arc<Field>)| {
        let words: Vec<_> = field
            .name()
            .split(|character: char| !character.is_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        let name =
            if field.name().contains('(') { words.join("_").to_lowercase() } else { field.name().clone() };
        cast(Expr::from((table, field)), nearest_delta_type(field.data_type())).alias(name)
    };
    let columns: Vec<_> = rows.schema().iter().map(column).collect();
    rows.select(columns)
}

/// Returns the type with which a column is stored in a table, or fails if Delta has no suitable type.
pub(crate) fn stored_type(field: &Field) -> Result<DataType> {
    let stored = nearest_delta_type(field.data_type());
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

fn nearest_delta_type(data_type: &DataType) -> DataType {
    let field = |field: &Arc<Field>| {
        Arc::new(Field::new(field.name(), nearest_delta_type(field.data_type()), field.is_nullable()))
    };
    match data_type {
        DataType::Timestamp(_, zone) => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.as_ref().map(|_| "UTC".into()))
        }
        DataType::Null | DataType::Utf8View | DataType::LargeUtf8 => DataType::Utf8,
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        DataType::Decimal256(digits, scale @ 0..=38) => DataType::Decimal128(38.min(*digits), *scale),
        // A product of quotients, whose further places are noise.
        DataType::Decimal256(_, 39..) => DataType::Decimal128(38, 20),
        DataType::Dictionary(_, values) => nearest_delta_type(values),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            DataType::List(field(item))
        }
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        // Convert only maps that Delta rejects. Other maps keep their type, because the stored state of a view may depend on it.
        DataType::Map(entries, is_sorted) if Result::<DeltaType, _>::is_err(&data_type.try_into_kernel()) => {
            DataType::Map(field(entries), *is_sorted)
        }
        other => other.clone(),
    }
}
