//! Appends to a file in whole blocks, so that the writes can bypass the page cache (direct I/O). This module does no I/O of its own.
//!
//! Contract: the file position, memory address and length of every write are multiples of [`BLOCK_BYTES`]. The last block is padded with
//! zeros, and the next append rewrites it with the same leading bytes. So a torn write never changes data that was already written.
//!
//! Small appends also write zeros ahead of the data. A file system converts preallocated space on its first write, which slows down the
//! next sync; overwriting zeros that were written earlier avoids that cost (`docs/adr/0011-zeros-ahead.md`). Preallocated space reads as
//! zeros anyway, so readers see no difference.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;

/// The alignment and size unit of direct writes, which bypass the page cache.
pub const BLOCK_BYTES: usize = 4096;
/// The maximum size of the window, which is the aligned buffer that collects the bytes of one write.
const WRITE_WINDOW_BYTES_MAX: usize = 1 << 20;
/// The initial size of the write window, which grows when an append needs more.
const WRITE_WINDOW_BYTES_MIN: usize = 16 << 10;
/// An append below this size counts as small, and zeros are written ahead of it.
const SMALL_APPEND_BYTES: usize = 64 << 10;
/// How far zeros are written ahead when a small append passes the end of the space written so far.
const ZERO_FILL_AHEAD_BYTES: usize = 256 << 10;
const _: () = assert!(
    WRITE_WINDOW_BYTES_MIN.is_multiple_of(BLOCK_BYTES) && WRITE_WINDOW_BYTES_MAX.is_multiple_of(BLOCK_BYTES)
);
const _: () = assert!(
    ZERO_FILL_AHEAD_BYTES.is_multiple_of(BLOCK_BYTES)
        && SMALL_APPEND_BYTES + ZERO_FILL_AHEAD_BYTES + 2 * BLOCK_BYTES <= WRITE_WINDOW_BYTES_MAX
);

/// Shuts off appends: once [`Gate::close`] has returned, no write is in progress and none will start.
#[derive(Debug, Default, Clone)]
pub struct Gate(Arc<Mutex<bool>>);

impl Gate {
    /// Waits for the write in progress, and makes all later writes fail.
    pub fn close(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    fn run_if_open<T>(&self, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let closed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *closed {
            return Err(io::Error::other("the file is closed"));
        }
        write()
    }
}

/// A block-aligned writer for the end of a file. It caches the last, partial block between appends.
#[derive(Debug)]
pub struct Blocks {
    gate: Gate,
    memory: Vec<u8>,
    /// The index in `memory` at which the window starts. The window is the block-aligned part of `memory`, from which writes are issued.
    window: usize,
    /// The file position of the window's first byte.
    position: u64,
    /// The length of the file's last, partial block, which is cached at the start of the window.
    partial_bytes: usize,
    /// The file position up to which the file is known to be written, including padding and zeros written ahead.
    written_end: u64,
    /// The file position up to which space is preallocated.
    reserved: u64,
}

impl Blocks {
    /// Creates a writer that appends at position `end`. `last` must hold the file's bytes from the last multiple of [`BLOCK_BYTES`] up to
    /// `end`.
    pub fn new(gate: Gate, end: u64, last: &[u8]) -> Self {
        let position = end / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
        assert_eq!(position + last.len() as u64, end, "`last` must be the file's partial last block");
        let mut blocks = Self {
            gate,
            memory: Vec::new(),
            window: 0,
            position,
            partial_bytes: last.len(),
            written_end: end,
            reserved: 0,
        };
        blocks.grow_window(WRITE_WINDOW_BYTES_MIN);
        blocks.window_mut()[..last.len()].copy_from_slice(last);
        blocks
    }

    /// Returns the file position of the next appended byte.
    pub fn end(&self) -> u64 {
        self.position + self.partial_bytes as u64
    }

    /// Records that the file is preallocated up to `end`, and reads as zeros between [`Blocks::end`] and that position.
    pub fn reserved(&mut self, end: u64) {
        self.reserved = end;
    }

    /// Appends the pieces with as few writes as the window's size allows. After an error, this writer must be replaced with a new
    /// [`Blocks`].
    pub fn append(
        &mut self,
        pieces: &[Bytes],
        mut write: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let ahead = self.zero_fill_bytes(bytes);
        self.grow_window(
            ((self.partial_bytes + bytes).next_multiple_of(BLOCK_BYTES) + ahead).min(WRITE_WINDOW_BYTES_MAX),
        );
        let mut filled = self.partial_bytes;
        for piece in pieces {
            let mut rest = &piece[..];
            while !rest.is_empty() {
                let window = self.window_mut();
                let (now, later) = rest.split_at(rest.len().min(window.len() - filled));
                window[filled..filled + now.len()].copy_from_slice(now);
                (filled, rest) = (filled + now.len(), later);
                if filled == window.len() {
                    self.write(filled, &mut write)?;
                    self.position += filled as u64;
                    filled = 0;
                }
            }
        }
        let full_blocks_bytes = filled / BLOCK_BYTES * BLOCK_BYTES;
        if filled > 0 {
            let padded = filled.next_multiple_of(BLOCK_BYTES) + ahead;
            self.window_mut()[filled..padded].fill(0);
            self.write(padded, &mut write)?;
            self.window_mut().copy_within(full_blocks_bytes..filled, 0);
        }
        self.position += full_blocks_bytes as u64;
        self.partial_bytes = filled - full_blocks_bytes;
        Ok(())
    }

