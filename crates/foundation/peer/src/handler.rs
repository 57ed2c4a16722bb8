//! The handler of incoming calls, and the state that a server's connections share with it.

use std::{future::Future, net::SocketAddr, pin::Pin, sync::Arc};

use bytes::Bytes;
use klamm_env::{Clock, Entropy, LogLimit};
use klamm_model::BrokerId;

use crate::{Member, Refusal, shared_port::SharedPort};

/// The future of the response to a call that [`PeerHandler::submit`] has accepted.
pub type Response = Pin<Box<dyn Future<Output = Result<Bytes, Refusal>> + Send>>;

/// Handles the calls that other brokers send to a `PeerServer`.
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles a call from broker `from`. An error is sent to the caller as the reason for a refusal.
    ///
    /// Calls run concurrently, in no particular order. The future is dropped when the caller's timeout expires or the connection is lost,
    /// so work that must not be canceled halfway belongs in a task of its own. A long-polling handler should send an empty response before
    /// the timeout, so that the caller can distinguish an idle peer from an unreachable one.
    fn handle(
        &self,
        from: BrokerId,
        kind: u16,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, Refusal>> + Send;

    /// Starts a call whose order matters, or returns `None` to leave the call to [`Self::handle`].
    ///
    /// This method sees the calls of a connection in the order of [`crate::Peers::send`]. It runs on the connection's task, and must not
    /// block. The returned future is dropped under the same conditions as that of `handle`.
    fn submit(&self, _kind: u16, _body: &Bytes) -> Option<Response> {
        None
    }

    /// Receives the first call of each connection. The returned guard is dropped when the connection ends, before this side closes it.
    fn connection_guard(&self, _from: BrokerId, _kind: u16, _body: &Bytes) -> Option<Box<dyn Send>> {
        None
    }

    /// A hook for auditing, which receives each call with the caller's address before the call is handled.
    fn audit(&self, _address: &str, _kind: u16, _body: &Bytes) {}

    /// A hook for auditing, which receives the address of each caller that fails the handshake, and the reason.
    fn audit_refusal(&self, _address: SocketAddr, _why: &str) {}
}

/// The state that all connections of a server share.
pub(crate) struct ServerState<H> {
    pub(crate) me: Member,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) handler: H,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// The rate limit for log lines about refused connections.
    pub(crate) refusal_log_limit: LogLimit,
    /// Receives the connections that are addressed to another broker id, if the port is shared.
    pub(crate) port: Option<SharedPort>,
}
