//! The size limits and timeouts of connections between brokers. All brokers of a cluster should have the same limits.

use std::time::Duration;

/// The size limits and timeouts of a connection between brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a request or response body. A peer that sends a larger one is disconnected.
    pub body_bytes_max: usize,
    /// The maximum number of in-flight calls on one connection. Further calls wait.
    pub calls_max: usize,
    /// The maximum total size of the in-flight request bodies on one connection. A call that would exceed it waits, unless the call is
    /// small.
    pub calls_bytes_max: usize,
    /// The time limit for connecting and completing the handshake.
    pub connect_max: Duration,
    /// The connection is closed if the peer makes no progress for this long while a response is due or a write is blocked.
    pub silence_max: Duration,
    /// A connection without calls is closed after this time.
    pub idle_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes_max: 64 << 20,
            calls_max: 1024,
            calls_bytes_max: 128 << 20,
            connect_max: Duration::from_secs(2),
            silence_max: Duration::from_secs(2),
            idle_max: Duration::from_secs(60),
        }
    }
}

/// A body below this size does not count toward [`Limits::calls_bytes_max`], so that heartbeats do not wait for bulk transfers.
pub(crate) const UNCOUNTED_CALL_BYTES: usize = 4 << 10;
