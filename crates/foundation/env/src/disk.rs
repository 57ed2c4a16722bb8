//! The traits for files and directories.
//!
//! Contract: data from `write_at` survives a crash of the process, but not a power loss. It is durable once `sync_data` has returned.
//!
//! After a failed sync, nothing written since the previous sync can be trusted, and the process exits: the kernel marks the pages clean, so
//! a retry would falsely succeed. The only exception is a full disk, which a file system without preallocation may report as late as the
//! sync. In that case the caller truncates or rewrites the unsynced data before it syncs the file again.

use std::{
    io::{self, IoSlice},
    ops::Range,
    path::Path,
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Blocks, Counted};

/// The size of the largest file that [`Disk::read_input`] reads.
pub const INPUT_FILE_BYTES_MAX: usize = 16 << 20;

/// Returns `bytes`, or a `FileTooLarge` error if they exceed `INPUT_FILE_BYTES_MAX`.
pub(crate) fn check_input_size(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    if bytes.len() > INPUT_FILE_BYTES_MAX {
        let message = format!("the file is larger than the limit of {} MiB", INPUT_FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a file for reading and writing, and syncs its directory. Fails if the file exists.
    Create,
    /// Opens an existing file for [`File::append`] only, with direct I/O if the file system supports it.
    Append,
}

/// The capacity and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The file system's total size.
    pub total: u64,
    /// The free space that this process can use.
    pub usable: u64,
}

/// An exclusive lock on a directory. Dropping it releases the directory for other processes.
pub trait FolderLock: Send + Sync {}

/// Access to a file system, either the operating system's or a simulated one.
#[async_trait]
pub trait Disk: Send + Sync {
    /// Durably creates a directory and its parents, which other accounts can't enter. Succeeds if the directory already exists.
    async fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted names of a directory's entries, or `NotFound` if the directory does not exist.
    async fn list(&self, folder: &Path) -> io::Result<Vec<String>>;
    /// Reads a small file completely.
    async fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Reads a file or a pipe that a user has named; `FileTooLarge` above [`INPUT_FILE_BYTES_MAX`].
    async fn read_input(&self, path: &Path) -> io::Result<Vec<u8>> {
        check_input_size(self.read(path).await?)
    }
    /// Removes all permissions on a directory from accounts other than its owner.
    async fn make_private(&self, _folder: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Whether accounts outside the owner's group may enter a folder.
    async fn is_public(&self, _folder: &Path) -> io::Result<bool> {
        Ok(false)
    }
    /// Atomically replaces the contents of a small file: even after a power loss, the file has either the old or the new bytes. The new
    /// contents are durable when the call returns.
    async fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;
    /// Durably renames a file within its directory, and replaces any file named `to`. Open handles stay valid.
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Durably removes a file. Succeeds if the file does not exist.
    async fn remove(&self, path: &Path) -> io::Result<()>;
    /// Opens a file.
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Locks a directory for this process. Returns `WouldBlock` if another process holds the lock.
    async fn lock(&self, folder: &Path) -> io::Result<Box<dyn FolderLock>>;
    /// Returns the capacity and free space of the file system that contains `folder`, or `Unsupported` if this disk can't report them.
    async fn space(&self, _folder: &Path) -> io::Result<Space> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns the latency histogram of all data syncs so far, or `None` if this disk does not measure them.
    fn syncs(&self) -> Option<Counted> {
        None
    }
}

/// An open file.
#[async_trait]
pub trait File: Send + Sync {
    /// Writes all slices to the page cache, starting at `position`.
    fn write_at(&self, position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// Appends the pieces at the end of the file, which `blocks` tracks, and syncs them if `durable` is set. Unsynced data survives a crash
    /// of the process, but not a power loss.
    ///
    /// The write runs on a thread that may block. If the call fails or its future is dropped, `blocks` is lost, and it is unknown how much
    /// was written.
    async fn append(&self, mut blocks: Blocks, pieces: Vec<Bytes>, durable: bool) -> io::Result<Blocks> {
        blocks.append(&pieces, |position, bytes| self.write_at(position, &mut [IoSlice::new(bytes)]))?;
        if durable {
            self.sync_data().await?;
        }
        Ok(blocks)
    }
    /// Reads `bytes` bytes at `position`. The result is shorter only at the end of the file.
    async fn read_at(&self, position: u64, bytes: usize) -> io::Result<Bytes>;
    /// Reads several ranges with one call, and returns their bytes in the same order. A result is shorter than its range only at the end of
    /// the file. The results may share one buffer, which is freed with the last of them.
    async fn read_ranges(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let mut read = Vec::with_capacity(ranges.len());
        for range in ranges {
            read.push(self.read_at(range.start, range.end.saturating_sub(range.start) as usize).await?);
        }
        Ok(read)
    }
    /// Like [`Self::read_ranges`], for large ranges that are unlikely to be cached or read again. It bypasses the page cache if it can.
    async fn read_ranges_once(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.read_ranges(ranges).await
    }
    /// Asks the kernel to read only the requested bytes through this handle.
    fn disable_read_ahead(&self) {}
    /// Makes everything written before the call durable.
    async fn sync_data(&self) -> io::Result<()>;
    /// The file's size in bytes.
    async fn size(&self) -> io::Result<u64>;
    /// Returns a position after which the file contains only zeros. That is the file's size, or less if the file system tracks unwritten
    /// ranges, so that callers can skip preallocated space.
    async fn data_end(&self) -> io::Result<u64> {
        self.size().await
    }
    /// Durably preallocates the file to a length of at least `bytes`. The new space reads as zeros. If the disk lacks the space, the file
    /// is unchanged.
    async fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Durably truncates the file to a length of `bytes`.
    async fn truncate(&self, bytes: u64) -> io::Result<()>;
}
