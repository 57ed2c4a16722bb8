//! The context of one caller: its identity, its DataFusion session, its transaction, and the tables that `resolve` has found for the current statement.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use async_trait::async_trait;
use datafusion::{
    catalog::{MemoryCatalogProvider, SchemaProvider, TableProvider},
    common::{TableReference, plan_datafusion_err, plan_err},
    error::{DataFusionError, Result},
    execution::{SessionStateBuilder, runtime_env::RuntimeEnv},
    prelude::{SessionConfig, SessionContext},
};
use deltalake_core::delta_datafusion::planner::DeltaPlanner;
use klamm_client::{Client, ErrorCode};
use klamm_registry_client::RegistryClient;
use parking_lot::Mutex;

use crate::{
    Access, Caller, Dialect, ErrorKind, Progress,
    entry::CatalogEntry,
    error::broker_error,
    framed::DecodeContext,
    shared::Shared,
    store::{PendingEntries, is_valid_name},
    transaction::{Transaction, TransactionClock},
};

/// The name of the only database.
pub const CATALOG: &str = "klamm";
const SCHEMA: &str = "public";

pub(crate) struct Scope {
    pub(crate) shared: Arc<Shared>,
    pub(crate) caller: Caller,
    pub(crate) context: SessionContext,
    pub(crate) dialect: Option<Arc<dyn Dialect>>,
    pub(crate) progress: Arc<Progress>,
    client: Option<Client>,
    /// The caller's own registry client, so that its cache holds only schemas that this caller may see.
    registry: Option<RegistryClient>,
    pub(crate) resolved: Arc<Mutex<ResolvedTables>>,
    pub(crate) transaction: Arc<Mutex<Transaction>>,
}

/// The tables that the current statement has resolved, and the current nesting depth of view resolution.
#[derive(Default)]
pub(crate) struct ResolvedTables {
    pub(crate) tables: BTreeMap<String, Arc<dyn TableProvider>>,
    pub(crate) depth: usize,
    /// The catalog entries from which `tables` were opened.
    pub(crate) entries: BTreeMap<String, CatalogEntry>,
    /// True if the statement queries the catalog itself.
    pub(crate) has_all_tables: bool,
    /// The result of `Store::apply_records`, which a statement calls before it first reads the catalog.
    pub(crate) pending: Option<Arc<PendingEntries>>,
}

