//! The handler of incoming calls, and the state that a server's connections share with it.

use std::{future::Future, pin::Pin, sync::Arc};

use bytes::Bytes;
use klamm_env::{Clock, Entropy, LogLimit};
use klamm_model::BrokerId;

use crate::{Member, Refusal, shared_port::SharedPort};

/// The response to a call that [`PeerHandler::submit`] has taken.
pub type Response = Pin<Box<dyn Future<Output = Result<Bytes, Refusal>> + Send>>;

/// What answers calls of other brokers.
pub trait PeerHandler: Send + Sync + 'static {
    /// Answers a call of broker `from`; an error is a reason that the caller is told.
    ///
    /// Calls run at the same time, in no order. The future is dropped when the caller's time is over, and when the connection
    /// is lost: what must not end half-way belongs in a task of its own. A handler that waits for news should answer "none"
    /// before that, so that the caller can tell a quiet peer from a lost one.
    fn handle(
        &self,
        from: BrokerId,
        kind: u16,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, Refusal>> + Send;

    /// Takes a call whose order matters, or leaves it to [`Self::handle`].
    ///
    /// It sees the calls of a connection in the order of [`crate::Peers::send`], on the connection's task, and must not block.
    /// The response is dropped as the future of `handle` is.
    fn submit(&self, _kind: u16, _body: &Bytes) -> Option<Response> {
        None
    }

    /// Sees each call before it is handled, with the caller's address.
    fn audit(&self, _address: &str, _kind: u16, _body: &Bytes) {}
}

/// What the connections of a server share.
pub(crate) struct Shared<H> {
    pub(crate) me: Member,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) handler: H,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// Limits the log's lines about connections that are refused.
    pub(crate) refused_lines: LogLimit,
    /// Takes the connections that mean another id, if the port is shared.
    pub(crate) port: Option<SharedPort>,
}
