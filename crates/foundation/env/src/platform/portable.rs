//! The platform for macOS. It uses only calls that Linux has too, and no conditional compilation, so tests on Linux run all of it.

use std::{
    fs::{self, File},
    io,
    os::{fd::BorrowedFd, unix::fs::FileExt as _},
    path::Path,
    time::Duration,
};

use rustix::{event::PollFlags, fs::FallocateFlags, io::Errno, process::Rlimit};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use super::interface::{MemorySize, PipeState, Platform, ProcessUsage};
use crate::poll::has_hung_up;

/// `OPEN_MAX` of macOS. Its kernel reports no hard limit on open files, but enforces one that is by default at least this high.
const OPEN_FILES_MAX: u64 = 10_240;
/// The longest delay between two checks of a pipe.
const DRAIN_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Portable;

impl Platform for Portable {
    fn open_for_blocks(&self, path: &Path) -> io::Result<File> {
        File::options().write(true).open(path)
    }

    fn write_blocks(&self, file: &File, position: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, position)
    }

    /// Reserves space only for an empty file. On macOS, rustix's `fallocate` reserves the whole length again behind the existing blocks,
    /// and truncates a longer file. Any other file grows sparsely, after a check of the free space.
    fn allocate(&self, file: &File, bytes: u64) -> io::Result<()> {
        let length = file.metadata()?.len();
        if length >= bytes {
            return Ok(());
        }
        let space = rustix::fs::fstatvfs(file)?;
        if space.f_bavail.saturating_mul(space.f_frsize) < bytes - length {
            return Err(Errno::NOSPC.into());
        }
        if length == 0 {
            match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
                Err(error) if [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::INVAL].contains(&error) => {}
                result => return Ok(result?),
            }
        }
        file.set_len(bytes)
    }

    /// Returns the file's length. Recovery would lose records if a map of holes omitted unflushed data, so no untested one is trusted.
    fn data_end(&self, file: &File) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn read_nowait(&self, _file: &File, _position: u64, _into: &mut [u8]) -> usize {
        0
    }

    fn reopen_uncached(&self, _file: &File) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn prefetch(&self, _file: &File, _position: u64, _bytes: u64) {}

    fn disable_read_ahead(&self, _file: &File) -> io::Result<()> {
        Ok(())
    }

    fn media_errors(&self) -> &'static [Errno] {
        &[Errno::IO, Errno::BADMSG]
    }

    fn file_names_may_ignore_case(&self) -> bool {
        true
    }

    fn pipe_state(&self, pipe: BorrowedFd<'_>) -> io::Result<PipeState> {
        // At the write end, macOS reports the unread bytes as the size, and Linux through `FIONREAD`.
        let has_unread = rustix::fs::fstat(pipe)?.st_size > 0 || rustix::io::ioctl_fionread(pipe)? > 0;
        // macOS discards unread bytes when the reader closes, so the count is valid only if the pipe is still open afterwards.
        if self.is_reader_closed(pipe)? {
            return Ok(PipeState::Closed);
        }
        Ok(if has_unread { PipeState::Pending } else { PipeState::Drained })
    }

    fn is_reader_closed(&self, output: BorrowedFd<'_>) -> io::Result<bool> {
        // macOS reports a hang-up only if some event is requested.
        has_hung_up(output, PollFlags::OUT)
    }

    fn prepare_drain_wait(&self, _pipe: BorrowedFd<'_>, checks: u32) -> Duration {
        Duration::from_millis(checks.into()).min(DRAIN_CHECK_INTERVAL_MAX)
    }

    /// BSD's TCP drops connection attempts to such a socket, so clients would wait for a timeout.
    fn can_reserve_ports(&self) -> bool {
        false
    }

    fn process_usage(&self) -> ProcessUsage {
        let open_files = fs::read_dir("/dev/fd").map_or(0, Iterator::count);
        let Ok(mut system) = System::new() else {
            return ProcessUsage { resident_bytes: 0, cpu_s: 0.0, open_files };
        };
        let pid = Pid::from_u32(std::process::id());
        let wanted = ProcessRefreshKind::nothing().without_tasks().with_memory().with_cpu();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, wanted);
        let (resident_bytes, cpu_ms) =
            system.process(pid).map_or((0, 0), |process| (process.memory(), process.accumulated_cpu_time()));
        ProcessUsage { resident_bytes, cpu_s: cpu_ms as f64 / 1000.0, open_files }
    }

    fn memory_size(&self) -> Option<MemorySize> {
        let mut system = System::new().ok()?;
        system.refresh_memory();
        let machine_bytes = system.total_memory();
        (machine_bytes > 0).then_some(MemorySize { machine_bytes, limit_bytes: None })
    }

    fn open_files_max(&self, limit: Rlimit) -> Option<u64> {
        let wanted = limit.current.map_or(OPEN_FILES_MAX, |current| current.max(OPEN_FILES_MAX));
        Some(limit.maximum.map_or(wanted, |maximum| maximum.min(wanted)))
    }

    fn mount_table(&self) -> Option<&'static Path> {
        None
    }

    fn set_idle_priority(&self) {}
}
