//! The accepting task, and the server's end.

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
    calls::guard,
    connection::Driver,
    counters::{Counts, add},
    limits::Limits,
    registry::{Admitted, Shared},
    service::{Ends, Service},
    signals::Order,
};

/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(5), Duration::from_secs(1));
/// A connection that the service does not want is closed after this time (Kafka's `quota.window.size.seconds`).
const REFUSED_HOLD: Duration = Duration::from_secs(1);

/// A server: one task accepts at each listener, and one serves each connection. Dropping it closes all at once.
pub struct Server {
    shared: Arc<Shared>,
    accepting: Mutex<Vec<JoinHandle<()>>>,
    local: Vec<SocketAddr>,
}

impl Server {
    /// Serves each listener's service, in tasks of the current runtime. The limits are for all listeners together. Fails when a
    /// listener has no address.
    pub fn start<S: Service>(
        listeners: Vec<(Box<dyn Listener>, Arc<S>)>,
        limits: Limits,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let local =
            listeners.iter().map(|(listener, _)| listener.local_address()).collect::<io::Result<Vec<_>>>()?;
        let shared = Arc::new(Shared::new(limits, clock));
        let accept = |((listener, service), local): ((_, _), &SocketAddr)| {
            tokio::spawn(accept(listener, service, Arc::clone(&shared), *local))
        };
        let accepting = listeners.into_iter().zip(&local).map(accept).collect();
        Ok(Self { shared, accepting: Mutex::new(accepting), local })
    }

    /// The memory of the requests under way.
    pub fn request_memory(&self) -> &klamm_env::MemoryPool {
        &self.shared.memory.pool
    }

    /// Where it listens, in the order of the listeners.
    pub fn local_addresses(&self) -> &[SocketAddr] {
        &self.local
    }

    /// Lets so many connections in from now on, in all and from one address. Open ones stay.
    pub fn set_connections_max(&self, total: usize, per_address: usize) {
        self.shared.connections_max.store(total, Relaxed);
        self.shared.connections_per_address_max.store(per_address, Relaxed);
    }

    /// What it counted.
    pub fn counts(&self) -> Counts {
        self.shared.counters.read()
    }

    /// Logs how many lines about refused and closed connections were left out until now, if any. To be called now and then.
    pub fn log_left_out(&self, now: Duration) {
        if let Some(count) = self.shared.refused_lines.take_suppressed(now) {
            info!(count, "more connections were refused, not logged one by one");
        }
        if let Some(count) = self.shared.closed_lines.take_suppressed(now) {
            info!(count, "more connections were closed, not logged one by one");
        }
    }

    /// Stops accepting and reading, lets the calls under way be answered for at most `grace`, then closes.
    pub async fn shutdown(&self, grace: Duration) {
        let accepting = std::mem::take(&mut *self.accepting.lock().unwrap_or_else(PoisonError::into_inner));
        for accepting in accepting {
            accepting.abort();
            // An error says that it was aborted.
            let _ = accepting.await;
        }
        self.shared.give(Order::Drain);
        if tokio::time::timeout(grace, self.shared.all_closed()).await.is_err() {
            self.shared.give(Order::Kill);
            self.shared.all_closed().await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let accepting = self.accepting.lock().unwrap_or_else(PoisonError::into_inner);
        accepting.iter().for_each(JoinHandle::abort);
        drop(accepting);
        self.shared.give(Order::Kill);
    }
}

async fn accept<S: Service>(
    listener: Box<dyn Listener>,
    service: Arc<S>,
    shared: Arc<Shared>,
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
                if shared.refused_lines.allows(shared.clock.monotonic()) {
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
    shared: &Arc<Shared>,
    listener: SocketAddr,
) {
    let Ok(peer) = connection.peer_address() else {
        return debug!("a connection was gone before it was accepted");
    };
    let admitted: Admitted = match shared.admit(peer) {
        Ok(admitted) => admitted,
        Err(refused) => {
            if shared.refused_lines.allows(shared.clock.monotonic()) {
                warn!(why = %refused, address = %peer, "connection refused");
            }
            return;
        }
    };
    let local = connection.local_address().unwrap_or(listener);
    let ends = Ends { connection: admitted.id, local, peer };
    match guard(|| service.may_connect(peer.ip()).then(|| service.open(ends))) {
        Ok(None) => {
            add(&shared.counters.refused_rate, 1);
            if shared.refused_lines.allows(shared.clock.monotonic()) {
                warn!(why = "too many new connections from this address", address = %peer, "connection refused");
            }
            // It keeps its place meanwhile: who tries again at once is slowed down.
            tokio::spawn(async move {
                tokio::time::sleep(REFUSED_HOLD).await;
                drop((connection, admitted));
            });
        }
        Ok(Some(session)) => {
            tokio::spawn(Driver::new(connection, session, admitted, peer).run());
        }
        Err(panic) => {
            add(&shared.counters.panics, 1);
            error!(panic = %panic.0, address = %peer, "opening a session panicked");
        }
    }
}
