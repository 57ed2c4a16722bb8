//! The read side of a connection: reads frames from the socket and starts a call for each.

use std::{
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, ReadBuf};

use super::ConnectionDriver;
use crate::{
    calls::catch_panic,
    close_reason::CloseReason,
    counters::add,
    framer::{FrameBudget, READ_CHUNK_BYTES},
    limits::{DRAIN_AFTER_PEER_CLOSE_MAX, OUTGOING_BYTES_MAX, OUTGOING_SEGMENTS_MAX},
    memory::{PARTIAL_FRAME_CHARGE_DURATION, SMALL_FRAME_BYTES},
    service::Session,
};

impl<S: Session> ConnectionDriver<S> {
    /// Returns the limits that currently apply to the next frame.
    pub(super) fn frame_budget(&self) -> FrameBudget {
        let limits = &self.shared().limits;
        let open = self.close_reason.is_none()
            && !self.calls.has_exclusive_call()
            && self.calls.len() < limits.in_flight_max
            && !(self.calls.is_deep() && self.shared().memory.is_exhausted())
            && self.outgoing.bytes() <= OUTGOING_BYTES_MAX
            && self.outgoing.segments() <= OUTGOING_SEGMENTS_MAX;
        let bytes = match self.calls.is_empty() {
            true => usize::MAX,
            false => limits
                .in_flight_bytes_max
                .saturating_sub(self.calls.frame_bytes() + self.session.extra_bytes()),
        };
        let bytes = if self.shared().memory.is_exhausted() { bytes.min(SMALL_FRAME_BYTES) } else { bytes };
        let frame_bytes_max = limits.frame_bytes_max.min(self.session.frame_bytes_max());
        FrameBudget { open, bytes, frame_bytes_max, allows_empty: self.session.allows_empty_frame() }
    }

    /// Charges the frames of in-flight calls and the partial frame's buffer to the memory pool. Returns the time at which the partial frame
    /// stops being charged, or `None` if it is not charged.
    pub(super) fn charge_memory(&mut self) -> Option<Duration> {
        let reserved = self.framer.reserved_bytes();
        self.reserved_since = (reserved > SMALL_FRAME_BYTES).then(|| self.reserved_since.unwrap_or(self.now));
        let until = self
            .reserved_since
            .map(|since| since + PARTIAL_FRAME_CHARGE_DURATION)
            .filter(|until| self.now < *until);
        self.held.set(self.calls.charged_bytes() + until.map_or(0, |_| reserved));
        until
    }

    /// If a large frame is blocked, registers the task to be woken when other connections release memory.
    pub(super) fn wait_for_memory(&self, cx: &Context<'_>) {
        if !self.framer.has_unparsed_bytes() {
            return;
        }
        let budget = self.frame_budget();
        if budget.open && self.framer.exceeds_budget(FrameBudget { bytes: SMALL_FRAME_BYTES, ..budget }) {
            self.shared().memory.register(self.admitted.id, cx.waker());
            if !self.framer.exceeds_budget(self.frame_budget()) {
                cx.waker().wake_by_ref();
            }
        }
    }

