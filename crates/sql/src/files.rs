//! Parquet, CSV and JSON files, in folders and in object stores.
//!
//! Invariant: every location that a statement names passes [`Shared::admit_file`](crate::shared::Shared::admit_file).

use std::sync::Arc;

use datafusion::{
    catalog::{TableProvider, TableProviderFactory as _},
    common::{internal_err, plan_err},
    datasource::{
        file_format::{
            FileFormat, csv::CsvFormat, file_compression_type::FileCompressionType, json::JsonFormat,
            parquet::ParquetFormat,
        },
        listing::{ListingOptions, ListingTable, ListingTableConfig},
        listing_table_factory::ListingTableFactory,
    },
    error::Result,
    logical_expr::{DdlStatement, LogicalPlan},
};
use futures_util::StreamExt as _;

use crate::{Access, ErrorKind, scope::Scope};

impl Scope {
    /// The table in `FROM 'trips/*.parquet'`. None if the name does not end like a file's.
    pub(crate) async fn file_table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let (plain, compression) = match name.rsplit_once('.') {
            Some((plain, "gz")) => (plain, FileCompressionType::GZIP),
            Some((plain, "zst")) => (plain, FileCompressionType::ZSTD),
            _ => (name, FileCompressionType::UNCOMPRESSED),
        };
        let state = &self.context.state();
        let format: Arc<dyn FileFormat> = match plain.rsplit_once('.') {
            Some((_, "parquet")) => {
                Arc::new(ParquetFormat::default().with_options(state.default_table_options().parquet))
            }
            Some((_, "csv")) => Arc::new(CsvFormat::default().with_file_compression_type(compression)),
            Some((_, "json" | "ndjson" | "jsonl")) => {
                Arc::new(JsonFormat::default().with_file_compression_type(compression))
            }
            _ => return Ok(None),
        };
        let url = self.shared.admit_file(&self.caller, Access::Read, name)?;
        let store = self.shared.files.runtime.object_store(&url)?;
        if url.list_all_files(state, &*store, "").await?.next().await.is_none() {
            return Err(ErrorKind::NotFound.because(format!("there is no file {name}")));
        }
        let config = ListingTableConfig::new(url)
            .with_listing_options(ListingOptions::new(format).with_file_extension(""));
        Ok(Some(Arc::new(ListingTable::try_new(config.infer_schema(state).await?)?)))
    }

    /// The table of a `CREATE EXTERNAL TABLE`.
    pub(crate) async fn external_table(&self, plan: &LogicalPlan) -> Result<Arc<dyn TableProvider>> {
        let LogicalPlan::Ddl(DdlStatement::CreateExternalTable(table)) = plan else {
            return internal_err!("no external table");
        };
        if table.unbounded {
            return plan_err!("an external table can't be UNBOUNDED: use a topic");
        }
        for location in &table.locations {
            self.shared.admit_file(&self.caller, Access::Read, location)?;
        }
        ListingTableFactory::new().create(&self.context.state(), table).await
    }
}
