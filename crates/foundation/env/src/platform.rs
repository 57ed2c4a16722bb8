//! The system calls that differ between operating systems (`docs/adr/0078-platforms.md`).
//!
//! Linux uses `linux`, and every other Unix uses `portable`. The portable implementation also works on Linux, where the unit tests run
//! against both.
//!
//! Syncs are not part of the interface. They must go through `sync_all` or `sync_data` of [`std::fs::File`], which use `F_FULLFSYNC` on macOS.
//! A plain `fsync` there leaves the data in the drive's cache.

mod interface;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
#[cfg(test)]
mod tests;

pub use interface::ProcessUsage;
pub(crate) use interface::{MemorySize, PipeState, Platform};

/// The implementation for the system that this crate is compiled for.
#[cfg(target_os = "linux")]
pub(crate) const NATIVE: &dyn Platform = &linux::Linux;
#[cfg(not(target_os = "linux"))]
pub(crate) const NATIVE: &dyn Platform = &portable::Portable;

/// The file of MIT's GSSAPI library. Apple's own library lacks credential stores, so macOS needs Homebrew's `krb5`.
pub const GSSAPI_LIBRARY: &str = match (cfg!(target_os = "macos"), cfg!(target_arch = "aarch64")) {
    (false, _) => "libgssapi_krb5.so.2",
    (true, true) => "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.dylib",
    (true, false) => "/usr/local/opt/krb5/lib/libgssapi_krb5.dylib",
};

/// The implementations that work on this system.
#[cfg(test)]
pub(crate) const ALL: [&dyn Platform; 2] = [NATIVE, &portable::Portable];
