//! Runs long CPU-bound work, mostly compression, without stalling other tasks.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs blocking `work` on the current thread. A multi-threaded runtime moves the thread's other tasks to another worker meanwhile
/// (`block_in_place`). On a single-threaded runtime, such as the simulator's, they wait.
pub fn busy<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
