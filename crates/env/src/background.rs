//! Threads for long computations, which give way to those that answer clients.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A runtime of its own, with a thread for each processor. Dropping it ends its tasks, and does not wait for them.
pub struct Background(Option<Runtime>);

impl Background {
    /// Starts the threads.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn start(name: &str, stack_bytes: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .thread_name(name)
            .thread_stack_size(stack_bytes)
            .on_thread_start(give_way)
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Spawns tasks there.
    pub fn handle(&self) -> &Handle {
        self.0.as_ref().expect("it is there until it is dropped").handle()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Only on Linux does a thread have a priority of its own. At this one it gets a tenth of a processor that another thread wants.
fn give_way() {
    if cfg!(target_os = "linux") {
        let _ = rustix::process::setpriority_process(None, 10);
    }
}
