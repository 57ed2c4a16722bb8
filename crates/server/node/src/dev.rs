//! `klamm dev`: brokers in memory, in one process, with controls for tests (docs/start/testing.md, ADR 0048).
//!
//! Code map: `layout` configures the brokers, `cluster` and `broker` run them, `ports` is their network, and `control` serves the controls.
//! The crate's `faults` fails and delays requests.

mod broker;
mod cluster;
mod control;
mod layout;
mod ports;

use std::{net::SocketAddr, sync::Arc};

use klamm_client::NewTopic;
use klamm_env::Env;
use serde::Serialize;
use tokio::{
    sync::{Mutex, mpsc},
    task::JoinSet,
};

use self::{cluster::Cluster, control::Controls};
use crate::{Config, StartError, config::is_loopback, faults::Faults};

/// What to start, besides the brokers' configuration.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DevOptions {
    /// How many brokers: 1 to 9.
    pub brokers: usize,
    /// Topics that exist from the start, and after each reset.
    pub topics: Vec<NewTopic>,
    /// Where the controls are served by HTTP, `host:port`; None for nowhere.
    pub control: Option<String>,
}

impl Default for DevOptions {
    fn default() -> Self {
        Self { brokers: 1, topics: Vec::new(), control: None }
    }
}

/// Where everything is served. As JSON, it is the ready line of `klamm dev --json`.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct DevState {
    /// The addresses of all brokers, with commas between.
    pub bootstrap: String,
    /// The brokers, by id.
    pub brokers: Vec<BrokerState>,
    /// The URL of the first broker's HTTP API.
    pub http: Option<String>,
    /// The URL of the schema registry.
    pub registry: Option<String>,
    /// The URL of the controls.
    pub control: Option<String>,
    /// The URL of the web console.
    #[serde(skip)]
    pub console: Option<String>,
    /// The process.
    pub pid: u32,
}

/// One broker of a [`DevState`].
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct BrokerState {
    /// Its id.
    pub id: i32,
    /// Where clients of its first listener connect.
    pub address: SocketAddr,
    /// False while a control has stopped it.
    pub running: bool,
}

/// What the program around the brokers has to act on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DevEvent {
    /// A broker can't go on, for this reason.
    Failed(String),
    /// Somebody asked by HTTP that the configuration is read again.
    ReloadAsked,
    /// `klamm.log` has this value now.
    LogFilter(String),
}

/// Why the brokers do not start, or a control has no effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DevError {
    /// What was asked for makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// There is no such broker, partition or route.
    #[error("{0}")]
    NotFound(String),
    /// It is not possible in the present state.
    #[error("{0}")]
    Conflict(String),
    /// A broker did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A broker refused a request.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// It was tried, and failed.
    #[error("{0}")]
    Failed(String),
}

/// Running brokers and their controls.
pub struct DevCluster {
    cluster: Arc<Mutex<Cluster>>,
    events: mpsc::UnboundedReceiver<DevEvent>,
    control: JoinSet<()>,
}

impl DevCluster {
    /// When this returns, clients are served and the topics have leaders. Several brokers need `store=memory:` in `config`.
    pub async fn start(config: &Config, options: &DevOptions, env: Env) -> Result<Self, DevError> {
        let mut listener = None;
        if let Some(address) = &options.control {
            let refused = |error| StartError::Listen { address: address.clone(), error };
            if !is_loopback(address) && !config.insecure {
                let why = "the controls have no login; choose a loopback HOST:PORT, or add -c insecure=true";
                return Err(DevError::Invalid(format!("--control {address}: {why}")));
            }
            let bound = env.net.listen(address).await.map_err(refused)?;
            listener = Some((bound.local_address().map_err(refused)?, bound));
        }
        let (faults, (sender, events)) = (Arc::<Faults>::default(), mpsc::unbounded_channel());
        let mut cluster = Cluster::start(config, options, env, Arc::clone(&faults), sender).await?;
        cluster.urls.control = listener.as_ref().map(|(address, _)| format!("http://{address}"));
        let (cluster, mut control) = (Arc::new(Mutex::new(cluster)), JoinSet::new());
        if let Some((_, listener)) = listener {
            let hosts = config.allowed_hosts(options.control.as_deref().unwrap_or_default());
            control
                .spawn(control::serve(listener, Controls { cluster: Arc::clone(&cluster), faults, hosts }));
        }
        Ok(Self { cluster, events, control })
    }

    /// Where everything is served, and which brokers run.
    pub async fn state(&self) -> DevState {
        self.cluster.lock().await.state()
    }

    /// Waits for the next event. Dropping the future loses none.
    pub async fn next_event(&mut self) -> DevEvent {
        self.events.recv().await.expect("the cluster has a sender")
    }

    /// As [`Klamm::reload`](crate::Klamm::reload), for each broker.
    pub async fn reload(&self, config: &Config) -> Result<(), DevError> {
        self.cluster.lock().await.reload(config).await
    }

    /// Ends the brokers: at once if they keep everything in memory, else in good order.
    pub async fn stop(mut self) {
        self.control.abort_all();
        // A control under way may wait for long. Its brokers end when it drops the last reference to them.
        if let Ok(mut cluster) = self.cluster.try_lock() {
            cluster.shut_down().await;
        }
    }
}
