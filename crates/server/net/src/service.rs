//! What the broker implements: a session for each connection, a call for each frame.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    pin::Pin,
};

use bytes::Bytes;

/// The two ends of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ends {
    /// The connection's number, unique in its server and rising.
    pub connection: u64,
    /// This end, as the peer reached it.
    pub local: SocketAddr,
    /// The other end.
    pub peer: SocketAddr,
}

/// Opens sessions.
pub trait Service: Send + Sync + 'static {
    /// What a connection's state is kept in.
    type Session: Session;

    /// Whether one more connection from this address is served now; else it is closed after a moment. Must not wait.
    fn may_connect(&self, _address: IpAddr) -> bool {
        true
    }

    /// A connection was accepted. Must not wait.
    fn open(&self, ends: Ends) -> Self::Session;
}

/// A connection's state. Dropped when the connection is gone, after its calls.
pub trait Session: Send + 'static {
    /// The peer showed a certificate for this name. Comes before the first call.
    fn has_certificate(&mut self, _subject: &str) {}

    /// Handles a frame, without its length of four bytes. Frames arrive in order. A frame of 4 KiB or more
    /// has its own allocation, and was read from the socket directly into it.
    ///
    /// This is not called while an earlier call runs alone. So the state that such a call changed is visible
    /// here.
    fn call(&mut self, frame: Bytes) -> Call;

    /// Bytes that the calls under way keep in memory beside their frames; they count as frames do
    /// ([`Limits::in_flight_bytes_max`](crate::Limits)).
    fn extra_bytes(&self) -> usize {
        0
    }

    /// Whether the peer still has to say who it is. It has [`Limits::login_max`](crate::Limits) for that.
    fn is_before_login(&self) -> bool {
        false
    }

    /// A longer frame is an error now, in bytes; [`Limits::frame_bytes_max`](crate::Limits) holds all the same.
    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// The future of an answer.
pub type AnswerFuture = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// What a frame started.
pub struct Call {
    /// Whether it runs beside the calls before and after it that overlap too. Otherwise it is first polled when all
    /// earlier answers are ready, and nothing after it is called before its own answer is.
    pub overlaps: bool,
    /// The answer. A call that overlaps is polled once before the next frame is called, so what it does in
    /// its first poll happens in order of arrival. Dropped unfinished when the connection ends.
    pub answer: AnswerFuture,
}

/// What goes back to the peer.
#[derive(Debug)]
pub enum Answer {
    /// A complete frame with its four length bytes, in segments that are written without being copied.
    Frame(Vec<Bytes>),
    /// Nothing (`acks=0`).
    Nothing,
    /// Close the connection once the earlier answers are written. The reason is logged at DEBUG.
    Close(Cow<'static, str>),
}

impl Answer {
    /// Close the connection, and why.
    pub fn close(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Close(reason.into())
    }
}
