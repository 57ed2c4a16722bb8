//! The two protocols by which threads hand tasks to each other. `testing/chain-model` compiles this file with loom's atomics and mutex,
//! and checks every interleaving.

use std::{collections::VecDeque, sync::atomic::Ordering};

use super::{AtomicU8, Mutex};

const NOTIFIED: u8 = 1;
const RUNNING: u8 = 2;

/// Decides which thread schedules a task. A task with neither bit is idle, and a finished task stays `RUNNING`.
///
/// Invariants: at most one thread polls the task, and each wake-up is followed by a poll that sees the waker's writes.
#[derive(Default)]
pub(super) struct WakeState(AtomicU8);

impl WakeState {
    /// Records a wake-up. Returns true if the caller must schedule the task.
    pub(super) fn notify(&self) -> bool {
        self.0.fetch_or(NOTIFIED, Ordering::AcqRel) == 0
    }

    pub(super) fn begin_poll(&self) {
        // A plain store would not synchronize with the threads that woke the task while it was queued.
        self.0.swap(RUNNING, Ordering::AcqRel);
    }

    /// Ends a poll that was pending. Returns true if the caller must schedule the task again.
    pub(super) fn end_poll(&self) -> bool {
        self.0.fetch_and(!RUNNING, Ordering::AcqRel) & NOTIFIED != 0
    }
}

/// The tasks with which a spawned chain starts. The list is empty once it has started.
///
/// Invariant: the chain gets exactly the tasks that have joined.
pub(super) struct InitialTasks<T>(Mutex<Vec<T>>);

impl<T: Clone> InitialTasks<T> {
    pub(super) fn new(first: T, capacity: usize) -> Self {
        let mut tasks = Vec::with_capacity(capacity);
        tasks.push(first);
        Self(Mutex::new(tasks))
    }

    /// Adds the task, unless the chain has started or `admits` refuses it. `admits` gets the tasks that have joined, at least one.
    pub(super) fn try_join(&self, task: &T, admits: impl FnOnce(&[T]) -> bool) -> bool {
        let mut tasks = self.0.lock();
        let joins = !tasks.is_empty() && admits(&tasks);
        tasks.extend(joins.then(|| task.clone()));
        joins
    }

    /// Moves the tasks to the chain's queue.
    pub(super) fn start(&self, queue: &mut VecDeque<T>) {
        queue.extend(self.0.lock().drain(..));
    }
}
