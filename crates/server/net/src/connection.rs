//! One connection, served by one task. The task reads frames, starts calls and writes answers. Each time it
//! wakes up, it does everything that is possible without waiting: it reads as much as there is room for, and
//! then writes all answers that are ready at once.
//!
//! Sometimes no call may start: one runs alone, too many are in progress, or answers accumulate. The task
//! then reads at most one piece ahead, so that it notices when the peer closes the connection. An idle
//! connection holds no buffer.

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
    calls::Calls,
    close_reason::CloseReason,
    connection::deadline::Timer,
    framer::Framer,
    limits::{DRAIN_MAX, LINGER_MAX, PARKED_AFTER_CLOSE_MAX},
    memory::HeldBytes,
    outgoing::Outgoing,
    registry::{Admitted, Shared},
    service::Session,
    signals::ServerCommand,
};

/// So often a wake-up goes round before other tasks get their turn.
const ROUNDS_MAX: usize = 32;
/// With so many bytes of answers waiting they are written before more is read.
const WRITE_AT_BYTES: usize = 64 << 10;

/// A connection with all its state.
pub(crate) struct Driver<S> {
    // The order of the fields is the order in which they are dropped: calls, session, socket, then the place.
    calls: Calls,
    held: HeldBytes,
    /// When the frame under way got a large buffer.
    reserved_since: Option<Duration>,
    session: S,
    stream: Box<dyn Connection>,
    framer: Framer,
    outgoing: Outgoing,
    calls_waker: Waker,
    timer: Timer,
    peer: SocketAddr,
    /// This wake-up's time.
    now: Duration,
    opened: Duration,
    /// When bytes last moved, or a call was answered.
    active: Duration,
    /// Since when a frame is under way or waited for without a hindrance on our side.
    frame_since: Option<Duration>,
    had_frame: bool,
    /// Whether anything was written. Until then, the peer sees a reset if this process ends: clients try again after one. After the
    /// end of a stream that never had an answer, franz-go takes it that SASL is missing, and gives records up.
    has_answered: bool,
    /// What was written may sit in a buffer of the stream's.
    unflushed: bool,
    /// The peer sends nothing more.
    ended: bool,
    /// The peer receives nothing more.
    broken: bool,
    /// Why no more calls start.
    close_reason: Option<CloseReason>,
    /// When a connection that ends is dropped at the latest.
    until: Option<Duration>,
    admitted: Admitted,
}

impl<S: Session> Driver<S> {
    pub(crate) fn new(stream: Box<dyn Connection>, session: S, admitted: Admitted, peer: SocketAddr) -> Self {
        let now = admitted.shared.clock.monotonic();
        stream.reset_at_end(true);
        Self {
            calls: Calls::default(),
            held: admitted.shared.memory.hold(),
            reserved_since: None,
            session,
            stream,
            framer: Framer::default(),
            outgoing: Outgoing::default(),
            calls_waker: Arc::clone(&admitted.signals).into(),
            timer: Timer::default(),
            peer,
            now,
            opened: now,
            active: now,
            frame_since: None,
            had_frame: false,
            has_answered: false,
            unflushed: false,
            ended: false,
            broken: false,
            close_reason: None,
            until: None,
            admitted,
        }
    }

    fn shared(&self) -> &Shared {
        &self.admitted.shared
    }

    /// Serves the connection to its end.
    pub(crate) async fn run(mut self) {
        let reason = poll_fn(|cx| self.step(cx)).await;
        reason.count(&self.shared().counters);
        self.log(&reason);
        if !self.has_answered {
            if matches!(reason, CloseReason::Shutdown) {
                return;
            }
            self.stream.reset_at_end(false);
        }
        if reason.lingers() && !self.broken {
            Box::pin(self.linger()).await;
        }
    }

    /// What the peer did wrong is told to whoever runs the server. The service tells itself what it refused.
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

    /// Closes our end and waits a little for the peer to close its own.
    async fn linger(mut self) {
        self.calls.clear();
        self.held.set(0);
        let close = async {
            self.stream.shutdown().await?;
            let mut scratch = [0; 512];
            while self.stream.read(&mut scratch).await? > 0 {}
            io::Result::Ok(())
        };
        // Whether or not the peer closed in time: it is over.
        let _ = tokio::time::timeout(LINGER_MAX, close).await;
    }

    /// One wake-up.
    fn step(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        self.admitted.signals.register(cx.waker());
        self.now = self.shared().clock.monotonic();
        match self.admitted.signals.command() {
            ServerCommand::Serve => {}
            ServerCommand::Drain => self.end(CloseReason::Shutdown, None),
            ServerCommand::Kill => return Poll::Ready(CloseReason::Shutdown),
        }
        let mut rounds = 0;
        loop {
            let mut progress = self.advance_calls();
            progress |= self.read(cx);
            if !progress || self.outgoing.bytes() >= WRITE_AT_BYTES {
                progress |= self.write(cx);
            }
            if self.is_over() {
                return Poll::Ready(self.close_reason.take().unwrap_or(CloseReason::PeerClosed));
            }
            if !progress {
                break;
            }
            rounds += 1;
            if rounds == ROUNDS_MAX {
                self.write(cx);
                cx.waker().wake_by_ref();
                break;
            }
        }
        self.wait_for_memory(cx);
        self.check_time(cx)
    }

    /// The peer sends nothing more. What it asked for before goes on for a while.
    fn peer_ended(&mut self, error: Option<io::Error>) {
        self.ended = true;
        let only_parked = self.calls.barred() && self.calls.len() == 1 && !self.framer.has_buffered_frame();
        let grace = if only_parked { PARKED_AFTER_CLOSE_MAX } else { DRAIN_MAX };
        self.last_until(Some(grace));
        if let Some(error) = error {
            self.broken = true;
            self.outgoing.clear();
            debug!(connection = self.admitted.id, %error, address = %self.peer, "connection broken");
        }
    }

    /// Starts no more calls, and closes when those under way are answered or `grace` is over.
    fn end(&mut self, reason: CloseReason, grace: Option<Duration>) {
        if self.close_reason.is_none() {
            self.close_reason = Some(reason);
            self.last_until(grace);
        }
    }

    fn last_until(&mut self, grace: Option<Duration>) {
        let until = grace.map(|grace| self.now + grace);
        self.until = [self.until, until].into_iter().flatten().min();
    }

    /// Whether all that can be done is done, and nothing more will come.
    fn is_over(&self) -> bool {
        let answered = self.calls.is_empty() && self.outgoing.is_empty();
        answered && (self.close_reason.is_some() || self.ended && !self.framer.has_buffered_frame())
    }
}
