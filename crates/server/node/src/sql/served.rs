//! The database that a broker serves. Its callers reach topics through the broker's own handlers, and the broker's ACLs apply to its
//! tables.

use std::{io, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_broker::{
    Broker, IN_PROCESS_ADDRESS, LocalShards, Operation, Owner, Principal, Resource, TableStore,
    TableStoreError, audit,
};
use klamm_client::{Client, Options};
use klamm_env::{Connection, Env, Listener, Net};
use klamm_model::{FormatLevel, StorageClass};
use klamm_postgres::Postgres;
use klamm_registry_client::RegistryClient;
use klamm_sql::{Access, Caller, Database, FileAccess, Host, Limits, Settings, StoreFiles};
use tokio::runtime::Handle;

use crate::{
    Config, StartError,
    certificates::Certificates,
    stores::{StoreLocation, StorePlan},
};

/// The SQL service of a running broker: the database for HTTP, and the optional PostgreSQL listener.
pub(crate) struct SqlService {
    pub(crate) http: klamm_http::Sql,
    pub(crate) postgres: Option<Postgres>,
}

impl SqlService {
    /// Opens the database and starts the PostgreSQL listener, if one is configured. Returns `None` if SQL is disabled.
    pub(crate) async fn start(
        config: &Config,
        plan: &StorePlan,
        env: &Env,
        broker: &Arc<Broker>,
        shards: &LocalShards,
        certificates: &Certificates,
    ) -> Result<Option<Self>, StartError> {
        if !config.sql_enable {
            return Ok(None);
        }
        let non_empty = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let settings = Settings {
            store: non_empty(&config.sql_store).or_else(|| default_table_store_url(plan)),
            open: super::store_opener(),
            files: FileAccess::Below(config.sql_files.split(',').filter_map(non_empty).collect()),
            runs_views: true,
            limits: Limits {
                memory_bytes: config.sql_memory_bytes,
                running: config.sql_statements_max,
                time: Duration::from_millis(config.sql_timeout_ms),
                gives_way: config.sql_priority == "idle",
            },
        };
        // SQL needs its own registry client. Its connections run on SQL's low-priority threads, so REST must not share them.
        let registry = config.external_registry(env).await?;
        let host = BrokerHost {
            broker: Arc::clone(broker),
            shards: shards.clone(),
            runtime: Handle::current(),
            registry,
        };
        let database = Arc::new(
            Database::open(env.clone(), host, settings).map_err(|error| StartError::Sql(error.message))?,
        );
        let mut postgres = None;
        if let Some(address) = non_empty(&config.postgres) {
            let listen_error = |error| StartError::listen(&address, "--postgres or the key postgres", error);
            let listener = env.net.listen(&address).await.map_err(listen_error)?;
            let tls = certificates.http_acceptor(&address);
            postgres = Some(
                Postgres::start(listener, Arc::clone(broker), Arc::clone(&database), tls, env.clone())
                    .map_err(listen_error)?,
            );
        }
        Ok(Some(Self {
            http: klamm_http::Sql { database, web: non_empty(&config.sql_web).map(Into::into) },
            postgres,
        }))
    }

    /// Returns the store of the tables, for backups.
    pub(crate) fn table_store(&self) -> Option<Arc<dyn TableStore>> {
        Some(Arc::new(SqlTableStore(self.http.database.store_files()?)))
    }
}

struct SqlTableStore(StoreFiles);

#[async_trait]
impl TableStore for SqlTableStore {
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64, i64)>, TableStoreError> {
        Ok(self.0.list(folder).await?)
    }

    async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, TableStoreError> {
        Ok(self.0.read(path, range).await?)
    }

    async fn write(&self, path: &str, chunk: u32, chunks: u32, bytes: Bytes) -> Result<(), TableStoreError> {
        Ok(self.0.write(path, chunk, chunks, bytes).await?)
    }
}

