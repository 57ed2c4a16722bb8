//! The resources that all sessions and views of a database share, and the limits on their use.

use std::{sync::Arc, time::Duration};

use datafusion::{
    common::plan_datafusion_err, datasource::listing::ListingTableUrl, error::Result,
    execution::runtime_env::RuntimeEnv,
};
use klamm_client::Client;
use klamm_env::Env;
use klamm_registry_client::RegistryClient;
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
};

use crate::{
    Access, Caller, ErrorKind, Host, caches::Caches, file_access::FileStores, store::Store, view_metrics::ViewMetricsRegistry,
};

/// The access control lists of this topic hold for files, since Kafka has no resource type for them. The topic need not exist.
const FILES_TOPIC: &str = "__sql-files";

/// What statements may use.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// For all statements together. Sorts and groups that need more use temporary files, and joins fail. All views have as much again.
    pub memory_bytes: usize,
    /// So many statements run at a time, and the others wait.
    pub running: usize,
    /// From a statement's arrival to its last row.
    pub time: Duration,
    /// Whether statements get only the processor time that no other thread wants. Only on Linux.
    pub gives_way: bool,
}

impl Default for Limits {
    /// For a program that has the database to itself.
    fn default() -> Self {
        Self { memory_bytes: 1 << 30, running: 64, time: Duration::MAX, gives_way: false }
    }
}

pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) host: Box<dyn Host>,
    pub(crate) threads: Handle,
    pub(crate) limits: Limits,
    pub(crate) running: Arc<Semaphore>,
    /// Places for statements that wait for their readers, and have let others run meanwhile.
    pub(crate) stalled: Semaphore,
    pub(crate) for_statements: Arc<RuntimeEnv>,
    /// With memory of its own: a greedy statement must not make views fail.
    pub(crate) for_views: Arc<RuntimeEnv>,
    pub(crate) store: Option<Store>,
    pub(crate) files: FileStores,
    pub(crate) caches: Caches,
    pub(crate) runs_views: bool,
    pub(crate) views_changed: Notify,
    pub(crate) view_metrics: ViewMetricsRegistry,
}

impl Shared {
    pub(crate) fn store(&self) -> Result<&Store> {
        self.store.as_ref().ok_or_else(|| plan_datafusion_err!("tables and views need a store that all brokers reach: set sql.store, such as s3://BUCKET/PREFIX"))
    }

    /// A client with the rights of the program.
    pub(crate) fn own_client(&self) -> Result<Client> {
        self.host.client(&Caller::PROGRAM).ok_or_else(|| plan_datafusion_err!("this database has no broker"))
    }

    /// The caller's schema registry. `client` acts for the caller.
    pub(crate) fn registry(&self, caller: &Caller, client: &Client) -> RegistryClient {
        self.host.registry(caller).unwrap_or_else(|| RegistryClient::of_cluster(client.clone()))
    }

    /// An id that no table or view had before.
    pub(crate) fn new_id(&self, name: &str) -> String {
        format!("{name}-{:012x}", self.env.entropy.u64() >> 16)
    }

    /// Checks that the caller may read or write files, and that the location is one for statements.
    pub(crate) fn admit_file(
        &self,
        caller: &Caller,
        access: Access,
        location: &str,
    ) -> Result<ListingTableUrl> {
        if !self.host.allows(caller, access, FILES_TOPIC) {
            let who = caller.name();
            let why = format!("{who} lacks the right {access:?} for files: allow it on topic:{FILES_TOPIC}");
            return Err(ErrorKind::Denied.because(why));
        }
        self.files.admit(location)
    }
}