    /// Starts calls for buffered frames, or else reads from the socket once. Returns whether it made progress.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.close_reason.is_some() {
            return false;
        }
        if self.framer.has_unparsed_bytes() && self.frame_budget().open && self.feed(&[]) {
            return true;
        }
        if self.read_closed {
            return false;
        }
        match self.read_into_frame_buffer(cx) {
            Some(Poll::Pending) => false,
            Some(Poll::Ready(read)) => {
                if self.record_read(read) {
                    self.complete_direct_read();
                }
                true
            }
            None => self.read_into_stack_buffer(cx),
        }
    }

    /// Reads directly into the partial frame's own buffer. Returns `None` if the framer offers no such buffer.
    fn read_into_frame_buffer(&mut self, cx: &mut Context<'_>) -> Option<Poll<io::Result<usize>>> {
        let mut buffer = self.framer.direct_read_buffer()?;
        let read = pin!(self.stream.read_buf(&mut buffer)).poll(cx);
        Some(read)
    }

    /// Reads up to `READ_CHUNK_BYTES` into a stack buffer: small frames, or the start of a large one. Returns whether the read completed.
    fn read_into_stack_buffer(&mut self, cx: &mut Context<'_>) -> bool {
        let bytes_max = self.framer.read_chunk_bytes_max();
        if bytes_max == 0 {
            return false;
        }
        let mut piece = [const { MaybeUninit::uninit() }; READ_CHUNK_BYTES];
        let mut buffer = ReadBuf::uninit(&mut piece[..bytes_max]);
        let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, &mut buffer) else { return false };
        if self.record_read(read.map(|()| buffer.filled().len())) {
            self.feed(buffer.filled());
        }
        true
    }

    /// Records the result of a read: the byte count, end of stream or an error. Returns whether any bytes arrived.
    fn record_read(&mut self, read: io::Result<usize>) -> bool {
        match read {
            Ok(0) => self.on_peer_closed(None),
            Err(error) => self.on_peer_closed(Some(error)),
            Ok(bytes) => {
                add(&self.shared().counters.bytes_in, bytes as u64);
                self.last_active = self.now;
                self.first_bytes_at.get_or_insert(self.now);
                return true;
            }
        }
        false
    }

    /// Starts a call for each complete frame in the buffered bytes followed by `piece`. Returns whether it made progress.
    fn feed(&mut self, piece: &[u8]) -> bool {
        if self.framer.has_unparsed_bytes() {
            let joined = self.framer.take_buffered_with(piece);
            let mut remaining = &joined[..];
            let progress = self.dispatch_frames(&mut remaining);
            self.framer.buffer_remainder(joined.slice_ref(remaining));
            progress
        } else {
            let mut remaining = piece;
            let progress = self.dispatch_frames(&mut remaining);
            self.framer.buffer_remainder(Bytes::copy_from_slice(remaining));
            progress
        }
    }

    fn dispatch_frames(&mut self, piece: &mut &[u8]) -> bool {
        let before = piece.len();
        loop {
            match self.framer.next_frame(piece, self.frame_budget()) {
                Ok(Some(frame)) => {
                    self.start_call(frame);
                    // One read can hold a thousand tiny frames.
                    if self.calls.is_deep() {
                        self.charge_memory();
                    }
                }
                Ok(None) => return piece.len() < before,
                Err(bad) => {
                    self.start_closing(CloseReason::BadLength(bad), Some(DRAIN_AFTER_PEER_CLOSE_MAX));
                    *piece = &[];
                    return true;
                }
            }
        }
    }

    /// Completes a direct read: if the frame is now complete, starts its call and parses the next frame's length prefix.
    fn complete_direct_read(&mut self) {
        if let Some(frame) = self.framer.finish_direct_read() {
            self.start_call(frame);
            if let Err(bad) = self.framer.start_next_frame(self.frame_budget()) {
                self.start_closing(CloseReason::BadLength(bad), Some(DRAIN_AFTER_PEER_CLOSE_MAX));
            }
        }
    }

    fn start_call(&mut self, frame: Bytes) {
        if !self.had_frame
            && let Some(subject) = self.stream.peer_name()
        {
            self.session.on_peer_certificate(&subject);
        }
        self.had_frame = true;
        self.frame_since = None;
        self.reserved_since = None;
        add(&self.shared().counters.frames, 1);
        let bytes = frame.len();
        match catch_panic(|| self.session.call(frame)) {
            Ok(call) => self.calls.push(call, bytes, &mut Context::from_waker(&self.calls_waker)),
            Err(panic) => {
                self.response_after_panic(&panic);
                self.start_closing(
                    CloseReason::Service("a call panicked".into()),
                    Some(DRAIN_AFTER_PEER_CLOSE_MAX),
                );
            }
        }
        self.advance_calls();
    }
}