/// Returns the default store for tables: next to the cluster's metadata, if that is in memory, in a directory or in an object store.
fn default_table_store_url(plan: &StorePlan) -> Option<String> {
    match &plan.meta {
        StoreLocation::Memory => Some("memory:".to_owned()),
        StoreLocation::Folder(folder) => Some(folder.join("sql").display().to_string()),
        StoreLocation::Remote(StorageClass::Object, url) => {
            let (base_url, parameters) = url.split_at(url.find('?').unwrap_or(url.len()));
            Some(format!("{}/sql{parameters}", base_url.trim_end_matches('/')))
        }
        StoreLocation::Remote(..) => None,
    }
}

struct BrokerHost {
    broker: Arc<Broker>,
    shards: LocalShards,
    runtime: Handle,
    /// The client of `registry.url`, which uses the broker's credentials for all callers.
    registry: Option<RegistryClient>,
}

fn principal(caller: &Caller) -> Principal {
    caller.principal.as_deref().map_or_else(Principal::program, Principal::from_text)
}

fn operation(access: Access) -> Operation {
    match access {
        Access::Describe => Operation::Describe,
        Access::Read => Operation::Read,
        Access::Write => Operation::Write,
        Access::Create => Operation::Create,
        Access::Alter => Operation::Alter,
        Access::Delete => Operation::Delete,
    }
}

impl Host for BrokerHost {
    fn client(&self, caller: &Caller) -> Option<Client> {
        let mut env = self.broker.in_process_env(principal(caller), caller.from);
        env.net = Arc::new(BrokerRuntimeNet { net: env.net, runtime: self.runtime.clone() });
        Some(Client::new(
            env,
            Options {
                bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
                client_id: "sql".to_owned(),
                ..Options::default()
            },
        ))
    }

    fn registry(&self, caller: &Caller) -> Option<RegistryClient> {
        let registry = self.registry.as_ref()?;
        Some(registry.restricted_to(
            self.broker.registry.subject_read_check(principal(caller), (caller.from, 0).into()),
        ))
    }

    fn allows(&self, caller: &Caller, access: Access, name: &str) -> bool {
        let may =
            |resource| self.broker.access.may(&principal(caller), caller.from, operation(access), resource);
        may(Resource::Topic(name)) || access == Access::Create && may(Resource::Cluster)
    }

    fn authorize(&self, caller: &Caller, access: Access, name: &str) -> bool {
        self.allows(caller, access, name)
            || self.broker.access.authorize(
                &principal(caller),
                (caller.from, 0).into(),
                operation(access),
                Resource::Topic(name),
            )
    }

    fn new_owner(&self, caller: &Caller) -> Option<String> {
        Some(self.broker.access.owner_from_now(principal(caller), caller.from).to_string())
    }

    fn is_revoked(&self, owner: &Caller, stored: Option<&str>) -> bool {
        let unrecorded = || Owner::never_revoked(principal(owner), owner.from);
        self.broker.access.is_revoked_owner(&stored.map_or_else(unrecorded, Owner::parse))
    }

    fn audit(&self, caller: &Caller, change: &str, kind: &str, name: &str) {
        audit::sql_catalog_changed(&self.broker.audit, &principal(caller), caller.from, change, kind, name);
    }

    fn runs_views_of(&self, broker: i32) -> bool {
        self.broker.id() == broker
    }

    fn format_level(&self) -> FormatLevel {
        self.shards.image.load().format_level()
    }
}

/// A network that runs the broker's side of each connection on the broker's runtime. On SQL's threads, a handler would hold its locks at a
/// low priority.
struct BrokerRuntimeNet {
    net: Arc<dyn Net>,
    runtime: Handle,
}

#[async_trait]
impl Net for BrokerRuntimeNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let (net, address) = (Arc::clone(&self.net), address.to_owned());
        self.runtime.spawn(async move { net.connect(&address).await }).await?
    }
}