    /// Returns the number of zero bytes to write after the last block of an append of `bytes` bytes.
    fn zero_fill_bytes(&self, bytes: usize) -> usize {
        let end = (self.end() + bytes as u64).next_multiple_of(BLOCK_BYTES as u64);
        if bytes >= SMALL_APPEND_BYTES || end <= self.written_end {
            return 0;
        }
        let left = self.reserved.saturating_sub(end).min(ZERO_FILL_AHEAD_BYTES as u64);
        left as usize / BLOCK_BYTES * BLOCK_BYTES
    }

    fn write(
        &mut self,
        bytes: usize,
        write: &mut impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let (gate, position) = (self.gate.clone(), self.position);
        let window = self.window_mut();
        gate.run_if_open(|| write(position, &window[..bytes]))?;
        self.written_end = self.written_end.max(position + bytes as u64);
        Ok(())
    }

    fn window_mut(&mut self) -> &mut [u8] {
        let bytes = (self.memory.len() - self.window) / BLOCK_BYTES * BLOCK_BYTES;
        &mut self.memory[self.window..self.window + bytes]
    }

    /// Grows the window to at least `bytes`, and preserves the cached partial block.
    fn grow_window(&mut self, bytes: usize) {
        if self.window_mut().len() >= bytes {
            return;
        }
        let mut memory = vec![0; bytes + BLOCK_BYTES - 1];
        let window = memory.as_ptr().addr().next_multiple_of(BLOCK_BYTES) - memory.as_ptr().addr();
        let kept = self.partial_bytes.min(self.window_mut().len());
        memory[window..window + kept].copy_from_slice(&self.window_mut()[..kept]);
        (self.memory, self.window) = (memory, window);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a write function for an in-memory file, which asserts that each write is block-aligned.
    fn write_into(file: &mut Vec<u8>) -> impl FnMut(u64, &[u8]) -> io::Result<()> {
        |position, bytes| {
            let at = position as usize;
            assert!(at.is_multiple_of(BLOCK_BYTES) && bytes.len().is_multiple_of(BLOCK_BYTES));
            assert!(
                bytes.as_ptr().addr().is_multiple_of(BLOCK_BYTES) && bytes.len() <= WRITE_WINDOW_BYTES_MAX
            );
            file.resize(file.len().max(at + bytes.len()), 0xee);
            file[at..at + bytes.len()].copy_from_slice(bytes);
            Ok(())
        }
    }

    #[test]
    fn appended_bytes_are_written_and_padded_with_zeros() {
        let sizes =
            [32, 4064, 1, 4095, 4096, 100_000, 0, 7, 3 << 20, 5, WRITE_WINDOW_BYTES_MAX, 4095, 1 << 20];
        let (mut file, mut expected) = (Vec::new(), Vec::new());
        let mut blocks = Blocks::new(Gate::default(), 0, &[]);
        for (number, size) in sizes.into_iter().enumerate() {
            let bytes: Vec<u8> = (0..size).map(|at| (at * 31 + number) as u8 | 1).collect();
            let cut = size / 3;
            let pieces = [Bytes::copy_from_slice(&bytes[..cut]), Bytes::copy_from_slice(&bytes[cut..])];
            blocks.append(&pieces, write_into(&mut file)).unwrap();
            expected.extend_from_slice(&bytes);
            assert_eq!(blocks.end(), expected.len() as u64);
            assert_eq!(file[..expected.len()], expected[..]);
            assert!(file[expected.len()..].iter().all(|byte| *byte == 0), "zeros mean end");
        }
    }

    #[test]
    fn zeros_are_written_ahead_of_small_appends() {
        let (reserved, mut file) = ((1 << 20) + 5000, Vec::new());
        let mut blocks = Blocks::new(Gate::default(), 0, &[]);
        blocks.reserved(reserved);
        let (mut expected, mut new_writes, mut ahead) = (Vec::new(), 0, 0);
        for (number, size) in (0..).zip([100, 4000, 60_000, 1, 200_000, 3, SMALL_APPEND_BYTES].repeat(5)) {
            let before = file.len();
            blocks.append(&[Bytes::from(vec![number + 1; size])], write_into(&mut file)).unwrap();
            expected.resize(expected.len() + size, number + 1);
            let whole = expected.len().next_multiple_of(BLOCK_BYTES);
            assert!(file.len() >= whole && file.len() <= whole + ZERO_FILL_AHEAD_BYTES);
            assert!(file.len() <= whole.max(reserved as usize), "no further than what is reserved");
            assert!(
                size < SMALL_APPEND_BYTES || file.len() == before.max(whole),
                "a large append needs none"
            );
            assert_eq!(file[..expected.len()], expected[..]);
            assert!(file[expected.len()..].iter().all(|byte| *byte == 0), "zeros mean end");
            (new_writes, ahead) =
                (new_writes + u32::from(file.len() > before), ahead.max(file.len() - whole));
        }
        assert_eq!(ahead, ZERO_FILL_AHEAD_BYTES);
        assert!(new_writes < 20, "most appends go where zeros are: {new_writes}");
    }

    #[test]
    fn resumes_in_the_middle_of_a_block() {
        let mut file = vec![7; BLOCK_BYTES + 100];
        let mut blocks = Blocks::new(Gate::default(), file.len() as u64, &file[BLOCK_BYTES..]);
        blocks.append(&[Bytes::from_static(b"more")], write_into(&mut file)).unwrap();
        assert_eq!(&file[BLOCK_BYTES + 98..][..8], b"\x07\x07more\0\0");
    }

    #[test]
    fn nothing_is_written_once_the_gate_is_closed() {
        let gate = Gate::default();
        let mut blocks = Blocks::new(gate.clone(), 0, &[]);
        gate.close();
        let error = blocks.append(&[Bytes::from_static(b"late")], |_, _| panic!("written")).unwrap_err();
        assert_eq!(error.to_string(), "the file is closed");
    }
}
