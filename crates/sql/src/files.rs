//! Parquet, CSV and JSON files, in folders and in object stores.
//!
//! Invariant: every location that a statement names passes [`Files::admit`].

use std::sync::Arc;

use datafusion::{
    catalog::{TableProvider, TableProviderFactory as _},
    common::{internal_err, plan_err},
    datasource::{
        file_format::{
            FileFormat, csv::CsvFormat, file_compression_type::FileCompressionType, json::JsonFormat,
            parquet::ParquetFormat,
        },
        listing::{ListingOptions, ListingTable, ListingTableConfig, ListingTableUrl},
        listing_table_factory::ListingTableFactory,
    },
    error::Result,
    execution::{SessionState, runtime_env::RuntimeEnv},
    logical_expr::{DdlStatement, LogicalPlan},
};
use futures_util::StreamExt as _;

use crate::{ErrorKind, OpenStore, store::Bridge};

/// The files that statements may read and write.
#[derive(Debug, Clone)]
pub enum FileAccess {
    /// All that the process may.
    All,
    /// Those in these folders, and below these URLs.
    Below(Vec<String>),
}

pub(crate) struct Files {
    /// Each ends with a slash. None allows everything.
    allowed: Option<Vec<ListingTableUrl>>,
    open: Arc<OpenStore>,
    runtime: Arc<RuntimeEnv>,
}

impl Files {
    pub(crate) fn new(access: FileAccess, open: Arc<OpenStore>, runtime: Arc<RuntimeEnv>) -> Result<Self> {
        let folder = |place: &String| ListingTableUrl::parse(format!("{}/", place.trim_end_matches('/')));
        let allowed = match access {
            FileAccess::All => None,
            FileAccess::Below(places) => Some(places.iter().map(folder).collect::<Result<_>>()?),
        };
        Ok(Self { allowed, open, runtime })
    }

    /// Checks a path or a URL, and makes its store known to DataFusion.
    pub(crate) fn admit(&self, location: &str) -> Result<ListingTableUrl> {
        // This resolves `..`, or refuses it.
        let url = ListingTableUrl::parse(location)?;
        if self
            .allowed
            .as_ref()
            .is_some_and(|allowed| !allowed.iter().any(|folder| url.as_str().starts_with(folder.as_str())))
        {
            let why = format!(
                "the broker may not use {location}: add its folder to sql.files, or use `klamm sql` without --server"
            );
            return Err(ErrorKind::Denied.because(why));
        }
        let bucket = url.object_store();
        if self.runtime.object_store(&bucket).is_err() {
            let (store, _) = (self.open)(bucket.as_str()).map_err(|why| ErrorKind::Invalid.because(why))?;
            self.runtime.register_object_store(bucket.as_ref(), Arc::new(Bridge(store)));
        }
        Ok(url)
    }

    /// The table in `FROM 'trips/*.parquet'`. None if the name does not end like a file's.
    pub(crate) async fn table(
        &self,
        state: &SessionState,
        name: &str,
    ) -> Result<Option<Arc<dyn TableProvider>>> {
        let (plain, compression) = match name.rsplit_once('.') {
            Some((plain, "gz")) => (plain, FileCompressionType::GZIP),
            Some((plain, "zst")) => (plain, FileCompressionType::ZSTD),
            _ => (name, FileCompressionType::UNCOMPRESSED),
        };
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
        let url = self.admit(name)?;
        let store = self.runtime.object_store(&url)?;
        if url.list_all_files(state, &*store, "").await?.next().await.is_none() {
            return Err(ErrorKind::NotFound.because(format!("there is no file {name}")));
        }
        let config = ListingTableConfig::new(url)
            .with_listing_options(ListingOptions::new(format).with_file_extension(""));
        Ok(Some(Arc::new(ListingTable::try_new(config.infer_schema(state).await?)?)))
    }

    /// The table of a `CREATE EXTERNAL TABLE`.
    pub(crate) async fn external(
        &self,
        state: &SessionState,
        plan: &LogicalPlan,
    ) -> Result<Arc<dyn TableProvider>> {
        let LogicalPlan::Ddl(DdlStatement::CreateExternalTable(table)) = plan else {
            return internal_err!("no external table");
        };
        if table.unbounded {
            return plan_err!("an external table can't be UNBOUNDED: use a topic");
        }
        table.locations.iter().try_for_each(|location| self.admit(location).map(drop))?;
        ListingTableFactory::new().create(state, table).await
    }
}

/// The function `onnx_predict`, which reads its models as statements read files.
#[cfg(feature = "onnx")]
pub(crate) fn onnx_predictor(shared: Arc<crate::database::Shared>) -> datafusion::logical_expr::ScalarUDF {
    use datafusion::object_store::ObjectStoreExt as _;
    klamm_sql_core::functions::onnx::predictor(move |file| {
        let url = shared.files.admit(file)?;
        let store = shared.files.runtime.object_store(&url)?;
        let read = async { store.get(url.prefix()).await?.bytes().await };
        Ok(klamm_env::busy(|| shared.threads.block_on(read))?.into())
    })
}
