//! One connection, served by one task. The task reads frames, starts calls and writes responses. On each wake-up it does everything that is
//! possible without waiting: it reads as much as its budget allows, and then writes all ready responses at once.
//!
//! At times no call may start, because one is running alone, too many are in flight, or responses are accumulating. The task then reads at
//! most one chunk ahead, so that it notices when the peer closes the connection. An idle connection holds no buffer.

mod answering;
mod deadline;
mod reading;

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use klamm_env::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tracing::{debug, info, warn};

use crate::{
    calls::InFlightCalls,
    close_reason::CloseReason,
    connection::deadline::Timer,
    framer::Framer,
    limits::{DRAIN_AFTER_PEER_CLOSE_MAX, LINGER_MAX, SOLE_CALL_AFTER_PEER_CLOSE_MAX},
    memory::RequestMemoryLease,
    outgoing::ResponseQueue,
    registry::{AdmittedConnection, ServerState},
    service::Session,
    signals::ServerCommand,
};

/// The maximum number of read and write rounds in one wake-up, before the task yields to other tasks.
const IO_ROUNDS_PER_WAKE_MAX: usize = 32;
/// Once this many bytes of responses are queued, they are written before more is read.
const FLUSH_THRESHOLD_BYTES: usize = 64 << 10;

/// A connection with all its state.
pub(crate) struct ConnectionDriver<S> {
    // The fields are dropped in this order: calls, session, socket, and last the connection's slot in the registry.
    calls: InFlightCalls,
    held: RequestMemoryLease,
    /// The time at which the partially received frame got a large buffer.
    reserved_since: Option<Duration>,
    session: S,
    stream: Box<dyn Connection>,
    framer: Framer,
    outgoing: ResponseQueue,
    calls_waker: Waker,
    timer: Timer,
    peer: SocketAddr,
    /// The monotonic time of the current wake-up.
    now: Duration,
    /// The time at which the peer's first bytes arrived.
    first_bytes_at: Option<Duration>,
    /// The time at which a connection without any bytes is closed, if connections are scarce then.
    silence_deadline: Duration,
    /// The last time at which bytes were read or written, or a call completed.
    last_active: Duration,
    /// The time since which the connection has been waiting for the rest of a frame, while the server was ready to read it.
    frame_since: Option<Duration>,
    had_frame: bool,
    /// Whether any response was written. Until then, the peer sees a TCP reset if this process exits, and clients retry after a reset.
    /// After a clean close without any response, franz-go would assume that SASL is missing, and fail its records.
    has_responded: bool,
    /// True if written bytes may still be in the stream's buffer.
    unflushed: bool,
    /// True once the peer will send nothing more.
    read_closed: bool,
    /// True once the peer can receive nothing more.
    write_closed: bool,
    /// Set when the connection starts closing. No more calls start after that.
    close_reason: Option<CloseReason>,
    /// The deadline by which a closing connection is dropped.
    close_deadline: Option<Duration>,
    admitted: AdmittedConnection,
}

impl<S: Session> ConnectionDriver<S> {
    pub(crate) fn new(
        stream: Box<dyn Connection>,
        session: S,
        admitted: AdmittedConnection,
        peer: SocketAddr,
    ) -> Self {
        let now = admitted.shared.clock.monotonic();
        stream.reset_at_end(true);
        Self {
            calls: InFlightCalls::default(),
            held: admitted.shared.memory.new_lease(),
            reserved_since: None,
            session,
            stream,
            framer: Framer::default(),
            outgoing: ResponseQueue::default(),
            calls_waker: Arc::clone(&admitted.signals).into(),
            timer: Timer::default(),
            peer,
            now,
            first_bytes_at: None,
            silence_deadline: now + admitted.shared.limits.first_request_max,
            last_active: now,
            frame_since: None,
            had_frame: false,
            has_responded: false,
            unflushed: false,
            read_closed: false,
            write_closed: false,
            close_reason: None,
            close_deadline: None,
            admitted,
        }
    }

    fn shared(&self) -> &ServerState {
        &self.admitted.shared
    }

