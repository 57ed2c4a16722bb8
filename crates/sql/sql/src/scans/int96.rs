//! Warns about Parquet's `INT96` timestamps, which combine nanosecond precision with a range of years that no Arrow type covers.
//!
//! Contract: a scan of such a column warns about the precision or range that its time unit loses, unless Spark wrote the file and the unit
//! is microseconds, as in Spark.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use bytes::Bytes;
use datafusion::{
    datasource::{
        listing::PartitionedFile,
        physical_plan::{FileSource as _, ParquetFileReaderFactory, ParquetSource},
    },
    error::Result,
    parquet::{
        arrow::{arrow_reader::ArrowReaderOptions, async_reader::AsyncFileReader},
        basic::Type,
        errors::Result as ParquetResult,
        file::metadata::{FileMetaData, ParquetMetaData},
    },
    physical_expr::utils::collect_columns,
    physical_plan::metrics::ExecutionPlanMetricsSet,
};
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use klamm_sql_core::{Warnings, excerpt};

/// Wraps the source's readers, so that they warn when they open a file in which a scanned column is `INT96`.
pub(super) fn with_int96_warnings(source: ParquetSource, warnings: &Arc<Warnings>) -> ParquetSource {
    let unit = source.table_parquet_options().global.coerce_int96.as_deref().map(str::to_lowercase);
    let (Some(unit), Some(inner)) = (unit, source.parquet_file_reader_factory().cloned()) else {
        return source;
    };
    let projected = source.projection().into_iter().flat_map(|projection| projection.expr_iter());
    let columns = projected.chain(source.filter()).flat_map(|expr| collect_columns(&expr));
    let columns = columns.map(|column| column.name().to_owned()).collect();
    let check = Arc::new(Int96Check { unit, columns, warnings: Arc::clone(warnings) });
    source.with_parquet_file_reader_factory(Arc::new(Int96WarningReaderFactory { inner, check }))
}

#[derive(Debug)]
struct Int96Check {
    /// The time unit from the option `coerce_int96`, in lower case.
    unit: String,
    /// The names of the columns that the scan reads.
    columns: BTreeSet<String>,
    warnings: Arc<Warnings>,
}

impl Int96Check {
    fn warn(&self, file: &FileMetaData) {
        let mut keys = file.key_value_metadata().into_iter().flatten();
        let loss = match &*self.unit {
            "ns" => {
                "is read in nanoseconds: times before 1677 or after 2262 are wrong. Without the option coerce_int96 they are right"
            }
            "us" if keys.any(|pair| pair.key.starts_with("org.apache.spark.")) => return,
            "us" => {
                "is read in microseconds: any nanoseconds are cut off. An external table with OPTIONS (coerce_int96 'ns') keeps them, for the years 1678 to 2261"
            }
            _ => "is cut to the unit of the option coerce_int96",
        };
        for leaf in file.schema_descr().columns().iter().filter(|leaf| leaf.physical_type() == Type::INT96) {
            if let Some(column) = leaf.path().parts().first().filter(|column| self.columns.contains(*column))
            {
                self.warnings
                    .note(&format!("the column {} has INT96 times, and {loss}", excerpt(column.as_bytes())));
            }
        }
    }
}

#[derive(Debug)]
struct Int96WarningReaderFactory {
    inner: Arc<dyn ParquetFileReaderFactory>,
    check: Arc<Int96Check>,
}

impl ParquetFileReaderFactory for Int96WarningReaderFactory {
    fn create_reader(
        &self,
        partition: usize,
        file: PartitionedFile,
        size_hint: Option<usize>,
        metrics: &ExecutionPlanMetricsSet,
    ) -> Result<Box<dyn AsyncFileReader + Send>> {
        let inner = self.inner.create_reader(partition, file, size_hint, metrics)?;
        Ok(Box::new(Int96WarningReader { inner, check: Arc::clone(&self.check) }))
    }
}

struct Int96WarningReader {
    inner: Box<dyn AsyncFileReader + Send>,
    check: Arc<Int96Check>,
}

impl AsyncFileReader for Int96WarningReader {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, ParquetResult<Bytes>> {
        self.inner.get_bytes(range)
    }

    fn get_byte_ranges(&mut self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, ParquetResult<Vec<Bytes>>> {
        self.inner.get_byte_ranges(ranges)
    }

    fn get_metadata<'a>(
        &'a mut self,
        options: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, ParquetResult<Arc<ParquetMetaData>>> {
        self.inner.get_metadata(options).inspect_ok(|found| self.check.warn(found.file_metadata())).boxed()
    }
}
