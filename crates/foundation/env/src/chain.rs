//! Runs a task on the thread that woke it, directly after the current task (`docs/adr/0069-chained-tasks.md`).
//!
//! A request passes through several tasks that each run for microseconds. Tokio wakes another thread whenever two tasks are ready, and that
//! costs more than their work. So a [`chained`] task that another one wakes joins the waking thread's *chain*, a short queue. All other
//! wake-ups start a new chain in a Tokio task. Tasks that one thread wakes before that chain starts share it, so that the requests of
//! several sockets reach their shard together.
//!
//! Invariant: a thread never leaves tasks in its chain. It passes them to Tokio when [`CHAIN_TIME_MAX`] is up, and before it blocks.

mod handoff;
#[cfg(test)]
mod tests;

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle, RuntimeFlavor},
    sync::oneshot,
    task::{JoinHandle, coop},
};

use self::handoff::{InitialTasks, WakeState};

/// After this time, a chain's remaining work is worth other threads. A task whose last poll took longer joins no chain.
const CHAIN_TIME_MAX: Duration = Duration::from_millis(1);
/// The most tasks that wait in a chain. A larger fan-out is spread over Tokio's threads.
const QUEUED_TASKS_MAX: usize = 16;
/// The most tasks with which a chain starts. This leaves space for the tasks that they wake.
const INITIAL_TASKS_MAX: usize = QUEUED_TASKS_MAX / 2;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

thread_local! {
    static CHAIN: RefCell<Chain> = const { RefCell::new(Chain { open: None, queue: VecDeque::new() }) };
    /// The last chain that this thread has spawned for others to join.
    static NEXT_CHAIN: RefCell<Weak<InitialTasks<Arc<Task>>>> = const { RefCell::new(Weak::new()) };
}

struct Chain {
    /// The runtime whose tasks may join, and the time at which the chain ends. None if this thread runs no chain.
    open: Option<(runtime::Id, Instant)>,
    queue: VecDeque<Arc<Task>>,
}

struct Task {
    /// Locked during a poll. None once the task has finished or was cancelled.
    future: Mutex<Option<BoxFuture<()>>>,
    state: WakeState,
    was_slow: AtomicBool,
    runtime: Handle,
}

/// Wraps the future of a long-lived task on the request path, so that it runs in chains. Spawn the result as usual: it yields the future's
/// output or panic, and dropping it drops the future. On a single-threaded runtime, such as the simulator's, it only polls the future.
///
/// The future can be polled again between Tokio's `abort` and the drop. [`ChainedTask`] prevents that.
pub fn chained<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send {
    supervise(Box::pin(future))
}

/// A spawned [`chained`] task.
pub struct ChainedTask {
    handle: JoinHandle<()>,
    is_aborted: Arc<AtomicBool>,
}

impl ChainedTask {
    /// Spawns the task.
    pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        let (mut future, is_aborted) = (Box::pin(future), Arc::<AtomicBool>::default());
        let flag = Arc::clone(&is_aborted);
        let abortable = poll_fn(move |cx| match flag.load(Ordering::Acquire) {
            true => Poll::Ready(()),
            false => future.as_mut().poll(cx),
        });
        Self { handle: tokio::spawn(chained(abortable)), is_aborted }
    }

    /// Cancels the task. No further poll of its future starts.
    pub fn abort(&self) {
        self.is_aborted.store(true, Ordering::Release);
        self.handle.abort();
    }

    /// Cancels the task, and waits until its future is dropped.
    pub async fn abort_and_join(self) {
        self.abort();
        let _ = self.handle.await;
    }
}

async fn supervise<T: Send + 'static>(mut future: BoxFuture<T>) -> T {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
        return future.await;
    }
    let (sender, outcome) = oneshot::channel();
    let reporting = async move {
        let catching = poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        });
        drop(sender.send(catching.await));
    };
    let future: Mutex<Option<BoxFuture<()>>> = Mutex::new(Some(Box::pin(reporting)));
    let task = CancelOnDrop(Arc::new(Task {
        future,
        state: WakeState::default(),
        was_slow: AtomicBool::new(false),
        runtime,
    }));
    task.0.wake_by_ref();
    outcome.await.expect("only this function cancels the task").unwrap_or_else(|panic| resume_unwind(panic))
}

struct CancelOnDrop(Arc<Task>);

impl Drop for CancelOnDrop {
    /// Waits for a poll in progress, so that the future is gone when an aborted task is joined, or when the runtime has shut down.
    fn drop(&mut self) {
        let future = &self.0.future;
        let taken = match future.try_lock_for(CHAIN_TIME_MAX) {
            Some(mut future) => future.take(),
            None => block_in_place(|| future.lock().take()),
        };
        drop(taken);
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.notify() {
            self.schedule();
        }
    }
}

