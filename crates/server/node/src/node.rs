//! One running broker, and its stop. Several brokers fit in a process.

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
use crate::sql::{DatabaseEngine, served::Served};
use crate::{
    certificates::Certificates,
    config::Config,
    dynamic_config::DynamicConfig,
    jwks::Issuer,
    stores::Stores,
    watch::{Watch, log_left_out},
};

/// How long a stop waits for answers under way.
const GRACE: Duration = Duration::from_secs(10);
/// How long a stop waits for the audit topic, which the last broker of a cluster can't write.
const AUDIT_FLUSH_MAX: Duration = Duration::from_secs(2);

/// Waits until a store has failed, and says why.
async fn failed(mut failure: watch::Receiver<Option<String>>) -> String {
    // A copy, since a future that holds the reference can't be spawned.
    let why = failure.wait_for(Option::is_some).await.map(|why| why.clone());
    match why {
        Ok(why) => why.unwrap_or_default(),
        Err(_) => std::future::pending().await,
    }
}

/// A running broker. Dropping it ends it at once; [`Klamm::stop`] ends it in good order.
pub struct Klamm {
    env: Env,
    server: Arc<Server>,
    http: Option<Http>,
    console_url: Option<String>,
    registry: Option<Http>,
    #[cfg(feature = "grpc")]
    grpc: Option<klamm_grpc::Grpc>,
    #[cfg(feature = "sql")]
    sql: Option<Served>,
    certificates: Certificates,
    broker: Arc<Broker>,
    member: Member,
    mirroring: Mirroring,
    retention: Retention,
    compaction: Compaction,
    tiering: Option<Tiering>,
    scrub: Option<Scrub>,
    issuers: Vec<Issuer>,
    tuning: DynamicConfig,
    watch: Watch,
    /// Tasks that end by themselves, or with this value.
    tasks: JoinSet<()>,
    failure: watch::Receiver<Option<String>>,
    /// Has the folder's lock until the end.
    stores: Arc<Stores>,
}

impl Klamm {
    /// Where clients of the first listener connect.
    pub fn address(&self) -> SocketAddr {
        self.addresses()[0]
    }

    /// A Kafka client of this broker, and through it of its cluster, that needs no network. It may do everything.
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

    /// Where gRPC is served, if it is.
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "grpc")]
        return self.grpc.as_ref().map(klamm_grpc::Grpc::address);
        #[cfg(not(feature = "grpc"))]
        None
    }

    /// Where SQL is served by PostgreSQL's protocol, if it is.
    pub fn postgres_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "sql")]
        return self.sql.as_ref()?.postgres.as_ref().map(klamm_postgres::Postgres::address);
        #[cfg(not(feature = "sql"))]
        None
    }

    /// The database that this broker serves, unless `sql.enable` is false. It may do everything. Drop it before the broker stops.
    #[cfg(feature = "sql")]
    pub fn database(&self) -> Option<DatabaseEngine> {
        self.sql.as_ref().map(|sql| DatabaseEngine(Arc::clone(&sql.http.database)))
    }

    /// Where clients connect, in the order of the listeners.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.server.local_addresses()
    }

    /// The same as a text, with commas between.
    pub fn listens_on(&self) -> String {
        self.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Where health and metrics are told by HTTP.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(Http::address)
    }

    /// Where a browser on this machine finds the web console, if it is served.
    pub fn console_url(&self) -> Option<&str> {
        self.console_url.as_deref()
    }

    /// The schema registry's own address (`registry`), if it has one. [`Self::http_address`] serves it, too.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.registry.as_ref().map(Http::address)
    }

    /// Goes on with a configuration that was read again, as far as it can change while the broker runs, and looks at the files of the
    /// certificate.
    pub async fn reload(&self, config: &Config) {
        self.tuning.reload(config);
        self.certificates.reload().await;
    }

    /// What is to be logged, as `klamm.log` says it. It changes while the broker runs.
    pub fn log_filter(&self) -> klamm_env::watch::Receiver<String> {
        self.broker.loggers.filter()
    }

    /// Waits until somebody asks by HTTP that the configuration is read again.
    pub async fn reload_asked(&self) {
        self.broker.reload_requested.notified().await;
    }

    /// Where everything is kept, for people; without secrets.
    pub fn stores(&self) -> String {
        self.stores.plan.to_string()
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.broker.topic_count()
    }

    /// Waits until the broker can't go on (a disk that fails to sync, a shard that halted), and says why. The process must
    /// end then: what is in memory may not be believed any more.
    pub async fn failed(&self) -> String {
        tokio::select! { biased;
            why = failed(self.failure.clone()) => {
                if self.stores.is_removed() {
                    // Nothing is wrong here: others get its shards first.
                    let _ = timeout(GRACE, self.member.leave()).await;
                }
                why
            }
            why = self.member.failed() => why,
        }
    }

    /// Whether `klamm cluster remove` has taken this broker out of its cluster. [`Self::failed`] then reports an end that was wanted.
    pub fn is_removed(&self) -> bool {
        self.stores.is_removed()
    }

    /// Stops in good order: answers what is under way, makes it durable, closes.
    pub async fn stop(self) {
        let failure = self.failure.clone();
        tokio::select! { biased;
            why = failed(failure) => tracing::error!("the broker failed during shutdown: {why}"),
            () = self.stop_all() => {}
        }
    }

    pub(crate) fn id(&self) -> i32 {
        self.broker.id()
    }

    /// The ids of the live brokers, in order. Metadata also names those that have just ended.
    pub(crate) fn live_brokers(&self) -> Vec<i32> {
        let topology = self.broker.topology(&Principal::program(), Ipv4Addr::LOCALHOST.into());
        topology.members.iter().filter(|member| member.is_live).map(|member| member.id).collect()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.member
    }

    pub(crate) async fn compact_now(&self) {
        self.compaction.run_now().await;
    }

    pub(crate) async fn retain_now(&self) {
        self.broker.apply_retention().await;
    }

    /// Gives this broker's shards to the others.
    pub(crate) async fn hand_over(&self) {
        self.member.leave().await;
    }

    /// Ends without waiting for requests under way or for other brokers. Unlike a drop, it returns when the tasks have ended.
    #[klamm_env::boxed]
    pub(crate) async fn abort(self) {
        self.close(Duration::ZERO).await;
    }

    #[klamm_env::boxed]
    async fn stop_all(self) {
        let (clock, began) = (Arc::clone(&self.env.clock), self.env.clock.monotonic());
        self.hand_over().await;
        self.close(GRACE).await;
        let took = clock.monotonic().saturating_sub(began);
        tracing::info!(took_ms = took.as_millis() as u64, "broker stopped");
    }

    /// Requests under way have `grace` to be answered.
    async fn close(self, grace: Duration) {
        self.server.shutdown(grace).await;
        log_left_out(&self.server, &self.broker, Duration::MAX);
        if timeout(grace.min(AUDIT_FLUSH_MAX), self.broker.flush_audit_events()).await.is_err() {
            tracing::warn!("the last audit events are only in the log");
        }
        drop((
            self.mirroring,
            self.retention,
            self.compaction,
            self.tiering,
            self.scrub,
            self.issuers,
            self.tuning,
            self.watch,
            self.tasks,
            self.http,
            self.registry,
        ));
        #[cfg(feature = "grpc")]
        drop(self.grpc);
        #[cfg(feature = "sql")]
        drop(self.sql);
        self.member.stop().await;
        self.stores.close().await;
    }
}
