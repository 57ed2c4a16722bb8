//! The binary: reads the command line, runs the command, reports errors.

mod cli;

use std::{mem::ManuallyDrop, process::ExitCode};

use cli::CliError;

/// jemalloc returns freed memory to the system. The C library's allocator retains gigabytes after an in-memory topic is deleted.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The blocking threads limit concurrent disk operations. The cold reads of four disks leave half of them.
const DISK_THREADS_PER_CORE: usize = 16;
const DISK_THREADS_MIN: usize = 64;
/// Unoptimised frames are much larger, so input within the nesting limits would overflow the default stack.
const DEVELOPMENT_STACK_BYTES: usize = 32 << 20;

fn main() -> ExitCode {
    #[cfg(feature = "planted")]
    if let Err(error) = enable_planted_bug() {
        return error.print();
    }
    let invocation = match cli::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(error) => return error.print(),
    };
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if cfg!(debug_assertions) {
        builder.thread_stack_size(DEVELOPMENT_STACK_BYTES);
    }
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let runtime = match klamm_env::rest_spare_workers(&mut builder)
        .enable_all()
        .max_blocking_threads(DISK_THREADS_MIN.max(cores * DISK_THREADS_PER_CORE))
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return CliError::failed(format!("can't start threads: {error}")).print(),
    };
    // A shutdown would wait for blocked threads, or else detach them, which can crash glibc if one of them ends at that moment.
    let runtime = ManuallyDrop::new(runtime);
    match runtime.block_on(cli::run(invocation)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => error.print(),
    }
}

/// Enables the deliberate bug that the variable `PLANTED_BUG` names, to check that the tests detect it.
#[cfg(feature = "planted")]
fn enable_planted_bug() -> Result<(), CliError> {
    let Some(name) = std::env::var_os("PLANTED_BUG") else { return Ok(()) };
    klamm_model::plant(klamm_model::Bug::named(&name.to_string_lossy()).map_err(CliError::failed)?);
    Ok(())
}
