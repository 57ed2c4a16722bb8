//! The errors of calls and connections.

use std::{fmt, io, ops::RangeInclusive, time::Duration};

use klamm_machine::Corrupt;
use klamm_model::BrokerId;

use crate::{PeerAddress, frame::BadFrame};

/// The start of [`HelloError::NoCommonVersion`] in all releases. A refusal travels as text, so it is part of the protocol.
const VERSIONS_REFUSAL: &str = "it speaks versions";

/// The reason why a call failed. The variant shows whether the peer may have executed the call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was never sent, so the call was not executed and may be retried.
    #[error("not sent to {0}")]
    NotSent(Unreachable),
    /// The request was sent, but no response arrived. The call may have been executed, or may still be.
    #[error("no response from {0}")]
    NoResponse(TransportError),
    /// The peer's handler refused the call.
    #[error("{0}")]
    Refused(Refusal),
    /// The peer executed the call, but its response can't be decoded.
    #[error("{0}")]
    BadResponse(Corrupt),
}

impl PeerError {
    /// Returns whether the call was not sent because its address leads to a broker of another cluster.
    pub fn is_other_cluster(&self) -> bool {
        let cause = ConnectionError::Handshake(HandshakeError::OtherCluster);
        matches!(self, Self::NotSent(Unreachable::Transport(error)) if error.cause == cause)
    }

    /// Returns whether the call was not sent because the peer's release has no version of the protocol in common with this one.
    pub fn is_incompatible_release(&self) -> bool {
        let Self::NotSent(Unreachable::Transport(TransportError { cause, .. })) = self else { return false };
        matches!(cause, ConnectionError::Handshake(HandshakeError::RefusedByServer(reason)) if reason.starts_with(VERSIONS_REFUSAL))
    }

    /// Returns whether the call was not sent because the peer requires TLS.
    pub fn is_tls_required(&self) -> bool {
        let cause = ConnectionError::Handshake(HandshakeError::TlsRequired);
        matches!(self, Self::NotSent(Unreachable::Transport(error)) if error.cause == cause)
    }
}

/// Why a request was not sent. Each message names the recipient first, because it completes "not sent to".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    /// The connection to the peer failed, or could not accept the request.
    #[error("{0}")]
    Transport(TransportError),
    /// The cluster's metadata has no such broker.
    #[error("broker {0}: it is unknown")]
    UnknownBroker(BrokerId),
    /// The broker is fenced, or has left the cluster.
    #[error("broker {0}: it is not live")]
    NotLive(BrokerId),
    /// The call is for the controller, but no controller is known.
    #[error("the controller: none is known")]
    NoController,
    /// The call is for the broker that has this disk, but no such broker is known.
    #[error("the broker with disk {0:016x}: it is unknown")]
    UnknownDisk(u64),
}

/// A failure of the connection to one peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{peer}: {cause}")]
pub struct TransportError {
    pub(crate) peer: PeerAddress,
    pub(crate) cause: ConnectionError,
}

/// The reason that a handler gives for refusing a call. The protocol carries it as text.
///
/// Any error converts into it with `?`. That is why it does not implement [`std::error::Error`] itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(pub(crate) String);

impl Refusal {
    /// Creates a refusal with the text of `reason`.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }

    /// Whether the peer refused with `reason`. The wire has no error codes, so the text of a reason that callers test for is part of the
    /// protocol, and must never change.
    pub fn is(&self, reason: &dyn fmt::Display) -> bool {
        self.0 == reason.to_string()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<E: std::error::Error> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self::new(error)
    }
}

/// The refusal of a call whose number is not in the service's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this broker does not know calls of kind {0}; it has another version")]
pub struct UnknownKind(pub u16);

/// The reason why a connection closed, or could not carry a call. In the messages, "it" is the peer, which the enclosing message names.
///
/// I/O errors are stored as text, because every call on a connection gets a copy of the error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("{0}")]
    Io(String),
    #[error("{0}")]
    Handshake(HandshakeError),
    #[error("{0}")]
    Frame(BadFrame),
    #[error("a body of {size} bytes is above the limit of {max}")]
    BodyTooLarge { size: usize, max: usize },
    #[error("no connection within {0:?}")]
    ConnectTimeout(Duration),
    #[error("timed out after {0:?}")]
    CallTimeout(Duration),
    #[error("it was silent for {0:?} with a response pending")]
    ReadTimeout(Duration),
    #[error("it accepted no bytes for {0:?}")]
    WriteTimeout(Duration),
    #[error("it accepts no more bytes")]
    WriteZero,
    #[error("it responded to call {0}, which is not pending")]
    UnexpectedResponse(u64),
    #[error("it closed the connection")]
    ClosedByPeer,
    #[error("the connection was closed")]
    Closed,
    #[error("idle")]
    Idle,
    #[error("the connection has finished")]
    Finished,
    /// A handler panicked with this message.
    #[error("a handler failed: {0}")]
    HandlerPanicked(String),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

/// The reason why a handshake failed, on either side.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("the handshake was interrupted: {0}")]
    Io(String),
    #[error("no handshake within {0:?}")]
    Timeout(Duration),
    /// The client sent nothing, as a port check does, or tried TLS at a port without it.
    #[error("it sent no hello")]
    Probe,
    #[error(
        "it requires TLS; give this side a certificate and a listener with TLS too, or set peer.ssl=optional there"
    )]
    TlsRequired,
    #[error("it speaks another protocol")]
    OtherProtocol,
    /// The server refused the hello. Holds the server's [`HelloError`], which arrives as text.
    #[error("it refused: {}", .0.escape_debug())]
    RefusedByServer(String),
    #[error("it does not know this cluster's secret; it may belong to another cluster")]
    BadServerProof,
    #[error("it belongs to another cluster; was an address reused?")]
    OtherCluster,
    #[error("it chose version {0}, which was not offered")]
    VersionNotOffered(u16),
    #[error("broker {from} was refused: {reason}")]
    RefusedClient { from: BrokerId, reason: HelloError },
    #[error("broker {from} sent no proof; does it use a different secret? {io_error}")]
    NoClientProof { from: BrokerId, io_error: String },
    #[error("it claims to be broker {0}, but does not know the secret")]
    BadClientProof(BrokerId),
    /// The connection is for the second server of a shared port, whose backlog is full.
    #[error("this broker does not accept calls yet")]
    NotReady,
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

/// The reason why a server refuses a client's hello.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("this is broker {me}, not broker {wanted}")]
    WrongBroker { me: BrokerId, wanted: BrokerId },
    #[error(
        "{VERSIONS_REFUSAL} {} to {}, this broker {} to {}; upgrade the older one",
        .theirs.start(), .theirs.end(), .ours.start(), .ours.end()
    )]
    NoCommonVersion { theirs: RangeInclusive<u16>, ours: RangeInclusive<u16> },
}
