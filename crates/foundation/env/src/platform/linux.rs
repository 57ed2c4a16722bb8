//! The platform for Linux: direct I/O, non-blocking reads from the page cache, and `/proc`.

mod procfs;

use std::{
    fs::{self, File},
    io,
    num::NonZeroU64,
    os::{
        fd::{AsRawFd as _, BorrowedFd},
        unix::fs::{FileExt as _, OpenOptionsExt as _},
    },
    path::Path,
    time::Duration,
};

use rustix::{
    event::PollFlags,
    fs::{Advice, FallocateFlags, OFlags, SeekFrom},
    io::{Errno, ReadWriteFlags},
    pipe::{PIPE_BUF, fcntl_setpipe_size},
    process::Rlimit,
};
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy, set_thread_priority_and_policy,
    thread_native_id,
};

use super::interface::{MemorySize, PipeState, Platform, ProcessUsage};
use crate::poll::has_hung_up;

/// The interval between checks of a pipe that can't be shrunk yet.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Linux;

impl Platform for Linux {
    /// Opens a file for direct writes (`O_DIRECT`), or for buffered writes if the file system does not support them.
    fn open_for_blocks(&self, path: &Path) -> io::Result<File> {
        let open = |flags: OFlags| {
            fs::OpenOptions::new().write(true).custom_flags(flags.bits().cast_signed()).open(path)
        };
        match open(OFlags::DIRECT) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(OFlags::empty()),
            opened => opened,
        }
    }

    /// Writes whole blocks. If the file system needs a larger alignment for direct I/O, the file switches to buffered writes for good.
    fn write_blocks(&self, file: &File, position: u64, bytes: &[u8]) -> io::Result<()> {
        match file.write_all_at(bytes, position) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                let flags = rustix::fs::fcntl_getfl(file)?;
                if !flags.contains(OFlags::DIRECT) {
                    return Err(error);
                }
                rustix::fs::fcntl_setfl(file, flags - OFlags::DIRECT)?;
                file.write_all_at(bytes, position)
            }
            result => result,
        }
    }

    /// Returns the end of the file's last data, according to the file system's map of holes. Preallocated, unwritten space counts as a hole.
    fn data_end(&self, file: &File) -> io::Result<u64> {
        let mut end = 0;
        loop {
            let data = match rustix::fs::seek(file, SeekFrom::Data(end)) {
                Ok(data) => data,
                Err(Errno::NXIO) => return Ok(end),
                Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(file.metadata()?.len()),
                Err(error) => return Err(error.into()),
            };
            end = rustix::fs::seek(file, SeekFrom::Hole(data))?;
        }
    }

    fn allocate(&self, file: &File, bytes: u64) -> io::Result<()> {
        match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
            Err(Errno::OPNOTSUPP) if file.metadata()?.len() < bytes => file.set_len(bytes),
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn read_nowait(&self, file: &File, position: u64, into: &mut [u8]) -> usize {
        rustix::io::preadv2(file, &mut [io::IoSliceMut::new(into)], position, ReadWriteFlags::NOWAIT)
            .unwrap_or(0)
    }

    /// Goes through `/proc`, because the file may have been renamed or deleted.
    fn reopen_uncached(&self, file: &File) -> io::Result<File> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        fs::OpenOptions::new().read(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path)
    }

    fn prefetch(&self, file: &File, position: u64, bytes: u64) {
        // The read that follows reports any error.
        let _ = rustix::fs::fadvise(file, position, NonZeroU64::new(bytes), Advice::WillNeed);
    }

    fn disable_read_ahead(&self, file: &File) -> io::Result<()> {
        Ok(rustix::fs::fadvise(file, 0, None, Advice::Random)?)
    }

    fn media_errors(&self) -> &'static [Errno] {
        &[Errno::IO, Errno::BADMSG, Errno::UCLEAN]
    }

    fn file_names_may_ignore_case(&self) -> bool {
        false
    }

    fn pipe_state(&self, pipe: BorrowedFd<'_>) -> io::Result<PipeState> {
        let is_empty = || rustix::io::ioctl_fionread(pipe).map(|unread| unread == 0);
        if is_empty()? {
            return Ok(PipeState::Drained);
        }
        // The reader may have read the rest just before it closed the pipe.
        let is_abandoned = self.is_reader_closed(pipe)? && !is_empty()?;
        Ok(if is_abandoned { PipeState::Closed } else { PipeState::Pending })
    }

    fn is_reader_closed(&self, output: BorrowedFd<'_>) -> io::Result<bool> {
        has_hung_up(output, PollFlags::empty())
    }

    /// Shrinks the pipe to one page. Such a pipe is writable only when it is empty, so later waits need no timer.
    fn prepare_drain_wait(&self, pipe: BorrowedFd<'_>, _checks: u32) -> Duration {
        // Shrinking fails while the pipe holds much output of other processes.
        let _ = fcntl_setpipe_size(pipe, PIPE_BUF);
        DRAIN_CHECK_INTERVAL
    }

    fn can_reserve_ports(&self) -> bool {
        true
    }

    fn process_usage(&self) -> ProcessUsage {
        procfs::process_usage()
    }

    fn memory_size(&self) -> Option<MemorySize> {
        procfs::memory_size()
    }

    fn open_files_max(&self, limit: Rlimit) -> Option<u64> {
        limit.maximum
    }

    fn mount_table(&self) -> Option<&'static Path> {
        Some(Path::new("/proc/self/mounts"))
    }

    /// Uses `SCHED_IDLE`, so that any other thread preempts this one as soon as it wakes. With only a nice value, the other thread could
    /// wait until the end of a time slice.
    fn set_idle_priority(&self) {
        let policy = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
        // A sandbox may forbid the call. The thread then keeps its priority.
        let _ = set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Min, policy);
    }
}
