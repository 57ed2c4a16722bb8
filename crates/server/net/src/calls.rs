//! The queue of a connection's in-flight calls, in order of arrival.
//!
//! Invariants:
//!
//! - Responses are taken in order.
//! - Only the last call may be exclusive, which means that it must run alone. It is polled only once it is also the first.
//! - A call is polled before the next one is added, unless it is exclusive and must wait for earlier calls.

use std::{
    any::Any,
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    task::{Context, Poll},
};

use crate::service::{Call, Response, ResponseFuture};

/// A queue that has grown above this capacity frees its memory when it becomes empty.
const RETAINED_CAPACITY_MAX: usize = 16;

/// A connection may have this many calls even while the memory for requests is exhausted.
const UNCHARGED_CALLS_MAX: usize = 64;
/// The estimated memory of a call, without its frame.
const CALL_BYTES: usize = 4 << 10;

/// The in-flight calls of one connection.
#[derive(Default)]
pub(crate) struct InFlightCalls {
    slots: VecDeque<InFlightCall>,
    frame_bytes: usize,
}

struct InFlightCall {
    is_exclusive: bool,
    started: bool,
    frame_bytes: usize,
    state: CallState,
}

enum CallState {
    Pending(ResponseFuture),
    Ready(Response),
    Panicked(CaughtPanic),
}

/// The message of a caught panic.
pub(crate) struct CaughtPanic(pub(crate) String);

impl InFlightCalls {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the total size of these calls' request frames.
    pub(crate) fn frame_bytes(&self) -> usize {
        self.frame_bytes
    }

    /// Returns the memory to charge for these calls. A deep pipeline of small requests takes far more than their frames.
    pub(crate) fn charged_bytes(&self) -> usize {
        self.frame_bytes + self.len().saturating_sub(UNCHARGED_CALLS_MAX) * CALL_BYTES
    }

    /// Returns whether a further call needs free memory, however small its frame is.
    pub(crate) fn is_deep(&self) -> bool {
        self.len() >= UNCHARGED_CALLS_MAX
    }

    /// Returns whether the last call is exclusive, so that no further call may be added yet.
    pub(crate) fn has_exclusive_call(&self) -> bool {
        self.slots.back().is_some_and(|slot| slot.is_exclusive)
    }

    /// Drops all calls.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Adds a call, and polls it unless it must wait for earlier calls.
    pub(crate) fn push(&mut self, call: Call, frame_bytes: usize, cx: &mut Context<'_>) {
        assert!(!self.has_exclusive_call(), "a call that runs alone is the last");
        self.frame_bytes += frame_bytes;
        let may_start = call.overlaps || self.slots.is_empty();
        let state = CallState::Pending(call.response);
        let mut slot = InFlightCall { is_exclusive: !call.overlaps, started: false, frame_bytes, state };
        if may_start {
            slot.poll(cx);
        }
        self.slots.push_back(slot);
    }

    /// Polls every call that is allowed to run.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if !slot.is_exclusive || index == 0 {
                slot.poll(cx);
            }
        }
    }

    /// Removes and returns the first call's response if it is ready, or an error if that call panicked. Starts the first call if it was
    /// waiting to run alone.
    pub(crate) fn pop(&mut self, cx: &mut Context<'_>) -> Result<Option<Response>, CaughtPanic> {
        if let Some(slot) = self.slots.front_mut().filter(|slot| !slot.started) {
            slot.poll(cx);
        }
        let done = |slot: &mut InFlightCall| !matches!(slot.state, CallState::Pending(_));
        let Some(slot) = self.slots.pop_front_if(done) else { return Ok(None) };
        self.frame_bytes -= slot.frame_bytes;
        if self.slots.is_empty() && self.slots.capacity() > RETAINED_CAPACITY_MAX {
            self.slots = VecDeque::new();
        }
        match slot.state {
            CallState::Ready(response) => Ok(Some(response)),
            CallState::Panicked(panic) => Err(panic),
            CallState::Pending(_) => unreachable!("taken only when done"),
        }
    }
}

impl InFlightCall {
    /// Polls the call once, unless it is finished.
    fn poll(&mut self, cx: &mut Context<'_>) {
        let CallState::Pending(future) = &mut self.state else { return };
        self.started = true;
        match catch_panic(|| future.as_mut().poll(cx)) {
            Ok(Poll::Pending) => {}
            Ok(Poll::Ready(response)) => self.state = CallState::Ready(response),
            Err(panic) => self.state = CallState::Panicked(panic),
        }
    }
}

/// Runs the service's code, and converts a panic into an error.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|payload| CaughtPanic(panic_message(payload.as_ref())))
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".into())
}
