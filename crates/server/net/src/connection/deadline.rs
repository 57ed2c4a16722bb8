//! A connection's timeouts. Each connection has one timer, which is only ever moved earlier. When it fires, the real deadline is checked
//! again, so a busy connection rarely touches the timer.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

use super::ConnectionDriver;
use crate::{
    close_reason::CloseReason, framer::FrameBudget, limits::FRAME_BYTES_PER_SECOND_MIN, service::Session,
};

/// The minimum sleep. The clock and the timer may disagree by this much without causing a busy loop.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// A connection's timer, which is armed lazily and only ever moved earlier.
#[derive(Default)]
pub(super) struct Timer {
    armed: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl Timer {
    /// Arms the timer for `at`, unless it is already set to fire sooner. Returns `Ready` when it fires.
    fn poll(&mut self, now: Duration, at: Duration, cx: &mut Context<'_>) -> Poll<()> {
        let delay = at.saturating_sub(now).max(SLEEP_MIN);
        match &mut self.armed {
            Some((armed, _)) if *armed <= at => {}
            Some((armed, timer)) => {
                *armed = at;
                timer.set(sleep(delay));
            }
            None => self.armed = Some((at, Box::pin(sleep(delay)))),
        }
        let fired = self.armed.as_mut().is_none_or(|(_, timer)| timer.as_mut().poll(cx).is_ready());
        if !fired {
            return Poll::Pending;
        }
        self.armed = None;
        Poll::Ready(())
    }
}

impl<S: Session> ConnectionDriver<S> {
    /// Returns `Ready` if a timeout has expired and the connection must close. Otherwise arms the timer for the next deadline.
    pub(super) fn poll_timeouts(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        let may_read = |budget: FrameBudget| budget.open && !self.framer.exceeds_budget(budget);
        let waits_for_peer = self.close_reason.is_none()
            && !self.read_closed
            && self.framer.has_partial_frame()
            && may_read(self.frame_budget());
        if waits_for_peer {
            self.frame_since.get_or_insert(self.now);
        } else {
            self.frame_since = None;
        }
        loop {
            // Some clients, such as kafka-go, connect long before their first request, and never reconnect.
            if self.first_bytes_at.is_none()
                && self.silence_deadline <= self.now
                && !self.admitted.are_connections_scarce()
            {
                self.silence_deadline = self.now + self.shared().limits.first_request_max;
            }
            let Some((at, reason)) = self.deadline() else { return Poll::Pending };
            if at <= self.now {
                return Poll::Ready(self.close_reason.take().unwrap_or(reason));
            }
            let at = self.charge_memory().map_or(at, |until| until.min(at));
            if self.timer.poll(self.now, at, cx).is_pending() {
                return Poll::Pending;
            }
            self.now = self.shared().clock.monotonic();
        }
    }

    /// Returns the earliest time at which the connection is dropped if nothing happens, and the reason.
    fn deadline(&self) -> Option<(Duration, CloseReason)> {
        let limits = &self.shared().limits;
        let mut earliest: Option<(Duration, CloseReason)> = None;
        let mut consider = |at: Duration, reason: CloseReason| {
            if earliest.as_ref().is_none_or(|(other, _)| at < *other) {
                earliest = Some((at, reason));
            }
        };
        if !self.outgoing.is_empty() {
            consider(self.last_active + limits.idle_max, CloseReason::Stalled);
        } else if self.calls.is_empty() {
            consider(self.last_active + limits.idle_max, CloseReason::Idle);
        }
        if let Some(since) = self.frame_since {
            let earned = (self.framer.received_bytes() / FRAME_BYTES_PER_SECOND_MIN) as u64;
            consider(since + limits.first_request_max + Duration::from_secs(earned), CloseReason::Slow);
        }
        match self.first_bytes_at {
            None => consider(self.silence_deadline, CloseReason::Slow),
            Some(since) if self.session.is_before_login() => {
                consider(since + limits.login_max, CloseReason::Slow)
            }
            Some(_) => {}
        }
        if let Some(until) = self.close_deadline {
            consider(until, CloseReason::PeerClosed);
        }
        earliest
    }
}
