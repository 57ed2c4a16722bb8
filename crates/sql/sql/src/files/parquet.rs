//! The options and the columns of Parquet files, through DataFusion's reader.

use std::slice;

use datafusion::{
    arrow::datatypes::Fields,
    catalog::Session,
    common::exec_datafusion_err,
    datasource::file_format::{FileFormat as _, parquet::ParquetFormat},
    error::{DataFusionError, Result},
    parquet::errors::ParquetError,
};

use super::file::File;

/// Nanoseconds would end in the year 2262, and Spark writes 9999-12-31.
pub(super) const INT96_UNIT: &str = "us";

pub(super) fn format(state: &dyn Session) -> ParquetFormat {
    let mut options = state.default_table_options().parquet;
    options.global.coerce_int96.get_or_insert_with(|| INT96_UNIT.to_owned());
    ParquetFormat::default().with_options(options)
}

pub(super) async fn fields(state: &dyn Session, file: &File) -> Result<Fields> {
    match format(state).infer_schema(state, &file.store, slice::from_ref(&file.meta)).await {
        Ok(schema) => Ok(schema.fields().clone()),
        Err(DataFusionError::ParquetError(why)) if is_file_error(&why) => {
            Err(exec_datafusion_err!("{} can't be read as Parquet: {why}", file.name))
        }
        Err(other) => Err(other),
    }
}

/// Whether the file's content caused an error. An external error comes from the store.
fn is_file_error(error: &ParquetError) -> bool {
    !matches!(error, ParquetError::External(_))
}

#[cfg(test)]
#[test]
fn store_failure_is_not_blamed_on_the_file() {
    assert!(is_file_error(&ParquetError::EOF("the footer is cut off".to_owned())));
    assert!(!is_file_error(&ParquetError::External("the connection was reset".into())));
}
