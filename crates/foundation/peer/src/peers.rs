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
    frame::Outcome,
    handshake::ORDERED_SINCE,
    line::{Line, QueuedCall, Unsent},
};

/// So long after its end, nothing is known any more of a connection.
const FORGET: Duration = Duration::from_secs(10);

/// Calls other brokers, over one connection to each. It is made when it is needed. Dropping this closes all.
///
/// A large body holds up what comes after it on the connection. Use another `Peers` for bulk, so that heartbeats are on time.
pub struct Peers {
    env: Env,
    me: Member,
    lines: Mutex<BTreeMap<PeerAddress, Line>>,
}

impl Peers {
    /// For calls by broker `me`.
    pub fn new(env: Env, me: Member) -> Self {
        Self { env, me, lines: Mutex::default() }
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

    /// Calls a peer, and waits `within` that time for its answer. Calls to one peer may overtake each other.
    ///
    /// After a failure to connect, calls fail at once during a short pause. If the future is dropped, the call may still be
    /// carried out.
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

    /// Queues a call whose body is in pieces, which are written from where they are. It leaves before the calls that are queued
    /// after this returns. `within` counts from now.
    ///
    /// # Errors
    /// [`PeerError::NotSent`].
    pub async fn send(
        &self,
        peer: &PeerAddress,
        kind: u16,
        body: Vec<Bytes>,
        within: Duration,
    ) -> Result<PendingCall, PeerError> {
        let (size, max) = (body.iter().map(Bytes::len).sum::<usize>(), self.me.limits.body_bytes_max);
        if size > max {
            return Err(not_sent(peer, ConnectionError::BodyTooLarge { size, max }));
        }
        let body = Arc::new(Mutex::new(Some(body)));
        let due = self.env.clock.monotonic() + within;
        let mut deadline = Box::pin(sleep(within));
        let queued = tokio::select! { biased;
            queued = self.enqueue(peer, kind, size, &body, due) => queued,
            () = &mut deadline => Err(ConnectionError::CallTimeout(within)),
        };
        let (line, outcome) = queued.map_err(|cause| not_sent(peer, cause))?;
        Ok(PendingCall { peer: peer.clone(), line, body, outcome, within, deadline })
    }

    async fn enqueue(
        &self,
        peer: &PeerAddress,
        kind: u16,
        size: usize,
        body: &Unsent,
        due: Duration,
    ) -> Result<(Line, oneshot::Receiver<Outcome>), ConnectionError> {
        loop {
            let line = self.line(peer)?;
            let place = line.room.enter(size).await;
            let (answer, outcome) = oneshot::channel();
            // An error says that the connection ended while this call waited for its place.
            if line.calls.send(QueuedCall { kind, body: Arc::clone(body), due, answer, place }).await.is_ok()
            {
                return Ok((line, outcome));
            }
        }
    }

    /// The connection to a peer, new if need be; or why there is none now.
    fn line(&self, peer: &PeerAddress) -> Result<Line, ConnectionError> {
        let mut lines = self.lines.lock();
        let now = self.env.clock.monotonic();
        let mut failures = 0;
        if let Some(line) = lines.get(peer) {
            if !line.calls.is_closed() {
                return Ok(line.clone());
            }
            if let Some(end) = line.end() {
                if now < end.next {
                    return Err(end.why);
                }
                failures = end.failures;
            }
        }
        let is_known = |line: &Line| line.end().is_some_and(|end| now < end.next + FORGET);
        lines.retain(|_, line| !line.calls.is_closed() || is_known(line));
        let line = Line::open(self.env.clone(), self.me.clone(), peer.clone(), failures);
        lines.insert(peer.clone(), line.clone());
        Ok(line)
    }
}

/// A call that [`Peers::send`] has queued. If it is dropped, the call may still be carried out.
pub struct PendingCall {
    peer: PeerAddress,
    line: Line,
    body: Unsent,
    outcome: oneshot::Receiver<Outcome>,
    within: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl PendingCall {
    /// Whether the peer is known to take the calls of this connection in order. False until the connection is made.
    pub fn is_ordered(&self) -> bool {
        self.line.version.get().is_some_and(|version| *version >= ORDERED_SINCE)
    }

    /// Waits for the response. Cancel safe; not to be called again after it has returned.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn response(&mut self) -> Result<Bytes, PeerError> {
        let outcome = tokio::select! { biased;
            outcome = &mut self.outcome => outcome,
            () = &mut self.deadline => Ok(Outcome::Late),
        };
        let cause = match outcome {
            Ok(Outcome::Done(body)) => return Ok(body),
            Ok(Outcome::Refused(reason)) => return Err(PeerError::Refused(Refusal(reason))),
            Ok(Outcome::Late) => ConnectionError::CallTimeout(self.within),
            Err(_) => self.line.end().map_or(ConnectionError::Closed, |end| end.why),
        };
        let unsent = self.body.lock().take();
        Err(match unsent {
            Some(_) => not_sent(&self.peer, cause),
            None => PeerError::Unanswered(TransportError { peer: self.peer.clone(), cause }),
        })
    }
}

fn not_sent(peer: &PeerAddress, cause: ConnectionError) -> PeerError {
    PeerError::NotSent(Unreachable::Transport(TransportError { peer: peer.clone(), cause }))
}
