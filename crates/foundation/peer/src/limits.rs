//! What a connection between brokers may take. All brokers of a cluster should have the same limits.

use std::time::Duration;

/// What a connection between brokers may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The largest body of a call or an answer. A peer that sends a larger one is cut off.
    pub body_bytes_max: usize,
    /// Calls under way on one connection; the next one waits.
    pub calls_max: usize,
    /// Bytes of their bodies; a call that would go above waits, unless it is small.
    pub calls_bytes_max: usize,
    /// A connection must be made, and both ends must be known to each other, within this time.
    pub connect_max: Duration,
    /// A peer that owes an answer, or must take bytes, and moves none for so long is given up.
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

/// A body below this size does not count for [`Limits::calls_bytes_max`]: a heartbeat waits for no bulk.
pub(crate) const SMALL_BYTES: usize = 4 << 10;
