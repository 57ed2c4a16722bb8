//! Keeps only as many of Tokio's workers awake as the load needs (`docs/adr/0069`).
//!
//! Tokio wakes another worker whenever two tasks are ready, which costs more than running a task of a small request. It never wakes a worker
//! that is running a task. So a spare worker *rests* in a task that blocks.
//!
//! Invariants: one worker is always awake. While any worker rests, one of the resting ones watches the load, and wakes more as soon as the
//! others are saturated or blocked. In an idle runtime no worker rests, so it needs no timer.

mod demand;

use std::{
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
    time::Instant,
};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Handle};

use self::demand::{Demand, SATURATION_TIMEOUT};

/// Makes the spare workers of a multi-threaded runtime rest under a load of many small requests.
pub fn rest_spare_workers(builder: &mut Builder) -> &mut Builder {
    install(builder, Arc::default())
}

fn install(builder: &mut Builder, workers: Arc<OnceLock<Arc<Workers>>>) -> &mut Builder {
    let unparked = Arc::clone(&workers);
    builder.on_thread_park(move || workers.get_or_init(Workers::of_current_runtime).on_park());
    builder.on_thread_unpark(move || unparked.get().expect("a worker parks first").on_unpark())
}

struct Workers {
    started: Instant,
    state: Mutex<State>,
    /// Signalled when a resting worker resumes, because more may be needed, and the watch may be vacant.
    resumed: Condvar,
}

struct State {
    demand: Demand,
    is_watched: bool,
}

impl Workers {
    fn of_current_runtime() -> Arc<Self> {
        let demand = Demand::new(Handle::current().metrics().num_workers());
        let state = Mutex::new(State { demand, is_watched: false });
        Arc::new(Self { started: Instant::now(), state, resumed: Condvar::new() })
    }

    fn on_park(self: &Arc<Self>) {
        let spare = self.state.lock().demand.on_park(self.started.elapsed());
        for _ in 0..spare {
            let workers = Arc::clone(self);
            tokio::spawn(async move { workers.rest() });
        }
    }

    fn on_unpark(&self) {
        self.state.lock().demand.on_unpark(self.started.elapsed());
    }

    /// Blocks the current worker until it is needed.
    fn rest(&self) {
        if !hand_over_tasks() {
            return;
        }
        let mut state = self.state.lock();
        if !state.demand.try_rest(self.started.elapsed()) {
            return;
        }
        let mut is_watcher = false;
        while !state.demand.try_resume(self.started.elapsed()) {
            is_watcher |= !std::mem::replace(&mut state.is_watched, true);
            if is_watcher {
                self.resumed.wait_for(&mut state, SATURATION_TIMEOUT);
                state.demand.on_tick(self.started.elapsed());
            } else {
                self.resumed.wait(&mut state);
            }
        }
        state.is_watched &= !is_watcher;
        self.resumed.notify_one();
    }
}

/// Lets the other workers take over this one's tasks, and the polling of sockets and timers. Returns false if this thread is no longer a
/// worker, so that blocking it would save nothing.
fn hand_over_tasks() -> bool {
    // This moves the tasks that can't be stolen into the worker's queue: those that have yielded, and the one in its LIFO slot. It also offers
    // the worker to another thread, which is seldom quick enough to take it.
    tokio::task::block_in_place(|| ());
    if !is_worker() {
        return false;
    }
    // The second task pushes the first out of the LIFO slot, which makes Tokio wake a parked worker.
    for _ in 0..2 {
        tokio::spawn(async {});
    }
    true
}

/// A worker defers the wake-up of a task that yields, and any other thread wakes it at once.
fn is_worker() -> bool {
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&Waker::from(Arc::clone(&woken))));
    !woken.0.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests;
