//! The server: its accept loops and its shutdown.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};

use klamm_env::{Backoff, Clock, Connection, Listener};
use tokio::task::JoinHandle;
use tracing::{debug, error, info, warn};

use crate::{
    calls::catch_panic,
    connection::ConnectionDriver,
    counters::{Counts, add},
    limits::Limits,
    registry::{AdmittedConnection, ServerState},
    service::{ConnectionInfo, Service},
    signals::ServerCommand,
};

/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(5), Duration::from_secs(1));
/// How long a connection that the service refused stays open before it is closed (Kafka's `quota.window.size.seconds`).
const REFUSED_CLOSE_DELAY: Duration = Duration::from_secs(1);

/// A TCP server, with one accept task per listener and one task per connection. Dropping it closes all connections at once.
pub struct Server {
    shared: Arc<ServerState>,
    accept_tasks: Mutex<Vec<JoinHandle<()>>>,
    local: Vec<SocketAddr>,
}

impl Server {
    /// Starts serving each listener with its service, in tasks of the current runtime. The limits apply to all listeners together. Fails if
    /// a listener has no local address.
    pub fn start<S: Service>(
        listeners: Vec<(Box<dyn Listener>, Arc<S>)>,
        limits: Limits,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let local =
            listeners.iter().map(|(listener, _)| listener.local_address()).collect::<io::Result<Vec<_>>>()?;
        let shared = Arc::new(ServerState::new(limits, clock));
        let accept = |((listener, service), local): ((_, _), &SocketAddr)| {
            tokio::spawn(accept(listener, service, Arc::clone(&shared), *local))
        };
        let accepting = listeners.into_iter().zip(&local).map(accept).collect();
        Ok(Self { shared, accept_tasks: Mutex::new(accepting), local })
    }

    /// Returns the memory pool to which in-flight requests are charged.
    pub fn request_memory(&self) -> &klamm_env::MemoryPool {
        &self.shared.memory.pool
    }

    /// Returns the bound addresses, in the order of the listeners.
    pub fn local_addresses(&self) -> &[SocketAddr] {
        &self.local
    }

    /// Changes the total and per-address connection limits. Connections that are already open stay open.
    pub fn set_connections_max(&self, total: usize, per_address: usize) {
        self.shared.connections_max.store(total, Relaxed);
        self.shared.connections_per_address_max.store(per_address, Relaxed);
    }

    /// Returns a snapshot of the server's counters.
    pub fn counts(&self) -> Counts {
        self.shared.counters.read()
    }

    /// Logs how many lines about refused and closed connections the rate limits have suppressed, if any. Call it periodically.
    pub fn log_suppressed(&self, now: Duration) {
        if let Some(count) = self.shared.refused_log_limit.take_suppressed(now) {
            info!(count, "more connections were refused, not logged one by one");
        }
        if let Some(count) = self.shared.closed_log_limit.take_suppressed(now) {
            info!(count, "more connections were closed, not logged one by one");
        }
    }

    /// Stops accepting and reading, waits up to `grace` for in-flight calls to respond, then closes all connections.
    pub async fn shutdown(&self, grace: Duration) {
        let accepting =
            std::mem::take(&mut *self.accept_tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for accepting in accepting {
            accepting.abort();
            // An error only means that the task was aborted.
            let _ = accepting.await;
        }
        self.shared.broadcast(ServerCommand::Drain);
        if tokio::time::timeout(grace, self.shared.all_closed()).await.is_err() {
            self.shared.broadcast(ServerCommand::Kill);
            self.shared.all_closed().await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let accepting = self.accept_tasks.lock().unwrap_or_else(PoisonError::into_inner);
        accepting.iter().for_each(JoinHandle::abort);
        drop(accepting);
        self.shared.broadcast(ServerCommand::Kill);
    }
}

async fn accept<S: Service>(
    listener: Box<dyn Listener>,
    service: Arc<S>,
    shared: Arc<ServerState>,
    local: SocketAddr,
) {
    let mut failures = 0u32;
    loop {
        match listener.accept().await {
            Ok(connection) => {
                failures = 0;
                admit(connection, &*service, &shared, local);
            }
            Err(error) => {
                add(&shared.counters.accept_errors, 1);
                if shared.refused_log_limit.allows(shared.clock.monotonic()) {
                    warn!(%error, "cannot accept connections; trying again");
                }
                failures = failures.saturating_add(1);
                tokio::time::sleep(ACCEPT_BACKOFF.delay(failures)).await;
            }
        }
    }
}

fn admit<S: Service>(
    connection: Box<dyn Connection>,
    service: &S,
    shared: &Arc<ServerState>,
    listener: SocketAddr,
) {
    let Ok(peer) = connection.peer_address() else {
        return debug!("a connection was gone before it was accepted");
    };
    let admitted: AdmittedConnection = match shared.admit(peer) {
        Ok(admitted) => admitted,
        Err(refused) => {
            if shared.refused_log_limit.allows(shared.clock.monotonic()) {
                warn!(why = %refused, address = %peer, "connection refused");
            }
            return;
        }
    };
    let local = connection.local_address().unwrap_or(listener);
    let info = ConnectionInfo { connection: admitted.id, local, peer };
    match catch_panic(|| service.may_connect(peer.ip()).then(|| service.open(info))) {
        Ok(None) => {
            add(&shared.counters.refused_rate, 1);
            if shared.refused_log_limit.allows(shared.clock.monotonic()) {
                warn!(why = "too many new connections from this address", address = %peer, "connection refused");
            }
            // The connection counts toward the limits during the delay, which slows down a client that reconnects at once.
            tokio::spawn(async move {
                tokio::time::sleep(REFUSED_CLOSE_DELAY).await;
                drop((connection, admitted));
            });
        }
        Ok(Some(session)) => {
            tokio::spawn(ConnectionDriver::new(connection, session, admitted, peer).run());
        }
        Err(panic) => {
            add(&shared.counters.panics, 1);
            error!(panic = %panic.0, address = %peer, "opening a session panicked");
        }
    }
}
