//! Records why a connection's task was woken: a call made progress, or the server is stopping. Socket readiness sets neither signal, so it
//! does not cause the calls to be polled.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// The server's command to a connection. It only ever escalates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServerCommand {
    /// Continue serving requests.
    Serve = 0,
    /// Start no further calls, and close once the in-flight calls have responded.
    Drain = 1,
    /// Close now.
    Kill = 2,
}

/// The wake-up signals of one connection. It also serves as the waker of the connection's calls.
#[derive(Debug, Default)]
pub(crate) struct WakeSignals {
    call_woken: AtomicBool,
    command: AtomicU8,
    task: AtomicWaker,
}

impl WakeSignals {
    /// Registers the waker of the connection's task. Call this before reading the signals.
    pub(crate) fn register(&self, task: &Waker) {
        self.task.register(task);
    }

    /// Returns whether a call was woken since the last check, and clears the flag.
    pub(crate) fn take_call_woken(&self) -> bool {
        self.call_woken.load(Ordering::Relaxed) && self.call_woken.swap(false, Ordering::Acquire)
    }

    pub(crate) fn command(&self) -> ServerCommand {
        match self.command.load(Ordering::Acquire) {
            0 => ServerCommand::Serve,
            1 => ServerCommand::Drain,
            _ => ServerCommand::Kill,
        }
    }

    pub(crate) fn send_command(&self, command: ServerCommand) {
        self.command.fetch_max(command as u8, Ordering::AcqRel);
        self.task.wake();
    }
}

impl Wake for WakeSignals {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.call_woken.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}
