//! Resting relies on how Tokio schedules. These tests notice a release of Tokio in which a resting worker strands tasks.

use std::{sync::Barrier, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    runtime::Runtime,
    task::{JoinSet, spawn_blocking, yield_now},
    time::sleep,
};

use super::*;

const WORKERS: usize = 4;
const PATIENCE: Duration = Duration::from_secs(60);

fn start() -> (Runtime, Arc<Workers>) {
    let state = Mutex::new(State { demand: Demand::new(WORKERS), is_watched: false });
    let workers = Arc::new(Workers { started: Instant::now(), state, resumed: Condvar::new() });
    let mut builder = Builder::new_multi_thread();
    install(builder.worker_threads(WORKERS).enable_all(), Arc::new(OnceLock::from(Arc::clone(&workers))));
    (builder.build().unwrap(), workers)
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < PATIENCE, "the condition never held");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Sends spare workers to rest, whatever the load is, and returns whether all of them rest.
fn send_to_rest(runtime: &Runtime, workers: &Arc<Workers>) -> bool {
    let spare = workers.state.lock().demand.want(1, workers.started.elapsed());
    for _ in 0..spare {
        let workers = Arc::clone(workers);
        runtime.spawn(async move { workers.rest() });
    }
    spare == 0
}

/// Waits in each of the ways in which tasks do.
async fn wait_in_all_ways() {
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let echo = tokio::spawn(async move {
        let byte = far.read_u8().await.unwrap();
        far.write_u8(byte).await.unwrap();
    });
    for _ in 0..20 {
        yield_now().await;
    }
    near.write_u8(7).await.unwrap();
    assert_eq!(near.read_u8().await.unwrap(), 7);
    echo.await.unwrap();
    spawn_blocking(|| ()).await.unwrap();
    crate::busy(|| ());
    sleep(Duration::from_millis(1)).await;
}

#[test]
fn workers_that_start_to_rest_strand_no_task() {
    let (runtime, workers) = start();
    for _ in 0..200 {
        let tasks =
            runtime.spawn(async { JoinSet::from_iter((0..8).map(|_| wait_in_all_ways())).join_all().await });
        // Each attempt starts a new window, so no worker resumes because the runtime is idle.
        wait_until(|| {
            send_to_rest(&runtime, &workers);
            tasks.is_finished()
        });
        runtime.block_on(tasks).unwrap();
        wait_until(|| {
            workers.state.lock().demand.want(WORKERS, workers.started.elapsed()) == 0
                && !workers.state.lock().is_watched
        });
    }
}

#[test]
fn tasks_that_block_wake_all_workers() {
    let (runtime, workers) = start();
    wait_until(|| send_to_rest(&runtime, &workers));
    let barrier = Arc::new(Barrier::new(WORKERS));
    let tasks = [(); WORKERS].map(|()| {
        let barrier = Arc::clone(&barrier);
        runtime.spawn(async move { barrier.wait().is_leader() })
    });
    wait_until(|| tasks.iter().all(|task| task.is_finished()));
}

#[test]
fn only_a_worker_is_a_worker() {
    let (runtime, _) = start();
    let task = runtime.spawn(async { (is_worker(), tokio::task::block_in_place(is_worker)) });
    assert_eq!(runtime.block_on(task).unwrap(), (true, false));
}
