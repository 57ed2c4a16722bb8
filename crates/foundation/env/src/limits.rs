//! The operating system's resource limits for this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::platform::NATIVE;

/// Raises the soft limit on open files as far as the system allows, and returns the limit now in effect. `None` means unlimited.
pub fn raise_open_files_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let highest = NATIVE.open_files_max(limit);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum: limit.maximum });
    if raised.is_ok() { highest } else { limit.current }
}