impl Scope {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        caller: &Caller,
        runtime: &Arc<RuntimeEnv>,
        dialect: Option<Arc<dyn Dialect>>,
        progress: Arc<Progress>,
    ) -> Result<Arc<Self>> {
        Self::with_transaction(shared, caller, runtime, dialect, progress, Arc::default())
    }

    pub(crate) fn with_transaction(
        shared: &Arc<Shared>,
        caller: &Caller,
        runtime: &Arc<RuntimeEnv>,
        dialect: Option<Arc<dyn Dialect>>,
        progress: Arc<Progress>,
        transaction: Arc<Mutex<Transaction>>,
    ) -> Result<Arc<Self>> {
        let config = SessionConfig::new()
            .with_default_catalog_and_schema(CATALOG, SCHEMA)
            .with_information_schema(true)
            .set_str("datafusion.execution.time_zone", "+00:00")
            // Disable IN-list filters from hash joins, as delta-rs does in its own sessions: they don't work with its partition columns.
            .set_usize("datafusion.optimizer.hash_join_inlist_pushdown_max_size", 0);
        let state = SessionStateBuilder::new_with_default_features()
            .with_config(config)
            .with_runtime_env(Arc::clone(runtime));
        let state =
            klamm_sql_core::planning::add_rules(state, &progress.warnings, progress.guesses.overflow_retry());
        let mut state = crate::scans::add_scan_rules(state, &progress.warnings);
        let clock = TransactionClock(Arc::clone(&transaction));
        state.optimizer().get_or_insert_default().rules.insert(0, Arc::new(clock));
        let context = SessionContext::new_with_state(state.with_query_planner(DeltaPlanner::new()).build());
        klamm_sql_core::functions::register(&context, &progress.warnings);
        if *caller != Caller::PROGRAM {
            // Only the host program may use these functions: they cast to any Arrow type, including one whose single value would exhaust
            // memory.
            ["arrow_cast", "arrow_try_cast"].into_iter().for_each(|name| context.deregister_udf(name));
        }
        #[cfg(feature = "onnx")]
        context.register_udf(onnx_predict_udf(Arc::clone(shared), caller.clone()));
        let resolved = Arc::default();
        let catalog = context.catalog(CATALOG).expect("it was just made");
        catalog.register_schema(SCHEMA, Arc::new(ResolvedSchema(Arc::downgrade(&resolved))))?;
        dialect.iter().try_for_each(|dialect| dialect.prepare(&context, caller))?;
        let client = shared.host.client(caller);
        let registry = client.as_ref().map(|client| shared.registry(caller, client));
        if let Some(registry) = registry.clone() {
            let warnings =
                (!Arc::ptr_eq(runtime, &shared.view_runtime)).then(|| Arc::clone(&progress.warnings));
            let decoding =
                DecodeContext { shared: Arc::clone(shared), caller: caller.clone(), registry, warnings };
            decoding.functions().into_iter().for_each(|function| context.register_udf(function));
        }
        Ok(Arc::new(Self {
            shared: Arc::clone(shared),
            caller: caller.clone(),
            context,
            dialect,
            progress,
            client,
            registry,
            resolved,
            transaction,
        }))
    }

    /// Forgets the resolved tables and the progress, so that a new statement or attempt resolves every name again.
    pub(crate) fn start_statement(&self) {
        *self.resolved.lock() = ResolvedTables::default();
        self.progress.reset();
    }

    pub(crate) fn client(&self) -> Result<&Client> {
        self.client.as_ref().ok_or_else(|| plan_datafusion_err!("this database has no broker"))
    }

    pub(crate) fn registry(&self) -> Result<&RegistryClient> {
        self.registry.as_ref().ok_or_else(|| plan_datafusion_err!("this database has no broker"))
    }

    pub(crate) fn is_allowed(&self, access: Access, name: &str) -> bool {
        self.shared.host.allows(&self.caller, access, name)
    }

    pub(crate) fn check_access(&self, access: Access, name: &str) -> Result<()> {
        let principal = self.caller.name();
        match self.shared.host.authorize(&self.caller, access, name) {
            true => Ok(()),
            false => Err(ErrorKind::Denied.with_message(format!(
                "{principal} lacks the right {access:?} for the topic or table {name}"
            ))),
        }
    }

    /// Returns the entry of a name as the transaction sees it. An entry that the caller may not describe is reported as absent.
    pub(crate) async fn entry(&self, name: &str) -> Result<Option<CatalogEntry>> {
        if self.shared.store.is_none() || !is_valid_name(name) || !self.is_allowed(Access::Describe, name) {
            return Ok(None);
        }
        let temporary = self.transaction.lock().changes.temporary.get(name).map(|(table, _)| table.clone());
        match temporary {
            Some(table) => Ok(Some(CatalogEntry::Table(table))),
            None => self.lasting_entry(name).await,
        }
    }

    pub(crate) fn is_temporary(&self, name: &str) -> bool {
        self.transaction.lock().changes.temporary.contains_key(name)
    }

    /// Like [`Self::entry`], without temporary tables, and whatever the caller's rights.
    pub(crate) async fn lasting_entry(&self, name: &str) -> Result<Option<CatalogEntry>> {
        let pending = self.pending_entries().await?;
        let changed = self.transaction.lock().changes.entries.get(name).map(|change| change.after.clone());
        match changed {
            Some(entry) => Ok(entry),
            None => self.shared.store()?.committed_entry(&pending, name).await,
        }
    }

    async fn pending_entries(&self) -> Result<Arc<PendingEntries>> {
        if let Some(known) = self.resolved.lock().pending.clone() {
            return Ok(known);
        }
        let pending = Arc::new(Box::pin(self.shared.store()?.apply_records()).await?);
        self.resolved.lock().pending = Some(Arc::clone(&pending));
        Ok(pending)
    }

    /// Returns all entries as for [`Self::lasting_entry`].
    pub(crate) async fn lasting_entries(&self) -> Result<BTreeMap<String, CatalogEntry>> {
        let Some(store) = &self.shared.store else { return Ok(BTreeMap::new()) };
        let mut entries = store.committed_entries(&*self.pending_entries().await?).await?;
        for (name, change) in &self.transaction.lock().changes.entries {
            entries.remove(name);
            entries.extend(change.after.clone().map(|entry| (name.clone(), entry)));
        }
        Ok(entries)
    }

    /// Returns all catalog entries that the caller may describe.
    pub(crate) async fn entries(&self) -> Result<BTreeMap<String, CatalogEntry>> {
        let mut entries = self.lasting_entries().await?;
        for (name, (table, _)) in &self.transaction.lock().changes.temporary {
            entries.insert(name.clone(), CatalogEntry::Table(table.clone()));
        }
        entries.retain(|name, _| self.is_allowed(Access::Describe, name));
        Ok(entries)
    }

    /// Returns the non-internal topics that the caller may describe. The list is empty if no broker is reachable, so that tables still
    /// work.
    pub(crate) async fn topics(&self) -> Result<Vec<String>> {
        let Some(client) = &self.client else { return Ok(Vec::new()) };
        match client.topics().await {
            Err(klamm_client::Error::Connect { .. }) => Ok(Vec::new()),
            topics => Ok(topics
                .map_err(broker_error)?
                .into_iter()
                .map(|topic| topic.name)
                .filter(|name| !name.starts_with("__"))
                .collect()),
        }
    }

    pub(crate) async fn has_topic(&self, name: &str) -> Result<bool> {
        let Some(client) = self.client.as_ref().filter(|_| is_valid_name(name)) else { return Ok(false) };
        match client.topic(name, false).await {
            Err(klamm_client::Error::NoTopic { .. } | klamm_client::Error::Connect { .. }) => Ok(false),
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(false),
            found => found.map(|_| true).map_err(broker_error),
        }
    }

    pub(crate) async fn names(&self) -> Result<BTreeSet<String>> {
        Ok(self.entries().await?.into_keys().chain(self.topics().await?).collect())
    }

    pub(crate) fn resolved_table(&self, name: &str) -> Option<Arc<dyn TableProvider>> {
        self.resolved.lock().tables.get(name).cloned()
    }

    /// Binds `name` to `table` for the current statement, overriding name resolution.
    pub(crate) fn bind_table(&self, name: &str, table: Arc<dyn TableProvider>) {
        self.resolved.lock().tables.insert(name.to_owned(), table);
    }

    /// Builds the error for a name that is neither a table nor a topic, and suggests a similar name if there is one.
    pub(crate) async fn table_not_found_error(&self, name: &str) -> DataFusionError {
        if let Some(client) = &self.client
            && let Err(error) = client.refresh(Some(&[]), false).await
        {
            return ErrorKind::NotFound
                .with_message(format!("there is no table {name}, and topics can't be looked up: {error}"));
        }
        let known = self.names().await.unwrap_or_default().into_iter().filter(|_| is_valid_name(name));
        let nearest = known.map(|known| (strsim::osa_distance(&known.to_lowercase(), name), known)).min();
        let hint = nearest.filter(|(distance, _)| *distance <= name.len() / 3);
        let hint = hint.map_or("SHOW TABLES lists them".to_owned(), |(_, nearest)| {
            format!("did you mean \"{nearest}\"?")
        });
        ErrorKind::NotFound.with_message(format!("there is no table or topic {name}; {hint}"))
    }
}

