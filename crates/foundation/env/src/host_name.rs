//! The name of this machine.

/// Returns this machine's host name, as `uname` reports it.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
