//! Moves the responses of completed calls to the socket, in request order.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::AsyncWrite as _;
use tracing::error;

use super::ConnectionDriver;
use crate::{
    calls::CaughtPanic,
    close_reason::CloseReason,
    counters::add,
    limits::DRAIN_AFTER_PEER_CLOSE_MAX,
    service::{Response, Session},
};

impl<S: Session> ConnectionDriver<S> {
    /// Polls the calls that were woken, and queues the ready responses for writing. Returns whether any call completed.
    pub(super) fn advance_calls(&mut self) -> bool {
        let cx = &mut Context::from_waker(&self.calls_waker);
        if self.admitted.signals.take_call_woken() {
            self.calls.poll(cx);
        }
        let mut progress = false;
        loop {
            let response = match self.calls.pop(cx) {
                Ok(None) => {
                    self.charge_memory();
                    return progress;
                }
                Ok(Some(response)) => response,
                Err(panic) => self.response_after_panic(&panic),
            };
            progress = true;
            self.last_active = self.now;
            match response {
                Response::Frame(frame) if !self.write_closed => self.outgoing.push(frame),
                // The peer can't receive any further responses, so start no more calls. Kafka stops here too.
                Response::Frame(_) => {
                    self.close_reason.get_or_insert(CloseReason::PeerClosed);
                }
                Response::Nothing => {}
                Response::Close(reason) => {
                    self.calls.clear();
                    self.held.set(0);
                    self.start_closing(CloseReason::Service(reason), Some(DRAIN_AFTER_PEER_CLOSE_MAX));
                    return true;
                }
            }
        }
    }

    pub(super) fn response_after_panic(&self, panic: &CaughtPanic) -> Response {
        add(&self.shared().counters.panics, 1);
        error!(panic = %panic.0, address = %self.peer, "a call panicked; its connection is closed");
        Response::close("a call panicked")
    }

    /// Writes responses until none is left or the socket would block. Returns whether buffered frames may now be able to start.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_written = false;
        while !self.outgoing.is_empty() {
            match self.outgoing.poll_write(&mut *self.stream, cx) {
                Poll::Pending => return has_written && self.framer.has_unparsed_bytes(),
                Poll::Ready(Ok(bytes)) => {
                    add(&self.shared().counters.bytes_out, bytes as u64);
                    self.last_active = self.now;
                    if !self.has_responded {
                        self.has_responded = true;
                        self.stream.reset_at_end(false);
                    }
                    (has_written, self.unflushed) = (true, true);
                }
                Poll::Ready(Err(error)) => self.on_peer_closed(Some(error)),
            }
        }
        if self.unflushed && !self.write_closed {
            match Pin::new(&mut self.stream).poll_flush(cx) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.unflushed = false,
                Poll::Ready(Err(error)) => self.on_peer_closed(Some(error)),
            }
        }
        has_written && self.framer.has_unparsed_bytes()
    }
}
