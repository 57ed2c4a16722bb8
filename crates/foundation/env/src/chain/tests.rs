//! Chained tasks on a multi-threaded runtime.

use std::{
    sync::{atomic::AtomicUsize, mpsc as blocking},
    thread,
};

use tokio::{runtime::Runtime, sync::mpsc};

use super::*;

/// A limit that no test reaches, however busy the machine is.
const UNLIMITED: Duration = Duration::from_secs(3600);

fn runtime() -> Runtime {
    runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap()
}

/// Returns an idle task that calls `work` when it is woken.
fn idle_task(runtime: &Runtime, work: impl FnOnce() + Send + 'static) -> Arc<Task> {
    let future: BoxFuture<()> = Box::pin(async move { work() });
    let runtime = runtime.handle().clone();
    Arc::new(Task {
        future: Mutex::new(Some(future)),
        state: WakeState::default(),
        was_slow: false.into(),
        runtime,
    })
}

/// Wakes `count` tasks of `owner` in a chain of `runtime`. Returns how many ran on this thread, once all have run.
fn count_chained(
    runtime: &Runtime,
    owner: &Runtime,
    time_max: Duration,
    count: usize,
    was_slow: bool,
) -> usize {
    let (sender, threads) = blocking::channel();
    run(runtime.handle().id(), time_max, |now| {
        for sender in vec![sender; count] {
            let task = idle_task(owner, move || sender.send(thread::current().id()).unwrap());
            task.was_slow.store(was_slow, Ordering::Relaxed);
            task.wake();
        }
        now
    });
    (0..count).filter(|_| threads.recv().unwrap() == thread::current().id()).count()
}

#[test]
fn woken_tasks_run_on_the_waking_thread_within_the_limits() {
    let (own, other) = (runtime(), runtime());
    assert_eq!(count_chained(&own, &own, UNLIMITED, 4, false), 4);
    assert_eq!(count_chained(&own, &own, UNLIMITED, 100, false), QUEUED_TASKS_MAX);
    assert_eq!(count_chained(&own, &own, Duration::ZERO, 4, false), 0, "the time is up");
    assert_eq!(count_chained(&own, &own, UNLIMITED, 4, true), 0, "the tasks are slow");
    assert_eq!(count_chained(&own, &other, UNLIMITED, 4, false), 0, "they belong to another runtime");
}

#[test]
fn tasks_that_wake_together_share_a_chain_within_the_limits() {
    // These runtimes run no task before `block_on`.
    let [own, other] = [(); 2].map(|()| runtime::Builder::new_current_thread().build().unwrap());
    let (sender, mut finished) = mpsc::channel(2 * INITIAL_TASKS_MAX);
    let wake_and_count_chains = |owner: &Runtime, was_slow: bool| {
        let sender = sender.clone();
        let task = idle_task(owner, move || sender.try_send(()).unwrap());
        task.was_slow.store(was_slow, Ordering::Relaxed);
        task.wake();
        owner.metrics().num_alive_tasks()
    };
    assert!((0..INITIAL_TASKS_MAX).all(|_| wake_and_count_chains(&own, false) == 1));
    assert_eq!(wake_and_count_chains(&own, false), 2, "the first chain is full");
    assert_eq!(wake_and_count_chains(&own, true), 3, "the task is slow");
    assert_eq!(wake_and_count_chains(&other, false), 1, "it belongs to another runtime");
    (0..INITIAL_TASKS_MAX + 2).for_each(|_| own.block_on(finished.recv()).unwrap());
    other.block_on(finished.recv()).unwrap();
    wake_and_count_chains(&other, false);
    assert_eq!(other.block_on(finished.recv()), Some(()), "a task joins no chain that has started");
}

#[test]
fn a_task_that_blocks_releases_the_rest_of_its_chain() {
    let (runtime, (sender, receiver)) = (runtime(), blocking::channel());
    let _context = runtime.enter();
    run(runtime.handle().id(), UNLIMITED, |now| {
        idle_task(&runtime, move || sender.send(()).unwrap()).wake();
        assert_eq!(crate::busy(|| receiver.recv_timeout(Duration::from_secs(60))), Ok(()));
        now
    });
}

#[test]
fn a_chain_on_a_blocking_thread_has_a_cooperative_budget() {
    let runtime = runtime();
    let must_yield =
        |_| std::pin::pin!(coop::consume_budget()).poll(&mut Context::from_waker(Waker::noop())).is_pending();
    let checked = runtime.spawn_blocking(move || notify_and_continue(|| assert!((0..1000).any(must_yield))));
    runtime.block_on(checked).unwrap();
}

#[test]
fn the_join_handle_reports_outputs_and_panics() {
    runtime().block_on(async {
        assert_eq!(tokio::spawn(chained(async { 7 })).await.unwrap(), 7);
        let panicked = tokio::spawn(chained::<()>(async { panic!("on purpose") })).await.unwrap_err();
        assert_eq!(panicked.into_panic().downcast_ref(), Some(&"on purpose"));
    });
}

