//! Threads for long computations, apart from those that answer Kafka's clients.

use datafusion::error::Result;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::ErrorKind;

/// Statements are trees that libraries walk by recursion. A stack takes memory only as far as it is used.
const STACK_BYTES: usize = 256 << 20;

/// A runtime with a thread for each processor. Dropping it ends its tasks, and does not wait for them.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    pub(crate) fn start(name: &str, gives_way: bool) -> Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.enable_all().thread_name(name).thread_stack_size(STACK_BYTES);
        if gives_way {
            builder.on_thread_start(give_way);
        }
        let runtime = builder
            .build()
            .map_err(|error| ErrorKind::Unavailable.because(format!("can't start threads: {error}")))?;
        Ok(Self(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("it is there until it is dropped").handle()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// With `SCHED_IDLE`, any other thread that wakes gets the processor at once. A nice value alone lets it wait for the end of a time slice.
fn give_way() {
    #[cfg(target_os = "linux")]
    {
        use thread_priority::{
            NormalThreadSchedulePolicy::Idle, ThreadPriority, ThreadSchedulePolicy,
            set_thread_priority_and_policy, thread_native_id,
        };
        let _ = set_thread_priority_and_policy(
            thread_native_id(),
            ThreadPriority::Min,
            ThreadSchedulePolicy::Normal(Idle),
        );
    }
}
