//! One broker of `klamm dev`, which keeps its ports across stops and restarts.

use std::{net::SocketAddr, sync::Arc};

use klamm_env::Env;
use klamm_store::Backend;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{DevError, DevEvent, ports::Ports};
use crate::{Config, Klamm, faults::Faults, stores};

/// The state that all brokers of the process share.
pub(super) struct SharedDevState {
    pub(super) env: Env,
    pub(super) faults: Arc<Faults>,
    /// The in-memory store that several brokers share. `None` for a single broker.
    pub(super) store: Option<Arc<dyn Backend>>,
    pub(super) events: mpsc::UnboundedSender<DevEvent>,
}

pub(super) struct DevBroker {
    pub(super) config: Config,
    pub(super) ports: Arc<Ports>,
    /// The broker's id. Like `addresses`, it is known only after the first start.
    pub(super) id: i32,
    /// The addresses of the broker's Kafka listeners.
    pub(super) addresses: Vec<SocketAddr>,
    /// Whether clients can reach the broker.
    pub(super) is_running: bool,
    process: Option<RunningBroker>,
}

struct RunningBroker {
    klamm: Arc<Klamm>,
    /// The task that forwards the broker's events. It holds the only other reference to `klamm`.
    watcher: EventForwarderTask,
}

struct EventForwarderTask(JoinHandle<()>);

impl Drop for EventForwarderTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl DevBroker {
    pub(super) fn new(config: Config, env: &Env) -> Self {
        let ports = Arc::new(Ports::new(Arc::clone(&env.net)));
        Self { config, ports, id: 0, addresses: Vec::new(), is_running: false, process: None }
    }

    pub(super) fn klamm(&self) -> Option<&Klamm> {
        self.process.as_ref().map(|process| &*process.klamm)
    }

    pub(super) async fn start(&mut self, shared: &SharedDevState) -> Result<(), DevError> {
        if self.process.is_some() {
            let opened = self.ports.open().await;
            opened.map_err(|error| DevError::Failed(format!("can't listen again: {error}")))?;
        } else {
            self.ports.release();
            let env = Env { net: Arc::clone(&self.ports) as _, ..shared.env.clone() };
            let store = shared.store.clone();
            let connect = move |url: &str| store.clone().map_or_else(|| stores::connect(url), Ok);
            let faults = Some(Arc::clone(&shared.faults));
            let klamm = Klamm::start_with_faults(self.config.clone(), env, &connect, faults).await?;
            let klamm = Arc::new(klamm);
            (self.id, self.addresses) = (klamm.id(), klamm.addresses().to_vec());
            let watcher =
                EventForwarderTask(tokio::spawn(forward_events(Arc::clone(&klamm), shared.events.clone())));
            self.process = Some(RunningBroker { klamm, watcher });
        }
        self.is_running = true;
        Ok(())
    }

    /// Hands the broker's partitions over and stops it. A single broker has the only copy of its data, so it just closes its ports.
    pub(super) async fn stop(&mut self, shared: &SharedDevState) {
        if shared.store.is_some()
            && let Some(klamm) = self.take_broker().await
        {
            klamm.hand_over().await;
            klamm.abort().await;
        }
        self.ports.close().await;
        self.is_running = false;
    }

    /// Stops the broker immediately. Its ports stay open, so new connections wait for the next start.
    pub(super) async fn abort(&mut self) {
        if let Some(klamm) = self.take_broker().await {
            klamm.abort().await;
        }
        self.ports.drop_connections(|_| true);
        self.is_running = false;
    }

    /// Stops the broker gracefully.
    pub(super) async fn shut_down(&mut self) {
        if let Some(klamm) = self.take_broker().await {
            klamm.stop().await;
        }
    }

    async fn take_broker(&mut self) -> Option<Klamm> {
        let RunningBroker { klamm, mut watcher } = self.process.take()?;
        watcher.0.abort();
        // An error only means that the task was aborted.
        let _ = (&mut watcher.0).await;
        Arc::into_inner(klamm)
    }
}

/// Forwards a broker's failure, reload requests and log filter changes as `DevEvent`s.
async fn forward_events(klamm: Arc<Klamm>, events: mpsc::UnboundedSender<DevEvent>) {
    let mut filter = klamm.log_filter();
    let mut event = DevEvent::LogFilter(filter.borrow_and_see().clone());
    loop {
        let is_last = matches!(event, DevEvent::Failed(_));
        if events.send(event).is_err() || is_last {
            return;
        }
        event = tokio::select! { biased;
            reason = klamm.failed() => DevEvent::Failed(reason),
            () = klamm.reload_asked() => DevEvent::ReloadAsked,
            Ok(()) = filter.changed() => DevEvent::LogFilter(filter.borrow_and_see().clone()),
        };
    }
}
