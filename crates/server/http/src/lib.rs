//! What a broker does by HTTP. It has no semantics of its own.
//!
//! | path | answer |
//! |---|---|
//! | `/` for browsers, `/console/` | the web console |
//! | `/livez` | 200 as long as the process answers, also while the broker loads |
//! | `/startupz` | 200 once the broker has started; until then 503, like all paths below |
//! | `/readyz` | 200 if the broker serves its shards and its replicas have caught up, else 503 and the reasons |
//! | `/metrics` | figures for Prometheus |
//! | `/api/v1` | administration, which `/api/v1/openapi.json` describes |
//! | `/api/v1/sql`, `/sql/` | with the feature `sql`: statements, and the engine for browsers |
//! | `/subjects`, `/schemas`, `/config`, … | the schema registry, by Confluent's REST API |
//!
//! As soon as a listener authenticates clients, metrics and the routes about the whole cluster are for users who may describe it.
//! Topics, groups, SQL and the schema registry are for every user, within the user's ACLs.

mod api;
mod caller;
mod console;
mod cross_site;
mod health;
mod machine;
mod metric_families;
mod metrics;
mod mirror_metrics;
mod peer;
mod problem;
mod proxies;
mod registry;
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
use klamm_net::{Server, serve_each};
use klamm_registry_client::RegistryClient;
use tokio::task::JoinHandle;
use tower::ServiceExt as _;

#[cfg(feature = "sql")]
pub use self::api::sql::Sql;
use self::{caller::Caller, peer::Peer};
pub use self::{
    console::{
        Console, ConsoleMode, PathPrefix,
        oidc::{IdentityProvider, LoginAttempt, SignOnError},
    },
    cross_site::AllowedHosts,
    machine::Below,
    proxies::TrustedProxies,
};

/// Connections beyond this number wait.
const CONNECTIONS_MAX: usize = 1000;
/// Each may take so much memory for what it sends before a request is complete.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// A connection whose next request takes longer to arrive is closed.
const HEADER_MAX: Duration = Duration::from_secs(30);

/// Built for the first connection: with their description, they take as long as the rest of a start.
type Routes = LazyLock<Router, Box<dyn FnOnce() -> Router + Send>>;

/// The server. Dropping this ends it.
pub struct Http {
    task: JoinHandle<()>,
    address: SocketAddr,
    /// The routes of the broker, once it has started.
    started: Arc<OnceLock<Routes>>,
}

/// What is served.
#[derive(Clone)]
pub struct Watched {
    /// The broker.
    pub broker: Arc<Broker>,
    /// The storage classes for which it has a store.
    pub storage_classes: Vec<klamm_model::StorageClass>,
    /// Its connections.
    pub server: Arc<Server>,
    /// Its stores and its machine.
    pub below: Arc<dyn Below>,
    /// The outside.
    pub env: Env,
    /// The names by which it may be called without a login.
    pub allowed_hosts: AllowedHosts,
    /// The proxies that may name a client's address.
    pub trusted_proxies: TrustedProxies,
    /// Limits the log lines about requests that are refused for their host or origin.
    pub refusal_log_limit: Arc<LogLimit>,
    /// Whether it is called by TLS.
    pub has_tls: bool,
    /// The most partitions, and the most committed offsets and groups, that have series in its metrics.
    pub metrics_partitions_max: usize,
    /// Its web console.
    pub console: Arc<Console>,
    /// The schema registry that records are encoded and decoded with, if it is not the cluster's own.
    pub external_registry: Option<RegistryClient>,
    /// Its database, unless that is switched off.
    #[cfg(feature = "sql")]
    pub sql: Option<Sql>,
}

impl Http {
    /// Answers the health probes of a broker that starts, until [`Self::serve`] is called.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start(listener: Box<dyn Listener>) -> io::Result<Self> {
        let (address, started) = (listener.local_address()?, Arc::new(OnceLock::new()));
        Ok(Self { task: tokio::spawn(serve(listener, Arc::clone(&started))), address, started })
    }

    /// Serves all routes from now on: the broker has started. Only the first call counts.
    pub fn serve(&self, watched: Watched) {
        let _ = self.started.set(Routes::new(Box::new(move || routes(watched))));
    }

    /// As [`Self::serve`], but only the schema registry and the health probes.
    pub fn serve_registry(&self, watched: Watched) {
        let registry = registry::respond.with_state(Arc::new(watched.clone()));
        let router: Router = health::router().fallback_service(registry).with_state(watched);
        let _ = self.started.set(Routes::new(Box::new(move || router)));
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn routes(watched: Watched) -> Router {
    let front = from_fn_with_state(Arc::clone(&watched.console), console::front);
    let router = Router::new()
        .route("/metrics", get(figures))
        .merge(api::router())
        .merge(console::oidc::router())
        .route_layer(from_fn_with_state(watched.clone(), caller::admit))
        .fallback_service(registry::beside_others.with_state(Arc::new(watched.clone())))
        .with_state(watched);
    // A layer of the router itself would run after the route is chosen, too late to take the prefix off.
    Router::new().fallback_service(router).layer(front)
}

async fn figures(caller: Caller) -> Response {
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], metrics::text(caller)).into_response()
}

/// Takes connections for as long as it runs.
async fn serve(listener: Box<dyn Listener>, started: Arc<OnceLock<Routes>>) {
    let starting = health::while_starting();
    let router = || started.get().map_or(&starting, |routes| &**routes).clone();
    let answer = |connection, peer| answer(connection, peer, router());
    let failed = |error| tracing::warn!(%error, "cannot accept HTTP connections; trying again");
    serve_each(listener, CONNECTIONS_MAX, answer, failed).await;
}

/// Answers the requests of a connection.
async fn answer(connection: Box<dyn Connection>, address: SocketAddr, router: Router) {
    let peer = Arc::new(Peer::new(address));
    let service = router.map_request(move |request: Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(Arc::clone(&peer));
        request
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADER_MAX).max_buf_size(HEADER_BYTES_MAX);
    let served = server.serve_connection(TokioIo::new(connection), TowerToHyperService::new(service));
    if let Err(error) = served.await {
        tracing::debug!(%error, peer = %address, "an HTTP connection broke off");
    }
}
