//! The registry of open connections. It enforces the total and per-address limits, and lets the server signal every connection.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use klamm_env::{Clock, LogLimit};
use tokio::sync::Notify;

use crate::{
    counters::{Counters, add},
    limits::{Limits, SCARCE_CONNECTIONS_PERCENT},
    memory::RequestMemory,
    signals::{ServerCommand, WakeSignals},
};

/// The state that all connections of a server share.
pub(crate) struct ServerState {
    pub(crate) limits: Limits,
    pub(crate) connections_max: AtomicUsize,
    pub(crate) connections_per_address_max: AtomicUsize,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) counters: Counters,
    pub(crate) memory: Arc<RequestMemory>,
    /// Rate limit for log lines about refused connections.
    pub(crate) refused_log_limit: LogLimit,
    /// Rate limit for log lines about connections that are closed because their peer misbehaved.
    pub(crate) closed_log_limit: LogLimit,
    open: Mutex<OpenConnections>,
    all_closed: Notify,
}

#[derive(Default)]
struct OpenConnections {
    next_id: u64,
    connections: BTreeMap<u64, Arc<WakeSignals>>,
    addresses: BTreeMap<IpAddr, usize>,
}

/// The limit that caused a connection to be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExceededConnectionLimit {
    Total,
    Address,
}

impl fmt::Display for ExceededConnectionLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Total => write!(f, "too many connections"),
            Self::Address => write!(f, "too many connections from this address"),
        }
    }
}

impl ServerState {
    pub(crate) fn new(limits: Limits, clock: Arc<dyn Clock>) -> Self {
        Self {
            connections_max: limits.connections_max.into(),
            connections_per_address_max: limits.connections_per_address_max.into(),
            memory: RequestMemory::new(limits.requests_bytes_max),
            limits,
            clock,
            counters: Counters::default(),
            refused_log_limit: LogLimit::for_client_events(),
            closed_log_limit: LogLimit::for_client_events(),
            open: Mutex::default(),
            all_closed: Notify::new(),
        }
    }

    fn connections(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection, unless there are too many.
    pub(crate) fn admit(
        self: &Arc<Self>,
        peer: SocketAddr,
    ) -> Result<AdmittedConnection, ExceededConnectionLimit> {
        let address = peer.ip().to_canonical();
        let mut open = self.connections();
        if open.connections.len() >= self.connections_max.load(Relaxed) {
            add(&self.counters.refused_total, 1);
            return Err(ExceededConnectionLimit::Total);
        }
        let from_address = open.addresses.entry(address).or_default();
        if *from_address >= self.connections_per_address_max.load(Relaxed) {
            add(&self.counters.refused_address, 1);
            return Err(ExceededConnectionLimit::Address);
        }
        *from_address += 1;
        let id = open.next_id;
        open.next_id += 1;
        let signals = Arc::new(WakeSignals::default());
        open.connections.insert(id, Arc::clone(&signals));
        drop(open);
        add(&self.counters.accepted, 1);
        add(&self.counters.open, 1);
        Ok(AdmittedConnection { id, address, signals, shared: Arc::clone(self) })
    }

    /// Sends a command to every open connection.
    pub(crate) fn broadcast(&self, command: ServerCommand) {
        self.connections().connections.values().for_each(|signals| signals.send_command(command));
    }

    /// Waits until no connection is open.
    pub(crate) async fn all_closed(&self) {
        loop {
            let closed = self.all_closed.notified();
            if self.connections().connections.is_empty() {
                return;
            }
            closed.await;
        }
    }
}

/// A connection's registration, which counts toward the connection limits until it is dropped.
pub(crate) struct AdmittedConnection {
    pub(crate) id: u64,
    pub(crate) signals: Arc<WakeSignals>,
    pub(crate) shared: Arc<ServerState>,
    address: IpAddr,
}

impl AdmittedConnection {
    /// Returns whether a limit that this connection counts toward is nearly reached.
    pub(crate) fn are_connections_scarce(&self) -> bool {
        let is_near = |count: usize, limit: &AtomicUsize| {
            count.saturating_mul(100) >= limit.load(Relaxed).saturating_mul(SCARCE_CONNECTIONS_PERCENT)
        };
        let open = self.shared.connections();
        is_near(open.connections.len(), &self.shared.connections_max)
            || is_near(open.addresses[&self.address], &self.shared.connections_per_address_max)
    }
}

impl Drop for AdmittedConnection {
    fn drop(&mut self) {
        let mut open = self.shared.connections();
        open.connections.remove(&self.id);
        let from_address = open.addresses.get_mut(&self.address).expect("an admitted address is counted");
        *from_address -= 1;
        if *from_address == 0 {
            open.addresses.remove(&self.address);
        }
        let empty = open.connections.is_empty();
        drop(open);
        decrement(&self.shared.counters.open);
        if empty {
            self.shared.all_closed.notify_waiters();
        }
    }
}

fn decrement(counter: &AtomicU64) {
    counter.fetch_sub(1, Relaxed);
}
