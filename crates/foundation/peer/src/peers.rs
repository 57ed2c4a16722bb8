//! Calls to other brokers.

use std::{collections::BTreeMap, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_env::Env;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep},
};

use crate::{
    Call, Member, PeerAddress, PeerError, Refusal, TransportError, Unreachable,
    error::ConnectionError,
    frame::CallOutcome,
    line::{PeerConnection, QueuedCall, UnsentBody},
};

/// A failed connection's state, including its failure count, is dropped this long after its backoff has expired.
const FAILED_CONNECTION_RETENTION: Duration = Duration::from_secs(10);

/// A client for calls to other brokers, with one connection to each, opened on demand. Dropping it closes all connections.
///
/// A large body delays the calls behind it on the same connection. Use a separate `Peers` for bulk transfers, so that heartbeats stay on
/// time.
pub struct Peers {
    env: Env,
    me: Member,
    connections: Mutex<BTreeMap<PeerAddress, PeerConnection>>,
}

impl Peers {
    /// Creates a client that authenticates as broker `me`. It opens no connection yet.
    pub fn new(env: Env, me: Member) -> Self {
        Self { env, me, connections: Mutex::default() }
    }

    /// Sends a typed request with [`Self::call`], and decodes the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn request<C: Call>(
        &self,
        _call: C,
        peer: &PeerAddress,
        request: &C::Request,
        within: Duration,
    ) -> Result<C::Response, PeerError> {
        C::decode_response(self.call(peer, C::KIND, C::encode_request(request), within).await?)
    }

    /// Calls a peer, and waits up to `within` for the response. Calls to the same peer may overtake each other.
    ///
    /// After a connection has failed, calls fail at once during a short backoff. If the future is dropped, the call may still be executed.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn call(
        &self,
        peer: &PeerAddress,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        self.send(peer, kind, vec![body], within).await?.response().await
    }

    /// Queues a call whose body consists of several buffers, which are written without being joined. The call is sent before any call that
    /// is queued after this method returns. The timeout `within` starts now.
    ///
    /// # Errors
    /// [`PeerError::NotSent`] if the call could not be queued.
    pub async fn send(
        &self,
        peer: &PeerAddress,
        kind: u16,
        body: Vec<Bytes>,
        within: Duration,
    ) -> Result<PendingCall, PeerError> {
        let (size, max) = (body.iter().map(Bytes::len).sum::<usize>(), self.me.limits.body_bytes_max);
        if size > max {
            return Err(not_sent_error(peer, ConnectionError::BodyTooLarge { size, max }));
        }
        let body = Arc::new(Mutex::new(Some(body)));
        let due = self.env.clock.monotonic() + within;
        let mut deadline = Box::pin(sleep(within));
        let queued = tokio::select! { biased;
            queued = self.enqueue(peer, kind, size, &body, due) => queued,
            () = &mut deadline => Err(ConnectionError::CallTimeout(within)),
        };
        let (connection, outcome) = queued.map_err(|cause| not_sent_error(peer, cause))?;
        Ok(PendingCall { peer: peer.clone(), connection, body, outcome, within, deadline })
    }

    async fn enqueue(
        &self,
        peer: &PeerAddress,
        kind: u16,
        size: usize,
        body: &UnsentBody,
        due: Duration,
    ) -> Result<(PeerConnection, oneshot::Receiver<CallOutcome>), ConnectionError> {
        loop {
            let connection = self.connection_to(peer)?;
            let permit = connection.limiter.acquire(size).await;
            let (responder, outcome) = oneshot::channel();
            // The send fails if the connection closed while this call waited for its permit. Then retry with a new connection.
            if connection
                .calls
                .send(QueuedCall { kind, body: Arc::clone(body), due, responder, permit })
                .await
                .is_ok()
            {
                return Ok((connection, outcome));
            }
        }
    }

    /// Returns the connection to `peer`, and opens one if necessary. During the backoff after a failure, returns that failure's error.
    fn connection_to(&self, peer: &PeerAddress) -> Result<PeerConnection, ConnectionError> {
        let mut connections = self.connections.lock();
        let now = self.env.clock.monotonic();
        let mut failures = 0;
        // A connection from before this side was bound is replaced, because its handshake has not compared the clusters.
        if let Some(connection) = connections.get(peer).filter(|open| open.cluster == self.me.cluster.id()) {
            if !connection.calls.is_closed() {
                return Ok(connection.clone());
            }
            if let Some(failure) = connection.failure() {
                if now < failure.reconnect_at {
                    return Err(failure.error);
                }
                failures = failure.failures;
            }
        }
        let has_recent_failure = |connection: &PeerConnection| {
            connection
                .failure()
                .is_some_and(|failure| now < failure.reconnect_at + FAILED_CONNECTION_RETENTION)
        };
        connections.retain(|_, connection| !connection.calls.is_closed() || has_recent_failure(connection));
        let connection = PeerConnection::open(self.env.clone(), self.me.clone(), peer.clone(), failures);
        connections.insert(peer.clone(), connection.clone());
        Ok(connection)
    }
}

/// A call that [`Peers::send`] has queued. If it is dropped, the call may still be executed.
pub struct PendingCall {
    peer: PeerAddress,
    connection: PeerConnection,
    body: UnsentBody,
    outcome: oneshot::Receiver<CallOutcome>,
    within: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl PendingCall {
    pub(crate) fn into_connection(self) -> PeerConnection {
        self.connection
    }

    /// Whether the peer is known to submit this connection's calls in order. False until the handshake is complete.
    pub fn is_ordered(&self) -> bool {
        self.connection.established.get().is_some()
    }

    /// Waits for the response. Cancel safe. It must not be called again after it has returned.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn response(&mut self) -> Result<Bytes, PeerError> {
        let outcome = tokio::select! { biased;
            outcome = &mut self.outcome => outcome,
            () = &mut self.deadline => Ok(CallOutcome::TimedOut),
        };
        let cause = match outcome {
            Ok(CallOutcome::Done(body)) => return Ok(body),
            Ok(CallOutcome::Refused(reason)) => return Err(PeerError::Refused(Refusal(reason))),
            Ok(CallOutcome::TimedOut) => ConnectionError::CallTimeout(self.within),
            Err(_) => self.connection.failure().map_or(ConnectionError::Closed, |failure| failure.error),
        };
        let unsent = self.body.lock().take();
        Err(match unsent {
            Some(_) => not_sent_error(&self.peer, cause),
            None => PeerError::NoResponse(TransportError { peer: self.peer.clone(), cause }),
        })
    }
}

fn not_sent_error(peer: &PeerAddress, cause: ConnectionError) -> PeerError {
    PeerError::NotSent(Unreachable::Transport(TransportError { peer: peer.clone(), cause }))
}