impl Drop for Scope {
    /// Breaks two reference cycles: a dialect's schemas may refer to their catalog, and a pending inference pass to the `Progress` that
    /// holds it.
    fn drop(&mut self) {
        self.progress.guesses.reset();
        self.context.register_catalog(CATALOG, Arc::new(MemoryCatalogProvider::new()));
    }
}

/// Returns the table part of a reference. Fails if the reference names a schema other than `public`, the only one with user tables.
pub(crate) fn unqualified_name(name: &TableReference) -> Result<&str> {
    match name.resolved_eq(&TableReference::full(CATALOG, SCHEMA, name.table())) {
        true => Ok(name.table()),
        false => plan_err!("there is only the schema {SCHEMA}; a name with dots needs quotes: \"{name}\""),
    }
}

/// Creates the function `onnx_predict`, which reads model files with the same access checks as any other file.
#[cfg(feature = "onnx")]
fn onnx_predict_udf(shared: Arc<Shared>, caller: Caller) -> datafusion::logical_expr::ScalarUDF {
    use datafusion::object_store::ObjectStoreExt as _;
    klamm_sql_core::functions::onnx::onnx_predict_udf(move |file| {
        let url = shared.authorize_file_access(&caller, Access::Read, file)?;
        let store = shared.files.runtime.object_store(&url)?;
        let read = async { store.get(url.prefix()).await?.bytes().await };
        Ok(klamm_env::busy(|| shared.threads.block_on(read))?.into())
    })
}

/// A `SchemaProvider` that exposes the current statement's resolved tables to DataFusion.
#[derive(Debug)]
struct ResolvedSchema(Weak<Mutex<ResolvedTables>>);

#[async_trait]
impl SchemaProvider for ResolvedSchema {
    fn table_names(&self) -> Vec<String> {
        self.0.upgrade().map(|found| found.lock().tables.keys().cloned().collect()).unwrap_or_default()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        Ok(self.0.upgrade().and_then(|found| found.lock().tables.get(name).cloned()))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.0.upgrade().is_some_and(|found| found.lock().tables.contains_key(name))
    }
}