#[test]
fn abort_and_shutdown_drop_a_future_that_is_being_polled() {
    for is_aborted in [true, false] {
        let (runtime, (sender, started)) = (runtime(), blocking::channel());
        let task = runtime.spawn(chained(async move {
            sender.send(()).unwrap();
            thread::sleep(50 * CHAIN_TIME_MAX);
            tokio::time::sleep(UNLIMITED).await;
        }));
        started.recv().unwrap();
        if is_aborted {
            task.abort();
            assert!(runtime.block_on(task).unwrap_err().is_cancelled());
        } else {
            drop(runtime);
        }
        assert_eq!(started.try_recv(), Err(blocking::TryRecvError::Disconnected));
    }
}

#[test]
fn an_aborted_task_is_not_polled_by_a_chain() {
    let (runtime, (sender, steps)) = (runtime(), blocking::channel());
    let (_context, (resume, resumed)) = (runtime.enter(), oneshot::channel::<Waker>());
    let mut resume = Some(resume);
    let task = ChainedTask::spawn(poll_fn(move |cx| {
        match resume.take() {
            Some(resume) => resume.send(cx.waker().clone()).unwrap(),
            None => sender.send(()).unwrap(),
        }
        Poll::Pending
    }));
    let waker = runtime.block_on(resumed).unwrap();
    task.abort();
    notify_and_continue(|| waker.wake());
    assert_eq!(steps.recv(), Err(blocking::RecvError));
}

#[test]
fn no_wake_up_is_lost_between_workers_and_blocking_threads() {
    runtime().block_on(async {
        let (requests, mut queue) = mpsc::channel::<oneshot::Sender<()>>(4);
        for requests in vec![requests; 40] {
            tokio::spawn(chained(async move {
                for _ in 0..500 {
                    let (sender, response) = oneshot::channel();
                    requests.send(sender).await.unwrap();
                    response.await.unwrap();
                    yield_to_ready_tasks().await;
                }
            }));
        }
        let server = tokio::spawn(chained(async move {
            let mut served = 0;
            while let Some(response) = queue.recv().await {
                served += 1;
                let respond = move || response.send(()).unwrap();
                match served % 3 {
                    0 => drop(tokio::task::spawn_blocking(|| notify_and_continue(respond))),
                    _ => respond(),
                }
            }
            served
        }));
        assert_eq!(server.await.unwrap(), 40 * 500);
    });
}

/// The state that a task of the next test shares with the threads that wake it.
#[derive(Default)]
struct Probe {
    waker: Mutex<Option<Waker>>,
    is_in_poll: AtomicBool,
    signals: AtomicUsize,
}

impl Probe {
    /// Counts a signal, and wakes the task whether it is idle, queued, running or finished.
    fn signal(&self) {
        self.signals.fetch_add(1, Ordering::SeqCst);
        let waker = self.waker.lock().clone();
        waker.into_iter().for_each(Waker::wake);
    }
}

/// The tasks form a ring. In each round, a task signals its two neighbours and waits for two more signals. So wake-ups race with each
/// other and with polls, and a task that misses its last wake-up never ends.
#[test]
fn sixteen_workers_lose_no_wake_up_and_never_poll_a_task_twice_at_once() {
    const TASKS: usize = 64;
    const ROUNDS: usize = 200;
    let runtime = runtime::Builder::new_multi_thread().worker_threads(16).enable_time().build().unwrap();
    let probes: Vec<Arc<Probe>> = (0..TASKS).map(|_| Arc::default()).collect();
    let spawn = |number: usize| {
        let probe = Arc::clone(&probes[number]);
        let neighbours = [1, TASKS - 1].map(|step| Arc::clone(&probes[(number + step) % TASKS]));
        let mut rounds = Box::pin(run_rounds(number, ROUNDS, Arc::clone(&probe), neighbours));
        runtime.spawn(chained(poll_fn(move |cx| {
            assert!(!probe.is_in_poll.swap(true, Ordering::SeqCst), "two polls overlap");
            *probe.waker.lock() = Some(cx.waker().clone());
            let poll = rounds.as_mut().poll(cx);
            // Another thread gets the chance to wake the task after it has checked its signals, but before its poll ends.
            thread::yield_now();
            probe.is_in_poll.store(false, Ordering::SeqCst);
            poll
        })))
    };
    let tasks: Vec<_> = (0..TASKS).map(spawn).collect();
    runtime.block_on(async {
        for task in tasks {
            tokio::time::timeout(Duration::from_secs(120), task).await.expect("a wake-up was lost").unwrap();
        }
    });
}

/// Signals the neighbours in each round, by each of the ways in which a wake-up can reach a chained task.
async fn run_rounds(number: usize, rounds: usize, probe: Arc<Probe>, neighbours: [Arc<Probe>; 2]) {
    for round in 1..=rounds {
        let neighbours = neighbours.clone();
        let signal = move || neighbours.iter().for_each(|neighbour| neighbour.signal());
        match (number + round) % 8 {
            0 => drop(tokio::spawn(async move { signal() })),
            1 => drop(tokio::task::spawn_blocking(|| notify_and_continue(signal))),
            2 => {
                signal();
                crate::busy(thread::yield_now);
            }
            3 => {
                signal();
                yield_to_ready_tasks().await;
            }
            // A slow poll outlasts its chain, and keeps the task out of the next one.
            4 if round % 16 == 0 => {
                thread::sleep(2 * CHAIN_TIME_MAX);
                signal();
            }
            _ => signal(),
        }
        let has_signals = || probe.signals.load(Ordering::SeqCst) >= 2 * round;
        poll_fn(|_| if has_signals() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}