    /// Serves the connection until it closes.
    pub(crate) async fn run(mut self) {
        let reason = poll_fn(|cx| self.step(cx)).await;
        reason.count(&self.shared().counters);
        self.log(&reason);
        // After a clean close, franz-go would assume that TLS or SASL is missing.
        if matches!(reason, CloseReason::Service(_)) && self.session.is_unavailable() {
            return self.stream.reset_at_end(true);
        }
        if !self.has_responded {
            if matches!(reason, CloseReason::Shutdown) {
                return;
            }
            self.stream.reset_at_end(false);
        }
        if reason.should_linger() && !self.write_closed {
            Box::pin(self.linger()).await;
        }
    }

    /// Logs the close, at a higher level if the peer misbehaved. The service logs its own refusals.
    fn log(&self, reason: &CloseReason) {
        let (connection, address) = (self.admitted.id, self.peer);
        let may_log = || self.shared().closed_log_limit.allows(self.now);
        match reason {
            CloseReason::BadLength(_) if may_log() => warn!(why = %reason, %address, "connection closed"),
            CloseReason::Slow | CloseReason::Stalled if may_log() => {
                info!(why = %reason, %address, "connection closed")
            }
            _ => debug!(connection, why = %reason, %address, "connection closed"),
        }
    }

    /// Shuts down the write half, and waits briefly for the peer to close its side.
    async fn linger(mut self) {
        self.calls.clear();
        self.held.set(0);
        let close = async {
            self.stream.shutdown().await?;
            let mut scratch = [0; 512];
            while self.stream.read(&mut scratch).await? > 0 {}
            io::Result::Ok(())
        };
        // The connection is dropped whether or not the peer closed in time.
        let _ = tokio::time::timeout(LINGER_MAX, close).await;
    }

    /// Handles one wake-up of the task. Returns `Ready` when the connection must close.
    fn step(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        self.admitted.signals.register(cx.waker());
        self.now = self.shared().clock.monotonic();
        match self.admitted.signals.command() {
            ServerCommand::Serve => {}
            ServerCommand::Drain => self.start_closing(CloseReason::Shutdown, None),
            ServerCommand::Kill => return Poll::Ready(CloseReason::Shutdown),
        }
        if let Poll::Ready(reason) = self.session.poll_closed(cx) {
            return Poll::Ready(CloseReason::Service(reason.into()));
        }
        let mut rounds = 0;
        loop {
            let mut progress = self.advance_calls();
            progress |= self.read(cx);
            if !progress || self.outgoing.bytes() >= FLUSH_THRESHOLD_BYTES {
                progress |= self.write(cx);
            }
            if self.is_finished() {
                return Poll::Ready(self.close_reason.take().unwrap_or(CloseReason::PeerClosed));
            }
            if !progress {
                break;
            }
            rounds += 1;
            if rounds == IO_ROUNDS_PER_WAKE_MAX {
                self.write(cx);
                cx.waker().wake_by_ref();
                break;
            }
        }
        self.wait_for_memory(cx);
        self.poll_timeouts(cx)
    }

    /// Handles the end of the peer's stream, or an I/O error. Requests that were already received get a grace period to complete.
    fn on_peer_closed(&mut self, error: Option<io::Error>) {
        self.read_closed = true;
        let only_parked =
            self.calls.has_exclusive_call() && self.calls.len() == 1 && !self.framer.has_buffered_frame();
        let grace = if only_parked { SOLE_CALL_AFTER_PEER_CLOSE_MAX } else { DRAIN_AFTER_PEER_CLOSE_MAX };
        self.limit_close_deadline(Some(grace));
        if let Some(error) = error {
            self.write_closed = true;
            self.outgoing.clear();
            debug!(connection = self.admitted.id, %error, address = %self.peer, "connection broken");
        }
    }

    /// Starts no more calls, and closes the connection once the in-flight calls have their responses or `grace` has elapsed.
    fn start_closing(&mut self, reason: CloseReason, grace: Option<Duration>) {
        if self.close_reason.is_none() {
            self.close_reason = Some(reason);
            self.limit_close_deadline(grace);
        }
    }

    fn limit_close_deadline(&mut self, grace: Option<Duration>) {
        let until = grace.map(|grace| self.now + grace);
        self.close_deadline = [self.close_deadline, until].into_iter().flatten().min();
    }

    /// Returns whether all calls and responses are finished, and no more requests will be handled.
    fn is_finished(&self) -> bool {
        let is_drained = self.calls.is_empty() && self.outgoing.is_empty();
        is_drained && (self.close_reason.is_some() || self.read_closed && !self.framer.has_buffered_frame())
    }
}
