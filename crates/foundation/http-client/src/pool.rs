//! Idle connections that are kept for later requests to the same origin.

use std::time::Duration;

use parking_lot::Mutex;
use url::{Origin, Url};

use crate::connection::Connection;

/// The maximum idle time of a reused connection. Firewalls drop idle connections silently, so older ones are discarded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

struct IdleConnection {
    origin: Origin,
    connection: Connection,
    /// The monotonic time of the connection's last use.
    since: Duration,
}

pub(crate) struct Pool {
    capacity: usize,
    idle: Mutex<Vec<IdleConnection>>,
}

impl Pool {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, idle: Mutex::default() }
    }

    /// Removes and returns the most recently used connection to `server`.
    pub(crate) fn take(&self, server: &Url, now: Duration) -> Option<Connection> {
        let origin = server.origin();
        let mut idle = self.idle.lock();
        idle.retain(|entry| !entry.connection.is_closed() && now.saturating_sub(entry.since) < IDLE_TIMEOUT);
        let index = idle.iter().rposition(|entry| entry.origin == origin)?;
        Some(idle.remove(index).connection)
    }

    /// Keeps a connection whose response has been read completely, or closes it if the pool is full.
    pub(crate) fn put(&self, server: &Url, connection: Connection, now: Duration) {
        let mut idle = self.idle.lock();
        if idle.len() < self.capacity {
            idle.push(IdleConnection { origin: server.origin(), connection, since: now });
        }
    }
}
