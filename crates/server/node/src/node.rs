//! A running broker, and its shutdown. A process can run several brokers.

mod access_keys;
mod bundles;
mod error;
mod folder_format;
mod readiness;
mod settings;
mod start;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use klamm_broker::{Broker, Compaction, IN_PROCESS_ADDRESS, Principal, Retention, Scrub, Tiering};
use klamm_client::{Client, Options};
use klamm_env::Env;
use klamm_http::Http;
use klamm_member::Member;
use klamm_mirror::Mirroring;
use klamm_net::Server;
use tokio::{sync::watch, task::JoinSet, time::timeout};

pub use self::error::StartError;
#[cfg(feature = "sql")]
use crate::sql::{DatabaseEngine, served::SqlService};
use crate::{
    certificates::Certificates,
    config::Config,
    dynamic_config::DynamicConfig,
    jwks::TokenIssuer,
    stores::Stores,
    watch::{Watchdog, log_suppressed},
};

/// How long a shutdown waits for the responses to in-flight requests.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);
/// How long a shutdown waits to flush events to the audit topic. The last broker of a cluster can't write them.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until a store has failed fatally, and returns the reason.
async fn wait_for_store_failure(mut failure: watch::Receiver<Option<String>>) -> String {
    // Clone the value, because a future that holds the channel's guard can't be spawned.
    let reason = failure.wait_for(Option::is_some).await.map(|reason| reason.clone());
    match reason {
        Ok(reason) => reason.unwrap_or_default(),
        Err(_) => std::future::pending().await,
    }
}

/// A running broker. Dropping it stops it immediately; [`Klamm::stop`] stops it gracefully.
pub struct Klamm {
    env: Env,
    server: Arc<Server>,
    http: Option<Http>,
    console_url: Option<String>,
    registry: Option<Http>,
    #[cfg(feature = "grpc")]
    grpc: Option<klamm_grpc::Grpc>,
    #[cfg(feature = "sql")]
    sql: Option<SqlService>,
    certificates: Certificates,
    broker: Arc<Broker>,
    member: Member,
    mirroring: Mirroring,
    retention: Retention,
    compaction: Compaction,
    tiering: Option<Tiering>,
    scrub: Option<Scrub>,
    issuers: Vec<TokenIssuer>,
    dynamic_config: DynamicConfig,
    watch: Watchdog,
    /// Background tasks, which are aborted on drop unless they have finished.
    tasks: JoinSet<()>,
    /// The folder of the Iceberg tables, if it is removed when the cluster stops.
    #[cfg(feature = "iceberg")]
    pub(crate) temporary_tables: Option<Arc<crate::iceberg::TemporaryFolder>>,
    failure: watch::Receiver<Option<String>>,
    /// The stores. They hold the data directory's lock, so this field is dropped last.
    stores: Arc<Stores>,
}

impl Klamm {
    /// Returns the bound address of the first Kafka listener.
    pub fn address(&self) -> SocketAddr {
        self.addresses()[0]
    }

    /// Returns an in-process Kafka client of this broker, and through it of its cluster. The client has all permissions.
    pub fn client(&self) -> Client {
        let options = Options {
            bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
            client_id: "program".to_owned(),
            ..Options::default()
        };
        Client::new(
            self.broker.in_process_env(Principal::program(), IpAddr::V4(Ipv4Addr::LOCALHOST)),
            options,
        )
    }

