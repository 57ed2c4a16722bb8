//! The server's limits. The defaults are Kafka's where Kafka has them.

use std::time::Duration;

/// Limits on the time and memory of each connection, and of all connections together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The largest frame (`socket.request.max.bytes`).
    pub frame_bytes_max: usize,
    /// The maximum number of open connections. A connection beyond it is closed at once.
    pub connections_max: usize,
    /// The maximum number of open connections from one IP address.
    pub connections_per_address_max: usize,
    /// A connection without traffic and without in-flight calls is closed after this time (`connections.max.idle.ms`). So is one whose peer
    /// reads none of its responses.
    pub idle_max: Duration,
    /// The time within which a frame that has started must be complete. Each 4 KiB received extends it by a second, so a slow upload
    /// succeeds but a trickled header times out. While connections are scarce, one that has sent nothing for this long is closed too.
    pub first_request_max: Duration,
    /// The time after its first bytes within which a peer must authenticate, if it has to.
    pub login_max: Duration,
    /// The maximum number of in-flight calls per connection. Reading pauses at this limit.
    pub in_flight_max: usize,
    /// The maximum total frame bytes of one connection's in-flight calls. A frame that would exceed it waits, unless no other call is in
    /// flight.
    pub in_flight_bytes_max: usize,
    /// The maximum total frame bytes of in-flight calls across all connections. Once it is reached, large frames wait.
    pub requests_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            frame_bytes_max: 104_857_600,
            connections_max: 20_000,
            connections_per_address_max: 10_000,
            idle_max: Duration::from_secs(600),
            first_request_max: Duration::from_secs(10),
            login_max: Duration::from_secs(20),
            in_flight_max: 64,
            in_flight_bytes_max: 64 << 20,
            requests_bytes_max: usize::MAX,
        }
    }
}

/// Connections are scarce once this share of the total limit, or of their address's limit, is in use.
pub(crate) const SCARCE_CONNECTIONS_PERCENT: usize = 80;
/// The minimum rate at which a partially received frame must arrive.
pub(crate) const FRAME_BYTES_PER_SECOND_MIN: usize = 4096;
/// No further call starts while more than this many response bytes are waiting to be written.
pub(crate) const OUTGOING_BYTES_MAX: usize = 1 << 20;
/// No further call starts while more than this many response segments are waiting to be written.
pub(crate) const OUTGOING_SEGMENTS_MAX: usize = 1024;
/// How long calls may continue after the peer closed its side, so that requests it already sent are not lost.
pub(crate) const DRAIN_AFTER_PEER_CLOSE_MAX: Duration = Duration::from_secs(10);
/// How long a call that runs alone may continue after the peer closed its side, if no other request is pending.
pub(crate) const SOLE_CALL_AFTER_PEER_CLOSE_MAX: Duration = Duration::from_secs(1);
/// How long to wait for the peer to close after the server has closed its side. Closing a socket with unread data would reset the
/// connection, and the last responses might be lost.
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(500);
