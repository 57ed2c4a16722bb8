//! Checks primary keys, which Delta Lake does not know.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    arrow::{array::ArrayRef, util::display::array_value_to_string},
    common::JoinType,
    error::{DataFusionError, Result},
    functions_aggregate::count::count,
    prelude::{DataFrame, SessionContext, ident, lit},
};
use deltalake_core::DeltaTable;

use super::{files_provider, source_column, target_column};
use crate::ErrorKind;

/// Returns, as text, a key that a row of the files at `new_paths` shares with any other row of the table.
pub(super) async fn find_duplicate(
    context: &SessionContext,
    table: &DeltaTable,
    key: &[String],
    new_paths: Vec<String>,
) -> Result<Option<String>> {
    let (state, new_paths) = (Arc::new(context.state()), BTreeSet::from_iter(new_paths));
    let (new, old): (Vec<_>, Vec<_>) =
        table.snapshot()?.log_data().into_iter().partition(|file| new_paths.contains(&*file.path()));
    let columns = || key.iter().map(ident).collect::<Vec<_>>();
    let rows = context.read_table(files_provider(table, &state, &new).await?)?;
    if new.len() > 1 || new.iter().any(|file| file.num_records() != Some(1)) {
        let counted = rows.clone().aggregate(columns(), vec![count(lit(1)).alias("__rows")])?;
        if let Some(found) = first_row(counted.filter(ident("__rows").gt(lit(1)))?.select(columns())?).await?
        {
            return Ok(Some(found));
        }
    }
    if old.is_empty() {
        return Ok(None);
    }
    let stored = context.read_table(files_provider(table, &state, &old).await?)?.alias("old")?;
    let same_key = key.iter().map(|column| target_column(column).eq(source_column(column)));
    first_row(rows.alias("new")?.join_on(stored, JoinType::LeftSemi, same_key)?.select(columns())?).await
}

async fn first_row(rows: DataFrame) -> Result<Option<String>> {
    let first = rows.limit(0, Some(1))?.collect().await?;
    first.iter().find(|rows| rows.num_rows() > 0).map(|rows| key_text(rows.columns(), 0)).transpose()
}

pub(crate) fn key_text(columns: &[ArrayRef], row: usize) -> Result<String> {
    let values = columns.iter().map(|column| array_value_to_string(column, row));
    Ok(values.collect::<Result<Vec<_>, _>>()?.join(", "))
}

pub(crate) fn duplicate_key_error(key: &[String], values: &str) -> DataFusionError {
    ErrorKind::DuplicateKey.with_message(format!(
        "two rows would have the primary key ({}) = ({values}); nothing was changed",
        key.join(", ")
    ))
}
