//! Runs work whose cost a client chooses, away from the I/O threads and on a limited number of cores.
//!
//! The limit is deliberately process-wide, because it divides the process's cores. If each broker of an embedded cluster had its own,
//! two brokers could occupy all cores and starve the I/O threads. The state holds no data of any broker, and a single-threaded runtime,
//! such as a simulation's, never uses it.

use std::{
    num::NonZero,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Semaphore, SemaphorePermit, oneshot},
};

/// The cores that the offloaded jobs of all brokers in the process share.
struct CorePermits {
    /// One permit for each running job. Jobs use at most half of the cores, and leave most blocking threads to the disks.
    permits: Semaphore,
    /// Whether the last job took more than [`LONG_JOB_THRESHOLD`]. This is only a hint for scheduling.
    last_job_was_long: AtomicBool,
}

static CORES: LazyLock<CorePermits> = LazyLock::new(|| CorePermits {
    permits: Semaphore::new((thread::available_parallelism().map_or(1, NonZero::get) / 2).clamp(1, 16)),
    last_job_was_long: AtomicBool::new(false),
});

const LONG_JOB_THRESHOLD: Duration = Duration::from_millis(1);

/// A waiter that is not polled within this time of its turn goes to the back of the queue.
const PERMIT_CLAIM_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs `work` like [`crate::busy`], but only a few jobs run at a time, in the order of their arrival. A caller should split long work into
/// several jobs. A job that is dropped while it waits does not run.
pub async fn offload<T>(work: impl FnOnce() -> T) -> T {
    // Simulations share the process, and must not depend on each other.
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work();
    }
    let _permit = acquire(&CORES.permits).await;
    tokio::task::block_in_place(|| {
        // The thread that takes over this one's tasks has just been woken, often on the same core, where it would wait for the next
        // tick of the scheduler. Short jobs don't delay it, and a yield for each would slow them down on a loaded machine.
        if CORES.last_job_was_long.load(Ordering::Relaxed) {
            thread::yield_now();
        }
        let started = Instant::now();
        let result = work();
        CORES.last_job_was_long.store(started.elapsed() > LONG_JOB_THRESHOLD, Ordering::Relaxed);
        result
    })
}

/// Acquires a permit without letting a stalled caller hold it.
///
/// A semaphore assigns a permit to a waiter even if nothing polls it, such as a request on a connection whose client does not read. That
/// client would block all others. So a task waits in the caller's place, and takes the permit back unless the caller claims it.
async fn acquire(semaphore: &'static Semaphore) -> Arc<SemaphorePermit<'static>> {
    if let Ok(permit) = semaphore.try_acquire() {
        return Arc::new(permit);
    }
    loop {
        let (mut offer, offered) = oneshot::channel();
        tokio::spawn(async move {
            let permit = tokio::select! { biased;
                () = offer.closed() => return,
                permit = semaphore.acquire() => Arc::new(permit.expect("the semaphore is never closed")),
            };
            let (claim, claimed) = oneshot::channel::<()>();
            drop(offer.send((Arc::downgrade(&permit), claim)));
            drop(tokio::time::timeout(PERMIT_CLAIM_TIMEOUT, claimed).await);
        });
        match offered.await {
            Ok((permit, _claim)) if let Some(permit) = permit.upgrade() => return permit,
            Ok(_) => {}
            // The runtime is shutting down, and will drop this task too.
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn unpolled_waiter_does_not_hold_permit() {
    static ONE: Semaphore = Semaphore::const_new(1);
    let first = acquire(&ONE).await;
    let mut stalled = Box::pin(acquire(&ONE));
    assert!(tokio::time::timeout(Duration::from_millis(1), &mut stalled).await.is_err());
    drop(first);
    let overtaking = tokio::time::timeout(Duration::from_secs(60), acquire(&ONE)).await;
    drop(overtaking.expect("the stalled waiter gives way"));
    let _last = stalled.await;
    assert_eq!(ONE.available_permits(), 0);
}
