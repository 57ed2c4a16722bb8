//! The resource usage and settings of this process, and the liveness of another one.

use std::path::Path;

use rustix::{
    fs::Mode,
    io::Errno,
    process::{Pid, getppid, test_kill_process, umask},
};

use crate::platform::{NATIVE, ProcessUsage};

/// Returns the current resource usage of this process. Values that the system does not report are zero.
pub fn process() -> ProcessUsage {
    NATIVE.process_usage()
}

/// Returns the file that lists this process's mounts in the format of `fstab`. Only Linux has one.
pub fn mount_table() -> Option<&'static Path> {
    NATIVE.mount_table()
}

/// Lets every other thread preempt the current one. This has an effect only on Linux.
pub fn set_idle_priority() {
    NATIVE.set_idle_priority();
}

/// The permissions that are removed from the files that this process creates.
#[derive(Debug, Clone, Copy)]
pub struct Umask(Mode);

impl Umask {
    /// Only the owner has access.
    pub const PRIVATE: Self = Self(Mode::RWXG.union(Mode::RWXO));
    /// Everyone may read, and only the owner may write.
    pub const WORLD_READABLE: Self = Self(Mode::WGRP.union(Mode::WOTH));

    /// Sets this mask for the whole process, and returns the previous one.
    pub fn apply(self) -> Self {
        Self(umask(self.0))
    }
}

/// Another process, whose exit can be detected.
#[derive(Debug, Clone, Copy)]
pub struct WatchedProcess {
    pid: Pid,
    /// The exit of this process's parent is detected even before it is reaped.
    is_parent: bool,
}

impl WatchedProcess {
    /// Returns `None` if no process has this id.
    pub fn find(pid: i32) -> Option<Self> {
        let pid = Pid::from_raw(pid.max(0))?;
        Some(Self { pid, is_parent: getppid() == Some(pid) }).filter(|process| process.is_alive())
    }

    /// Returns false once the process has exited.
    pub fn is_alive(self) -> bool {
        match self.is_parent {
            true => getppid() == Some(self.pid),
            false => test_kill_process(self.pid) != Err(Errno::SRCH),
        }
    }
}
