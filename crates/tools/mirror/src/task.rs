//! A handle that aborts its Tokio task when it is dropped.

use tokio::task::JoinHandle;

/// A spawned Tokio task that is aborted when this handle is dropped.
pub(crate) struct ScopedTask(JoinHandle<()>);

impl ScopedTask {
    pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(work))
    }
}

impl Drop for ScopedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
