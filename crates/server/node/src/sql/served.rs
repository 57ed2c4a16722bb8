//! The database of a broker. Its callers reach topics through the broker's own handlers, and its tables obey the broker's access control lists.

use std::{io, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_broker::{
    Broker, IN_PROCESS_ADDRESS, Operation, Principal, Resource, TableStore, TableStoreError, audit,
};
use klamm_client::{Client, Options};
use klamm_env::{Connection, Env, Listener, Net};
use klamm_model::StorageClass;
use klamm_postgres::Postgres;
use klamm_registry_client::RegistryClient;
use klamm_sql::{Access, Caller, Database, FileAccess, Host, Limits, Settings, StoreFiles};
use tokio::runtime::Handle;

use crate::{
    Config, StartError,
    certificates::Certificates,
    stores::{Place, Plan},
};

/// SQL in a running broker.
pub(crate) struct Served {
    pub(crate) http: klamm_http::Sql,
    pub(crate) postgres: Option<Postgres>,
}

impl Served {
    /// None if SQL is switched off.
    pub(crate) async fn start(
        config: &Config,
        plan: &Plan,
        env: &Env,
        broker: &Arc<Broker>,
        certificates: &Certificates,
    ) -> Result<Option<Self>, StartError> {
        if !config.sql_enable {
            return Ok(None);
        }
        let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let settings = Settings {
            store: given(&config.sql_store).or_else(|| default_store(plan)),
            open: super::opener(),
            files: FileAccess::Below(config.sql_files.split(',').filter_map(given).collect()),
            runs_views: true,
            limits: Limits {
                memory_bytes: config.sql_memory_bytes,
                running: config.sql_statements_max,
                time: Duration::from_millis(config.sql_timeout_ms),
                gives_way: config.sql_priority == "idle",
            },
        };
        // Its connections run on SQL's threads, which give way to all others, so REST has a client of its own.
        let registry = config.external_registry(env).await?;
        let host = InBroker { broker: Arc::clone(broker), threads: Handle::current(), registry };
        let database = Arc::new(
            Database::open(env.clone(), host, settings).map_err(|error| StartError::Sql(error.message))?,
        );
        let mut postgres = None;
        if let Some(address) = given(&config.postgres) {
            let refused = |error| StartError::Listen { address: address.clone(), error };
            let listener = env.net.listen(&address).await.map_err(refused)?;
            let tls = certificates.http_acceptor();
            postgres = Some(
                Postgres::start(listener, Arc::clone(broker), Arc::clone(&database), tls, env.clone())
                    .map_err(refused)?,
            );
        }
        Ok(Some(Self {
            http: klamm_http::Sql { database, web: given(&config.sql_web).map(Into::into) },
            postgres,
        }))
    }

    /// The store of the tables, as backups reach it.
    pub(crate) fn table_store(&self) -> Option<Arc<dyn TableStore>> {
        Some(Arc::new(Tables(self.http.database.store_files()?)))
    }
}

struct Tables(StoreFiles);

#[async_trait]
impl TableStore for Tables {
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

/// Tables lie beside the cluster's metadata, if that is in a place for files which all brokers reach.
fn default_store(plan: &Plan) -> Option<String> {
    match &plan.meta {
        Place::Memory => Some("memory:".to_owned()),
        Place::Folder(folder) => Some(folder.join("sql").display().to_string()),
        Place::Remote(StorageClass::Object, url) => {
            let (place, parameters) = url.split_at(url.find('?').unwrap_or(url.len()));
            Some(format!("{}/sql{parameters}", place.trim_end_matches('/')))
        }
        Place::Remote(..) => None,
    }
}

struct InBroker {
    broker: Arc<Broker>,
    threads: Handle,
    /// That of `registry.url`, which all callers reach with the broker's login.
    registry: Option<RegistryClient>,
}

fn principal(caller: &Caller) -> Principal {
    caller.principal.as_deref().map_or_else(Principal::program, Principal::from_text)
}

impl Host for InBroker {
    fn client(&self, caller: &Caller) -> Option<Client> {
        let mut env = self.broker.in_process_env(principal(caller), caller.from);
        env.net = Arc::new(OnThreads { net: env.net, threads: self.threads.clone() });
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
        Some(
            registry
                .restricted_to(self.broker.subject_read_check(principal(caller), (caller.from, 0).into())),
        )
    }

    fn allows(&self, caller: &Caller, access: Access, name: &str) -> bool {
        let operation = match access {
            Access::Describe => Operation::Describe,
            Access::Read => Operation::Read,
            Access::Write => Operation::Write,
            Access::Create => Operation::Create,
            Access::Alter => Operation::Alter,
            Access::Delete => Operation::Delete,
        };
        let may = |resource| self.broker.may(&principal(caller), caller.from, operation, resource);
        may(Resource::Topic(name)) || access == Access::Create && may(Resource::Cluster)
    }

    fn audit(&self, caller: &Caller, change: &str, kind: &str, name: &str) {
        audit::catalog_changed(&self.broker, &principal(caller), caller.from, change, kind, name);
    }

    fn runs_views_of(&self, broker: i32) -> bool {
        self.broker.id() == broker
    }
}

/// Keeps the broker's end of each connection on the broker's threads. On those of SQL, a handler would hold its locks at a low priority.
struct OnThreads {
    net: Arc<dyn Net>,
    threads: Handle,
}

#[async_trait]
impl Net for OnThreads {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let (net, address) = (Arc::clone(&self.net), address.to_owned());
        self.threads.spawn(async move { net.connect(&address).await }).await?
    }
}
