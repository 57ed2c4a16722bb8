//! Checks the source of `klamm_env`'s handoffs between threads with loom, in every interleaving and with the reorderings that the memory
//! model allows. `./test chain_model` runs it.
#![cfg(all(test, feature = "loom"))]
#![deny(warnings, reason = "the workspace's lint step does not enable the feature")]

#[path = "../../../crates/foundation/env/src/chain/handoff.rs"]
mod handoff;

use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed};

use handoff::{InitialTasks, WakeState};
use loom::{
    cell::UnsafeCell,
    sync::{Arc, MutexGuard, atomic::AtomicU8},
    thread,
};

/// Loom's mutex with the interface of `parking_lot`.
struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

/// A task that reads a counter of messages. Its fields are relaxed, so only the [`WakeState`] orders the threads.
#[derive(Default)]
struct Task {
    state: WakeState,
    sent: AtomicU8,
    received: AtomicU8,
    /// Loom fails if two accesses to this cell are not ordered.
    future: UnsafeCell<()>,
}

impl Task {
    /// Sends a message. The thread that must schedule the task polls it, as in a chain. It finishes after `wanted` messages.
    fn send(&self, wanted: u8) {
        self.sent.fetch_add(1, Relaxed);
        let mut is_scheduled = self.state.notify();
        while is_scheduled {
            self.state.begin_poll();
            self.future
                .with_mut(|_| assert!(self.received.load(Relaxed) < wanted, "a finished task is polled"));
            let received = self.sent.load(Relaxed);
            self.received.store(received, Relaxed);
            is_scheduled = received < wanted && self.state.end_poll();
        }
    }
}

/// Sends three messages from two threads, and returns how many the task has received. A third thread would take loom many minutes.
fn send_concurrently(wanted: u8) -> u8 {
    let task = Arc::new(Task::default());
    let shared = Arc::clone(&task);
    let other = thread::spawn(move || shared.send(wanted));
    task.send(wanted);
    task.send(wanted);
    other.join().unwrap();
    task.received.load(Relaxed)
}

#[test]
fn no_wake_up_is_lost_and_no_polls_overlap() {
    loom::model(|| assert_eq!(send_concurrently(u8::MAX), 3));
}

#[test]
fn a_finished_task_is_not_polled_again() {
    loom::model(|| assert!(send_concurrently(2) >= 2));
}

#[test]
fn a_chain_starts_with_exactly_the_tasks_that_joined() {
    loom::model(|| {
        let initial = Arc::new(InitialTasks::new(0, 3));
        let spawned = Arc::clone(&initial);
        let chain = thread::spawn(move || {
            let mut queue = VecDeque::new();
            spawned.start(&mut queue);
            queue
        });
        let joined = Vec::from_iter(
            (0..4).filter(|task| *task == 0 || initial.try_join(task, |tasks| tasks.len() < 3)),
        );
        assert_eq!(chain.join().unwrap(), joined);
        assert!(joined.len() <= 3);
    });
}
