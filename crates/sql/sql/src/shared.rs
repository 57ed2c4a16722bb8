//! The resources that all sessions and views of a database share, and the limits on their use.

use std::{sync::Arc, time::Duration};

use datafusion::{
    common::plan_datafusion_err, datasource::listing::ListingTableUrl, error::Result,
    execution::runtime_env::RuntimeEnv,
};
use klamm_client::Client;
use klamm_env::Env;
use klamm_model::FormatLevel;
use klamm_registry_client::RegistryClient;
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
};

use crate::{
    Access, Caller, ErrorKind, Host, caches::CachesByType, file_access::FileStores, store::Store,
    view_metrics::ViewMetricsRegistry,
};

/// The topic whose ACLs govern access to files, since Kafka has no resource type for files. The topic need not exist.
const FILE_ACL_TOPIC: &str = "__sql-files";

/// The limits on the memory, concurrency, duration and CPU priority of statements.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The memory budget of all statements together. Sorts and aggregations that exceed it spill to temporary files, and joins fail.
    /// Materialized views share a separate budget of the same size.
    pub memory_bytes: usize,
    /// The maximum number of statements that run concurrently. Further statements wait.
    pub running: usize,
    /// The time limit of a statement, measured from its arrival to its last row.
    pub time: Duration,
    /// Whether statements run at idle priority, and so get only the CPU time that no other thread needs. It has an effect only on Linux.
    pub gives_way: bool,
}

impl Default for Limits {
    /// Returns limits that suit a program which is the database's only user.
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
    /// Bounds the number of statements that have released their `running` permit while they wait for a slow reader.
    pub(crate) stalled: Semaphore,
    pub(crate) statement_runtime: Arc<RuntimeEnv>,
    /// The runtime of materialized views. It has its own memory pool, so that a statement that uses much memory can't make views fail.
    pub(crate) view_runtime: Arc<RuntimeEnv>,
    pub(crate) store: Option<Store>,
    pub(crate) files: FileStores,
    pub(crate) caches: CachesByType,
    pub(crate) runs_views: bool,
    pub(crate) views_changed: Notify,
    pub(crate) view_metrics: ViewMetricsRegistry,
}

impl Shared {
    /// Fails if the cluster may still have brokers that can't read what `feature` stores.
    pub(crate) fn require_level(&self, needed: FormatLevel, feature: &'static str) -> Result<()> {
        self.host
            .format_level()
            .require(needed, feature)
            .map_err(|error| ErrorKind::Invalid.with_message(error))
    }

    pub(crate) fn store(&self) -> Result<&Store> {
        self.store.as_ref().ok_or_else(|| plan_datafusion_err!("tables and views need a store that all brokers reach: set sql.store, such as s3://BUCKET/PREFIX"))
    }

    /// Returns a Kafka client with the permissions of the host program.
    pub(crate) fn internal_client(&self) -> Result<Client> {
        self.host.client(&Caller::PROGRAM).ok_or_else(|| plan_datafusion_err!("this database has no broker"))
    }

    /// Returns the caller's schema registry client: the host's, or else one for the cluster's own registry over `client`, which must act
    /// for the caller.
    pub(crate) fn registry(&self, caller: &Caller, client: &Client) -> RegistryClient {
        self.host.registry(caller).unwrap_or_else(|| RegistryClient::of_cluster(client.clone()))
    }

    /// Generates a unique id for a table or view: its name followed by 48 random bits.
    pub(crate) fn new_table_id(&self, name: &str) -> String {
        format!("{name}-{:012x}", self.env.entropy.u64() >> 16)
    }

    /// Checks that the caller has this access to files, and that the location is on the allowlist.
    pub(crate) fn authorize_file_access(
        &self,
        caller: &Caller,
        access: Access,
        location: &str,
    ) -> Result<ListingTableUrl> {
        if !self.host.authorize(caller, access, FILE_ACL_TOPIC) {
            let principal = caller.name();
            let message = format!(
                "{principal} lacks the right {access:?} for files: allow it on topic:{FILE_ACL_TOPIC}"
            );
            return Err(ErrorKind::Denied.with_message(message));
        }
        self.files.check_and_register(location)
    }
}
