//! The trait that each platform implements, and the values that it returns.

use std::{fmt::Debug, fs::File, io, os::fd::BorrowedFd, panic::RefUnwindSafe, path::Path, time::Duration};

use rustix::{io::Errno, process::Rlimit};

/// The operations that differ between operating systems. A method may block unless it says otherwise.
pub(crate) trait Platform: Debug + Send + Sync + RefUnwindSafe {
    /// Opens an existing file for [`Platform::write_blocks`].
    fn open_for_blocks(&self, path: &Path) -> io::Result<File>;
    /// Writes whole, aligned blocks, bypassing the page cache if possible.
    fn write_blocks(&self, file: &File, position: u64, bytes: &[u8]) -> io::Result<()>;
    /// Extends the file with zeros to at least `bytes`, or fails if the disk lacks the space. After a failure the file may be longer.
    fn allocate(&self, file: &File, bytes: u64) -> io::Result<()>;
    /// Returns a position after which the file contains only zeros.
    fn data_end(&self, file: &File) -> io::Result<u64>;
    /// Reads from the page cache without blocking. Returns the number of bytes read, which is 0 after any error.
    fn read_nowait(&self, file: &File, position: u64, into: &mut [u8]) -> usize;
    /// Opens a file again, for reads of whole, aligned blocks that bypass the page cache.
    fn reopen_uncached(&self, file: &File) -> io::Result<File>;
    /// Hints that a range will be read soon.
    fn prefetch(&self, file: &File, position: u64, bytes: u64);
    /// Hints that reads through this handle are not sequential.
    fn disable_read_ahead(&self, file: &File) -> io::Result<()>;
    /// Returns the error numbers for an unreadable sector or block.
    fn media_errors(&self) -> &'static [Errno];
    /// Returns true if the system's usual file system ignores the case of names.
    fn file_names_may_ignore_case(&self) -> bool;

    /// Returns whether the reader has read everything from the pipe with this write end. Does not block.
    fn pipe_state(&self, pipe: BorrowedFd<'_>) -> io::Result<PipeState>;
    /// Returns true if the reader of this output has closed it. Does not block.
    fn is_reader_closed(&self, output: BorrowedFd<'_>) -> io::Result<bool>;
    /// Prepares to wait for a writable pipe to drain, and returns the delay before the next check. `checks` have already failed.
    fn prepare_drain_wait(&self, pipe: BorrowedFd<'_>, checks: u32) -> Duration;

    /// Returns true if a bound socket that does not listen refuses connections, and lets a listener bind the same address.
    fn can_reserve_ports(&self) -> bool;

    /// Returns the resource usage of this process. Values that can't be read are zero.
    fn process_usage(&self) -> ProcessUsage;
    /// Returns the memory that is available to this process, if it is known.
    fn memory_size(&self) -> Option<MemorySize>;
    /// Returns the highest soft limit on open files that the kernel honours. `None` means unlimited.
    fn open_files_max(&self, limit: Rlimit) -> Option<u64>;
    /// Returns the file that lists this process's mounts in the format of `fstab`, if the system has one.
    fn mount_table(&self) -> Option<&'static Path>;
    /// Makes the current thread yield to all others, if the system can.
    fn set_idle_priority(&self);
}

/// The reader's progress, as the writer of a pipe sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PipeState {
    /// The reader has read all bytes.
    Drained,
    /// The reader has yet to read some bytes.
    Pending,
    /// The reader has closed the pipe, and may have left bytes unread.
    Closed,
}

/// The memory of the machine, and this process's share of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemorySize {
    pub(crate) machine_bytes: u64,
    /// The limit of a container. It may exceed the machine's memory.
    pub(crate) limit_bytes: Option<u64>,
}

/// The resource usage of this process, as the operating system reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessUsage {
    /// The resident set size, in bytes.
    pub resident_bytes: u64,
    /// The user and system CPU time since the process started, in seconds.
    pub cpu_s: f64,
    /// The number of open file descriptors, including sockets.
    pub open_files: usize,
}
