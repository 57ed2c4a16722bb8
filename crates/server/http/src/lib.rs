//! The broker's HTTP server. It has no semantics of its own.
//!
//! | path | response |
//! |---|---|
//! | `/` for browsers, `/console/` | the web console |
//! | `/livez` | 200 as long as the process responds, even while the broker is loading |
//! | `/startupz` | 200 once the broker has started; until then 503, like all paths below |
//! | `/readyz` | 200 if the broker serves its shards and its replicas have caught up, else 503 and the reasons |
//! | `/stopz` | 200 as soon as the broker may stop, or 503 and the reasons after 25 s |
//! | `/metrics` | metrics for Prometheus |
//! | `/api/v1` | administration, which `/api/v1/openapi.json` describes |
//! | `/api/v1/sql`, `/sql/` | with the feature `sql`: statements, and the engine for browsers |
//! | `/iceberg/v1` | the read-only Iceberg REST catalog |
//! | `/subjects`, `/schemas`, `/config`, … | the schema registry, with Confluent's REST API |
//!
//! If any listener authenticates clients, the metrics and the cluster-wide routes require permission to describe the cluster. Topics,
//! groups, SQL and the schema registry are open to every user, within the user's ACLs.

mod api;
mod caller;
mod chores;
mod console;
pub mod cost;
mod cross_site;
mod health;
mod iceberg;
mod machine;
mod metric_families;
mod metrics;
mod mirror_metrics;
mod peer;
mod problem;
mod proxies;
mod registry;
mod response_memory;
mod share_metrics;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    handler::Handler as _,
    http::{Request, header},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use klamm_broker::Broker;
use klamm_env::{Connection, Env, Listener, LogLimit};
use klamm_net::{Server, serve_connections};
use klamm_registry_client::RegistryClient;
use tokio::io::AsyncReadExt as _;
use tokio::task::JoinHandle;
use tower::ServiceExt as _;

#[cfg(feature = "sql")]
pub use self::api::sql::Sql;
pub use self::{
    api::{choices::TopicFindings, overview::OverviewHealth, topic_rates::TopicRates},
    chores::ChoreSlots,
    console::{
        Console, ConsoleMode, PathPrefix,
        oidc::{IdentityProvider, LoginAttempt, SignOnError},
    },
    cross_site::AllowedHosts,
    machine::HostMetrics,
    proxies::TrustedProxies,
};
use self::{caller::Caller, peer::Peer};

/// The maximum number of open connections. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 1000;
/// The maximum size of a connection's read buffer, which limits a request's headers.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// A connection is closed if the headers of its next request take longer than this to arrive.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The router, built lazily for the first connection. With its OpenAPI description, building it takes as long as the rest of startup.
type LazyRouter = LazyLock<Router, Box<dyn FnOnce() -> Router + Send>>;

/// Returns the last known status of the Iceberg exports that this broker runs.
pub type IcebergMetrics = Arc<dyn Fn() -> Vec<klamm_api::iceberg::TableStatus> + Send + Sync>;

/// The HTTP server. Dropping it stops the server.
pub struct Http {
    task: JoinHandle<()>,
    address: SocketAddr,
    /// The routes of the broker, once it has started.
    started: Arc<OnceLock<LazyRouter>>,
}

/// The state that all routes share.
#[derive(Clone)]
pub struct AppState {
    /// The broker.
    pub broker: Arc<Broker>,
    /// The storage classes for which the broker has a store.
    pub storage_classes: Vec<klamm_model::StorageClass>,
    /// The broker's Kafka server, for its connection and memory metrics.
    pub server: Arc<Server>,
    /// The source of metrics about the stores, the disk and memory.
    pub host_metrics: Arc<dyn HostMetrics>,
    /// The source of metrics about Iceberg tables.
    pub iceberg_metrics: IcebergMetrics,
    /// Access to the clock, the disk and the network.
    pub env: Env,
    /// The `Host` values that are served without a login.
    pub allowed_hosts: AllowedHosts,
    /// The proxies that are trusted to forward a client's address.
    pub trusted_proxies: TrustedProxies,
    /// The rate limit for log messages about requests that are refused for their host or origin.
    pub refusal_log_limit: Arc<LogLimit>,
    /// The maximum number of partitions that get metric series. The same limit applies separately to committed offsets and groups.
    pub metrics_partitions_max: usize,
    /// The web console.
    pub console: Arc<Console>,
    /// The earlier measurements from which the list of topics derives their rates.
    pub topic_rates: Arc<TopicRates>,
    /// What writes have recently found out about their topics.
    pub topic_findings: Arc<TopicFindings>,
    /// The slots of copies and applies.
    pub chores: ChoreSlots,
    /// The name by which the console calls the cluster. It may be empty.
    pub cluster_name: Arc<str>,
    /// The schema registry that records are encoded and decoded with, if it is not the cluster's own.
    pub external_registry: Option<RegistryClient>,
    /// The SQL engine, unless SQL is disabled.
    #[cfg(feature = "sql")]
    pub sql: Option<Sql>,
}

