//! Buffered access to an array of items of `N` bytes within a file.

use std::io::{self, SeekFrom};

use crate::scratch::ScratchFile;

/// The size of a sequential read or write.
const SCAN_BYTES: usize = 48 << 10;
/// The number of items in the read of a single lookup. With a fifth of a run's slots empty, few entries are further from their home.
const PROBE_ITEMS: usize = 16;
/// Copying this many bytes costs about as much as the system calls of a read.
const BYTES_PER_READ: u64 = 3 << 10;

pub(super) struct ArrayReader<const N: usize> {
    /// The array's position in the file.
    start: u64,
    len: u64,
    items_per_read: usize,
    buffer: Vec<[u8; N]>,
    /// The index of the first item in `buffer`.
    first: u64,
}

impl<const N: usize> ArrayReader<N> {
    /// Creates a reader for this many lookups in ascending order. It reads sequentially if they are dense enough.
    pub(super) fn new(start: u64, len: u64, lookups: u64) -> Self {
        let items_per_read =
            if len * N as u64 <= lookups * BYTES_PER_READ { SCAN_BYTES / N } else { PROBE_ITEMS };
        Self { start, len, items_per_read, buffer: Vec::new(), first: 0 }
    }

    #[inline]
    pub(super) fn get(&mut self, file: &mut dyn ScratchFile, index: u64) -> io::Result<&[u8; N]> {
        if index.wrapping_sub(self.first) >= self.buffer.len() as u64 {
            self.fill(file, index)?;
        }
        Ok(&self.buffer[(index - self.first) as usize])
    }

    fn fill(&mut self, file: &mut dyn ScratchFile, index: u64) -> io::Result<()> {
        self.first = index;
        self.buffer.resize((self.len - index).min(self.items_per_read as u64) as usize, [0; N]);
        file.seek(SeekFrom::Start(self.start + index * N as u64))?;
        file.read_exact(self.buffer.as_flattened_mut())
    }
}

pub(super) struct ArrayWriter<const N: usize> {
    /// The array's position in the file.
    start: u64,
    buffer: Vec<[u8; N]>,
    /// The index of the first item in `buffer`.
    first: u64,
}

impl<const N: usize> ArrayWriter<N> {
    pub(super) fn new(start: u64) -> Self {
        Self { start, buffer: Vec::new(), first: 0 }
    }

    pub(super) fn len(&self) -> u64 {
        self.first + self.buffer.len() as u64
    }

    /// Appends zeroed items until `index` is the last one, and returns that.
    #[inline]
    pub(super) fn at(&mut self, file: &mut dyn ScratchFile, index: u64) -> io::Result<&mut [u8; N]> {
        while self.len() <= index {
            if self.buffer.len() >= SCAN_BYTES / N {
                self.flush(file)?;
            }
            self.buffer.push([0; N]);
        }
        Ok(&mut self.buffer[(index - self.first) as usize])
    }

    pub(super) fn flush(&mut self, file: &mut dyn ScratchFile) -> io::Result<()> {
        file.seek(SeekFrom::Start(self.start + self.first * N as u64))?;
        file.write_all(self.buffer.as_flattened())?;
        self.first = self.len();
        self.buffer.clear();
        Ok(())
    }
}
