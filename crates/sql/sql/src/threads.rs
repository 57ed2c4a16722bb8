//! Thread pools for long computations, separate from the threads that serve Kafka clients.

use datafusion::error::Result;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::ErrorKind;

/// The stack size of each thread. It is large because the libraries walk statement trees recursively. Only the used part of a stack takes
/// memory.
const STACK_BYTES: usize = 256 << 20;

/// A Tokio runtime with one thread per core. Dropping it cancels its tasks without waiting for them.
pub(crate) struct ThreadPool(Option<Runtime>);

impl ThreadPool {
    pub(crate) fn start(name: &str, is_idle_priority: bool) -> Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.enable_all().thread_name(name).thread_stack_size(STACK_BYTES);
        if is_idle_priority {
            builder.on_thread_start(klamm_env::set_idle_priority);
        }
        let runtime = builder
            .build()
            .map_err(|error| ErrorKind::Unavailable.with_message(format!("can't start threads: {error}")))?;
        Ok(Self(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("it is there until it is dropped").handle()
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