impl Http {
    /// Starts the server. It serves only the health probes until [`Self::serve`] is called.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start(listener: Box<dyn Listener>) -> io::Result<Self> {
        let (address, started) = (listener.local_address()?, Arc::new(OnceLock::new()));
        Ok(Self { task: tokio::spawn(serve(listener, Arc::clone(&started))), address, started })
    }

    /// Starts serving all routes, once the broker has started. Only the first call has an effect.
    pub fn serve(&self, app: AppState) {
        let _ = self.started.set(LazyRouter::new(Box::new(move || routes(app))));
    }

    /// Like [`Self::serve`], but serves only the schema registry and the health probes.
    pub fn serve_registry(&self, app: AppState) {
        let registry = registry::respond.with_state(Arc::new(app.clone()));
        let router: Router = health::router().fallback_service(registry).with_state(app);
        let _ = self.started.set(LazyRouter::new(Box::new(move || router)));
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn routes(app: AppState) -> Router {
    let console_layer = from_fn_with_state(Arc::clone(&app.console), console::middleware);
    let router = Router::new()
        .route("/metrics", get(serve_metrics))
        .merge(api::router())
        .merge(console::oidc::router())
        .route_layer(from_fn_with_state(app.clone(), caller::admit))
        .merge(iceberg::router(&app))
        .fallback_service(registry::fallback.with_state(Arc::new(app.clone())))
        .layer(from_fn_with_state(app.clone(), response_memory::charge))
        .with_state(app);
    // A layer on the inner router would run after routing, which is too late to strip the prefix.
    Router::new().fallback_service(router).layer(console_layer)
}

async fn serve_metrics(caller: Caller) -> Response {
    // The work grows with the partitions and groups, and must not hold up the requests of clients.
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], klamm_env::busy(|| metrics::text(caller)))
        .into_response()
}

/// Accepts and serves connections until the task is aborted.
async fn serve(listener: Box<dyn Listener>, started: Arc<OnceLock<LazyRouter>>) {
    let starting = health::startup_router();
    let router = || started.get().map_or(&starting, |routes| &**routes).clone();
    let handle = |connection, peer| serve_connection(connection, peer, router());
    let failed = |error| tracing::warn!(%error, "cannot accept HTTP connections; trying again");
    serve_connections(listener, CONNECTIONS_MAX, handle, failed).await;
}

/// Serves the requests on one connection.
async fn serve_connection(mut connection: Box<dyn Connection>, address: SocketAddr, router: Router) {
    // Only the first byte shows whether the client uses TLS, on a port that takes both.
    let first = tokio::time::timeout(HEADER_READ_TIMEOUT, connection.read_u8()).await;
    let first = match first.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(first) => first,
        Err(error) => return tracing::debug!(%error, peer = %address, "an HTTP connection failed"),
    };
    let peer = Arc::new(Peer::new(address, connection.channel_binding().is_some()));
    let connection = klamm_env::ReplayingConnection { read: vec![first].into(), connection };
    let reader = Arc::clone(&peer.reader);
    let service = router.map_request(move |request: Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(Arc::clone(&peer));
        request
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    // Otherwise hyper may copy a body into its own buffer, where it is not counted.
    server.writev(true);
    let served = server.serve_connection(TokioIo::new(connection), TowerToHyperService::new(service));
    tokio::select! { biased;
        served = served => if let Err(error) = served {
            tracing::debug!(%error, peer = %address, "an HTTP connection failed");
        },
        () = reader.evicted() => {}
    }
}