    /// Returns the gRPC address, if gRPC is enabled.
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "grpc")]
        return self.grpc.as_ref().map(klamm_grpc::Grpc::address);
        #[cfg(not(feature = "grpc"))]
        None
    }

    /// Returns the address for SQL over the PostgreSQL protocol, if that is enabled.
    pub fn postgres_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "sql")]
        return self.sql.as_ref()?.postgres.as_ref().map(klamm_postgres::Postgres::address);
        #[cfg(not(feature = "sql"))]
        None
    }

    /// Returns the database that this broker serves, unless `sql.enable` is false. It has all permissions. Drop it before the broker stops.
    #[cfg(feature = "sql")]
    pub fn database(&self) -> Option<DatabaseEngine> {
        self.sql.as_ref().map(|sql| DatabaseEngine(Arc::clone(&sql.http.database)))
    }

    /// Returns the bound addresses of the Kafka listeners, in their configured order.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.server.local_addresses()
    }

    /// Returns the addresses of the Kafka listeners as comma-separated text.
    pub fn listens_on(&self) -> String {
        self.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Returns the HTTP address for health checks and metrics, if HTTP is enabled.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(Http::address)
    }

    /// Returns the web console's URL for a browser on this machine, if the console is enabled.
    pub fn console_url(&self) -> Option<&str> {
        self.console_url.as_deref()
    }

    /// Returns the schema registry's own address (`registry`), if it has one. [`Self::http_address`] serves the registry, too.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.registry.as_ref().map(Http::address)
    }

    /// Applies the keys of a reloaded configuration that can change while the broker runs, and reloads certificates whose files have
    /// changed.
    pub async fn reload(&self, config: &Config) {
        self.dynamic_config.reload(config);
        self.certificates.reload().await;
    }

    /// Returns a receiver of the log filter, in the syntax of `klamm.log`. The filter can change while the broker runs.
    pub fn log_filter(&self) -> klamm_env::watch::Receiver<String> {
        self.broker.configs.loggers.filter()
    }

    /// Waits until a reload of the configuration is requested over HTTP.
    pub async fn reload_asked(&self) {
        self.broker.configs.reload_requested.notified().await;
    }

    /// Returns a human-readable description of the broker's stores, without secrets.
    pub fn stores(&self) -> String {
        self.stores.plan.to_string()
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.broker.metadata.topic_count()
    }

    /// Waits until the broker fails fatally (a disk fails to sync, or a shard halts), and returns the reason. The process must then exit,
    /// because its in-memory state can no longer be trusted.
    pub async fn failed(&self) -> String {
        tokio::select! { biased;
            reason = wait_for_store_failure(self.failure.clone()) => {
                if self.stores.is_removed() {
                    // A removed broker is healthy, so it hands its shards to the other brokers first.
                    let _ = timeout(SHUTDOWN_GRACE, self.member.leave()).await;
                }
                reason
            }
            reason = self.member.failed() => reason,
        }
    }

    /// Whether `klamm cluster remove` has removed this broker from its cluster. [`Self::failed`] then reports an intended shutdown.
    pub fn is_removed(&self) -> bool {
        self.stores.is_removed()
    }

    /// Stops the broker gracefully: completes in-flight requests, makes their writes durable, and closes the stores.
    pub async fn stop(self) {
        let failure = self.failure.clone();
        tokio::select! { biased;
            reason = wait_for_store_failure(failure) => tracing::error!("the broker failed during shutdown: {reason}"),
            () = self.stop_all() => {}
        }
    }

    pub(crate) fn id(&self) -> i32 {
        self.broker.id()
    }

    /// Returns the sorted ids of the live brokers. A Metadata response also lists brokers that have just stopped.
    pub(crate) fn live_brokers(&self) -> Vec<i32> {
        let topology = self.broker.monitoring.topology(&Principal::program(), Ipv4Addr::LOCALHOST.into());
        topology.members.iter().filter(|member| member.is_live).map(|member| member.id).collect()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.member
    }

    pub(crate) async fn compact_now(&self) {
        self.compaction.run_now().await;
    }

    pub(crate) async fn retain_now(&self) {
        self.broker.maintenance.apply_retention().await;
    }

    /// Hands this broker's shards over to the other brokers.
    pub(crate) async fn hand_over(&self) {
        self.member.leave().await;
    }

    /// Stops without waiting for in-flight requests or for other brokers. Unlike a drop, it returns only when the tasks have finished.
    #[klamm_env::boxed]
    pub(crate) async fn abort(self) {
        self.close(Duration::ZERO).await;
    }

    #[klamm_env::boxed]
    async fn stop_all(self) {
        let (clock, started_at) = (Arc::clone(&self.env.clock), self.env.clock.monotonic());
        // The next owner may stop before it has loaded the shards.
        self.member.empty_journal_store().await;
        self.hand_over().await;
        self.close(SHUTDOWN_GRACE).await;
        let took = clock.monotonic().saturating_sub(started_at);
        tracing::info!(took_ms = took.as_millis() as u64, "broker stopped");
    }

    /// Stops all components and closes the stores. In-flight requests have `grace` to complete.
    async fn close(self, grace: Duration) {
        self.server.shutdown(grace).await;
        log_suppressed(&self.server, &self.broker, Duration::MAX);
        if timeout(grace.min(AUDIT_FLUSH_TIMEOUT), self.broker.audit.flush_audit_events()).await.is_err() {
            tracing::warn!("the last audit events are only in the log");
        }
        drop((
            self.mirroring,
            self.retention,
            self.compaction,
            self.tiering,
            self.scrub,
            self.issuers,
            self.dynamic_config,
            self.watch,
            self.tasks,
            self.http,
            self.registry,
        ));
        #[cfg(feature = "grpc")]
        drop(self.grpc);
        #[cfg(feature = "sql")]
        drop(self.sql);
        if !grace.is_zero() {
            self.member.empty_journal_store().await;
        }
        self.member.stop().await;
        self.stores.close().await;
        #[cfg(feature = "iceberg")]
        crate::iceberg::TemporaryFolder::release(self.temporary_tables, &self.env).await;
    }
}
