//! The traits that the broker implements: a session for each connection, and a call for each frame.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;

/// The id and the two socket addresses of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionInfo {
    /// The connection's id, which is unique and increasing within its server.
    pub connection: u64,
    /// The local address that the peer connected to.
    pub local: SocketAddr,
    /// The peer's address.
    pub peer: SocketAddr,
}

/// Opens a session for each accepted connection.
pub trait Service: Send + Sync + 'static {
    /// The per-connection state.
    type Session: Session;

    /// Whether a new connection from this address is allowed now. If not, it is closed after a short delay. Must not block.
    fn may_connect(&self, _address: IpAddr) -> bool {
        true
    }

    /// Creates the session of an accepted connection. Must not block.
    fn open(&self, info: ConnectionInfo) -> Self::Session;
}

/// A connection's state. It is dropped when the connection closes, after its calls.
pub trait Session: Send + 'static {
    /// Notifies the session that the peer presented a certificate with this subject. Called before the first frame is handled.
    fn on_peer_certificate(&mut self, _subject: &str) {}

    /// Handles a frame, without its four-byte length prefix. Frames arrive in order. A frame of 4 KiB or more has its own allocation, and
    /// was read from the socket directly into it.
    ///
    /// This is not called while an earlier call runs alone, so any state that such a call changed is visible here.
    fn call(&mut self, frame: Bytes) -> Call;

    /// Returns the bytes that in-flight calls hold in addition to their frames. They count toward
    /// [`Limits::in_flight_bytes_max`](crate::Limits).
    fn extra_bytes(&self) -> usize {
        0
    }

    /// Returns the reason once the service wants the connection closed, without waiting for its calls.
    fn poll_closed(&mut self, _context: &mut Context<'_>) -> Poll<&'static str> {
        Poll::Pending
    }

    /// Whether the service wants its peers to go elsewhere. A connection that it closes then ends with a TCP reset, as after a crash.
    fn is_unavailable(&self) -> bool {
        false
    }

    /// Whether the peer still has to authenticate. It must do so within [`Limits::login_max`](crate::Limits).
    fn is_before_login(&self) -> bool {
        false
    }

    /// Whether the next frame may be empty, as a bare SASL token may be.
    fn allows_empty_frame(&self) -> bool {
        false
    }

    /// Returns the longest frame that the session currently accepts, in bytes. [`Limits::frame_bytes_max`](crate::Limits) applies as well.
    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// The future that produces a call's response.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

/// The handling of one request frame.
pub struct Call {
    /// Whether the call runs concurrently with adjacent calls that also overlap. Otherwise it runs alone: it is first polled when all
    /// earlier responses are ready, and no later frame is handled until its own response is ready.
    pub overlaps: bool,
    /// The response. A call that overlaps is polled once before the next frame is handled, so the work of its first poll happens in order
    /// of arrival. The future is dropped unfinished if the connection closes.
    pub response: ResponseFuture,
}

/// The outcome of a call, which decides what the peer receives.
#[derive(Debug)]
pub enum Response {
    /// A complete frame with its four-byte length prefix, in segments that are written without being copied.
    Frame(Vec<Bytes>),
    /// No response is sent (`acks=0`).
    Nothing,
    /// Close the connection once the earlier responses are written. The reason is logged at DEBUG.
    Close(Cow<'static, str>),
}

impl Response {
    /// Creates a response that closes the connection for `reason`.
    pub fn close(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Close(reason.into())
    }
}