impl Task {
    fn schedule(self: &Arc<Self>) {
        // The thread-local is gone if a destructor of another one wakes the task.
        let Ok(open) = CHAIN.try_with(|chain| chain.borrow().open) else { return self.start_chain() };
        match open {
            None if !self.was_slow.load(Ordering::Relaxed) => {
                return self.join_next_chain();
            }
            // The current task may run for much longer.
            Some((_, end)) if Instant::now() >= end => close(),
            Some((runtime, _)) if runtime == self.runtime.id() && self.try_join_chain() => return,
            _ => {}
        }
        self.start_chain();
    }

    /// Joins the chain that this thread has spawned last. Spawns another if that one is full or has started.
    fn join_next_chain(self: &Arc<Self>) {
        let runtime = self.runtime.id();
        let admits =
            |tasks: &[Arc<Self>]| tasks[0].runtime.id() == runtime && tasks.len() < INITIAL_TASKS_MAX;
        if let Ok(Some(next)) = NEXT_CHAIN.try_with(|next| next.borrow().upgrade())
            && next.try_join(self, admits)
        {
            return;
        }
        let tasks = Arc::new(InitialTasks::new(Arc::clone(self), INITIAL_TASKS_MAX));
        let _ = NEXT_CHAIN.try_with(|next| next.replace(Arc::downgrade(&tasks)));
        let enqueue = move |now| {
            CHAIN.with_borrow_mut(|chain| tasks.start(&mut chain.queue));
            now
        };
        self.runtime.spawn(async move { run(runtime, CHAIN_TIME_MAX, enqueue) });
    }

    fn try_join_chain(self: &Arc<Self>) -> bool {
        CHAIN.with_borrow_mut(|chain| {
            let may_join = chain.queue.len() < QUEUED_TASKS_MAX && !self.was_slow.load(Ordering::Relaxed);
            chain.queue.extend(may_join.then(|| Arc::clone(self)));
            may_join
        })
    }

    /// Spawns a chain with only this task. In the supervising Tokio task, a chain that blocks would delay that task's next poll.
    fn start_chain(self: &Arc<Self>) {
        let task = Arc::clone(self);
        self.runtime.spawn(async move { run(task.runtime.id(), CHAIN_TIME_MAX, |now| task.poll(now)) });
    }

    /// Polls the future once, at the time `started`. Returns the time afterwards.
    fn poll(self: &Arc<Self>, started: Instant) -> Instant {
        self.state.begin_poll();
        let mut slot = self.future.lock();
        let Some(future) = slot.as_mut() else { return started };
        if future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(self)))).is_ready() {
            *slot = None;
            return Instant::now();
        }
        drop(slot);
        let now = Instant::now();
        self.was_slow.store(now - started > CHAIN_TIME_MAX, Ordering::Relaxed);
        if self.state.end_poll() {
            self.schedule();
        }
        now
    }
}

/// Calls `first`, and then polls the tasks that join the chain. `first` takes and returns the current time.
fn run(runtime: runtime::Id, time_max: Duration, first: impl FnOnce(Instant) -> Instant) {
    struct CloseOnDrop;
    impl Drop for CloseOnDrop {
        fn drop(&mut self) {
            close();
        }
    }

    let (started, _guard) = (Instant::now(), CloseOnDrop);
    let end = started + time_max;
    CHAIN.with_borrow_mut(|chain| chain.open = Some((runtime, end)));
    let mut now = first(started);
    while now < end
        && coop::has_budget_remaining()
        && let Some(task) = next_task()
    {
        now = task.poll(now);
    }
}

fn next_task() -> Option<Arc<Task>> {
    CHAIN.with_borrow_mut(|chain| chain.queue.pop_front())
}

/// Ends this thread's chain, if it has one, and passes the waiting tasks to Tokio.
fn close() {
    CHAIN.with_borrow_mut(|chain| chain.open = None);
    while let Some(task) = next_task() {
        task.start_chain();
    }
}

/// Calls `notify` on one of Tokio's blocking threads, and then runs the chained tasks that it woke on the same thread.
pub(crate) fn notify_and_continue(notify: impl FnOnce()) {
    let runtime = Handle::current();
    let first = |now| {
        notify();
        now
    };
    // A blocking thread has no cooperative budget, so a long task would never yield. `block_on` provides one.
    runtime.block_on(async { run(runtime.id(), CHAIN_TIME_MAX, first) });
}

/// Like [`tokio::task::block_in_place`], which knows nothing of this thread's chain.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    close();
    tokio::task::block_in_place(work)
}

/// Lets the other ready tasks run first. In a chain, these are the chain's tasks, and no system call polls for more.
pub async fn yield_to_ready_tasks() {
    let Some(mut has_others) = CHAIN.with_borrow(|chain| chain.open.map(|_| !chain.queue.is_empty())) else {
        return tokio::task::yield_now().await;
    };
    poll_fn(|cx| {
        if !std::mem::take(&mut has_others) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
