//! Klamm's only access to the operating system: clock, randomness, disk and network. The crate also has shared utilities, such as log rate
//! limits and latency histograms.
//!
//! All other code in the workspace receives an [`Env`], so the simulator can substitute its own.
#![allow(clippy::disallowed_methods, reason = "this crate is the adapter that the rule points to")]

mod backoff;
mod blocks;
mod buffer_pool;
mod busy;
mod clock;
mod config_file;
mod disk;
mod entropy;
mod errno;
mod file_search;
mod folders;
mod host_name;
mod limits;
mod log_limit;
mod memory;
mod net;
mod offload;
mod os_disk;
mod os_net;
mod output;
mod platform;
mod poll;
mod process;
mod range_reader;
mod replaying;
mod scratch;
mod state_memory;
mod steady_clock;
mod throttle;
mod times;
pub mod watch;
mod workers;

use std::sync::Arc;

/// Makes an `async fn` return a boxed future, so that its body is compiled once, in its own crate and with that crate's optimisation.
///
/// Rust otherwise compiles the body again in every crate that awaits it. Use this on large non-generic functions that other crates
/// reach. It costs one allocation for each call. It changes the signature, so a released function calls a private boxed one.
/// The body becomes an `async move` block: an argument, or a field of one, that the body does not use is dropped at the call.
pub use async_recursion::async_recursion as boxed;
pub use backoff::{Backoff, Jitter};
pub use blocks::{BLOCK_BYTES, Blocks, Gate};
pub use busy::busy;
pub use clock::{Clock, OsClock};
pub use config_file::read_input;
pub use disk::{Disk, File, FolderLock, INPUT_FILE_BYTES_MAX, OpenMode, Space};
pub use entropy::{Entropy, OsEntropy};
pub use errno::{is_media_error, is_out_of_descriptors};
pub use file_search::{FoundFile, find_files};
pub use host_name::host_name;
pub use limits::raise_open_files_limit;
pub use log_limit::LogLimit;
pub use memory::{MemoryLease, MemoryPool, available_memory, default_memory_budget};
pub use net::{Connection, Listener, Net};
pub use offload::offload;
pub use os_disk::{OsDisk, file_names_may_ignore_case};
pub use os_net::{OsNet, ReservedPort};
pub use output::StdoutWriter;
pub use platform::{GSSAPI_LIBRARY, ProcessUsage};
pub use process::{Umask, WatchedProcess, mount_table, process, set_idle_priority};
pub use replaying::ReplayingConnection;
pub use scratch::scratch_file;
pub use state_memory::{StateKind, StateLease, StateLimit, StateMemory};
pub use steady_clock::{CLOCK_SKEW_MAX_MS, ClockAgreement, SteadyClock};
pub use throttle::Throttle;
pub use times::{Counted, LATENCY_BUCKET_BOUNDS_S, LatencyHistogram};
pub use workers::rest_spare_workers;

/// The clock, randomness, disk and network that one broker uses. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// Wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// The source of random bytes.
    pub entropy: Arc<dyn Entropy>,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The TCP network.
    pub net: Arc<dyn Net>,
}

impl Env {
    /// The operating system's clock, randomness, disk and network.
    pub fn os() -> Self {
        Self {
            clock: Arc::new(OsClock::new()),
            entropy: Arc::new(OsEntropy),
            disk: Arc::new(OsDisk::default()),
            net: Arc::new(OsNet),
        }
    }
}
