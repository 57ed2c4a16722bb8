//! Parquet, CSV and JSON files, in folders and in object stores.
//!
//! Invariant: every location that a statement names passes [`Shared::admit_file`].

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
    execution::runtime_env::RuntimeEnv,
    logical_expr::{DdlStatement, LogicalPlan},
};
use futures_util::StreamExt as _;

use crate::{Access, Caller, ErrorKind, OpenStore, database::Shared, scope::Scope, store::Bridge};

/// The access control lists of this topic hold for files, since Kafka has no resource type for them. The topic need not exist.
const FILES_TOPIC: &str = "__sql-files";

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
    fn admit(&self, location: &str) -> Result<ListingTableUrl> {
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
}

impl Shared {
    /// Checks that the caller may read or write files, and that the location is one for statements.
    pub(crate) fn admit_file(
        &self,
        caller: &Caller,
        access: Access,
        location: &str,
    ) -> Result<ListingTableUrl> {
        if !self.host.allows(caller, access, FILES_TOPIC) {
            let who = caller.principal.as_deref().unwrap_or_default();
            let why = format!("{who} lacks the right {access:?} for files: allow it on topic:{FILES_TOPIC}");
            return Err(ErrorKind::Denied.because(why));
        }
        self.files.admit(location)
    }
}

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

/// The function `onnx_predict`, which reads its models as statements read files.
#[cfg(feature = "onnx")]
pub(crate) fn onnx_predictor(shared: Arc<Shared>, caller: Caller) -> datafusion::logical_expr::ScalarUDF {
    use datafusion::object_store::ObjectStoreExt as _;
    klamm_sql_core::functions::onnx::predictor(move |file| {
        let url = shared.admit_file(&caller, Access::Read, file)?;
        let store = shared.files.runtime.object_store(&url)?;
        let read = async { store.get(url.prefix()).await?.bytes().await };
        Ok(klamm_env::busy(|| shared.threads.block_on(read))?.into())
    })
}
