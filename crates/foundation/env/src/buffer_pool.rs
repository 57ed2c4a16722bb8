//! Buffers for file reads. A buffer returns to its pool when the last slice of it is dropped, so a steady reader neither faults
//! pages in nor zeroes them.
//!
//! Invariants: the idle buffers of a pool have at most [`IDLE_BYTES_MAX`] bytes. A reused buffer still has its previous contents, so
//! callers expose only the bytes that they filled.

use std::{collections::VecDeque, fmt, sync::Arc};

use parking_lot::Mutex;

/// Smaller buffers are cheap to allocate, and are not pooled.
const POOLED_BUFFER_BYTES_MIN: usize = 64 << 10;
const POOLED_BUFFER_BYTES_MAX: usize = 8 << 20;
const IDLE_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(POOLED_BUFFER_BYTES_MAX <= IDLE_BYTES_MAX);

#[derive(Default)]
struct IdleBuffers {
    /// The idle buffers, with the most recently returned one last.
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
}

/// A bounded pool of buffers. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct BufferPool(Arc<Mutex<IdleBuffers>>);

/// A buffer of initialized memory with unspecified contents. A pooled buffer returns to its pool when it is dropped.
pub(crate) struct Buffer {
    memory: Vec<u8>,
    pool: Option<BufferPool>,
}

impl BufferPool {
    /// Returns a buffer of at least `bytes` bytes, and at most twice that size.
    pub(crate) fn take(&self, bytes: usize) -> Buffer {
        if !(POOLED_BUFFER_BYTES_MIN..=POOLED_BUFFER_BYTES_MAX).contains(&bytes) {
            return Buffer { memory: vec![0; bytes], pool: None };
        }
        // Rounded up, so that the next read of about this size fits too.
        let allocate = || vec![0; bytes.next_multiple_of(bytes.next_power_of_two() / 8)];
        Buffer { memory: self.take_idle(bytes).unwrap_or_else(allocate), pool: Some(self.clone()) }
    }

    /// Takes an idle buffer of a suitable size. It prefers the most recently used one, which may still be in the CPU cache.
    fn take_idle(&self, bytes: usize) -> Option<Vec<u8>> {
        let mut idle = self.0.lock();
        let at = idle.buffers.iter().rposition(|memory| (bytes..=2 * bytes).contains(&memory.len()))?;
        let memory = idle.buffers.remove(at)?;
        idle.bytes -= memory.len();
        Some(memory)
    }

    fn put_back(&self, memory: Vec<u8>) {
        let mut idle = self.0.lock();
        idle.bytes += memory.len();
        idle.buffers.push_back(memory);
        while idle.bytes > IDLE_BYTES_MAX {
            let oldest = idle.buffers.pop_front().expect("idle bytes are in buffers");
            idle.bytes -= oldest.len();
        }
    }
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BufferPool({} idle bytes)", self.0.lock().bytes)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.take() {
            pool.put_back(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_buffer_is_reused_after_its_last_slice_is_dropped() {
        let pool = BufferPool::default();
        let mut buffer = pool.take(1_000_000);
        buffer.memory[0] = 7;
        let slice = Bytes::from_owner(buffer).slice(..1);
        let other = pool.take(1_000_000);
        assert_eq!(other.memory[0], 0, "the first buffer is still in use");
        drop(slice);
        assert_eq!(pool.take(100_000).memory[0], 0, "a small read does not hold a large buffer");
        assert_eq!(pool.take(1_010_000).memory[0], 7);
    }

    #[test]
    fn idle_buffers_are_bounded() {
        let pool = BufferPool::default();
        let buffers: Vec<_> = (0..40).map(|_| pool.take(1 << 20)).collect();
        drop(buffers);
        drop(pool.take(POOLED_BUFFER_BYTES_MAX + 1));
        let idle = pool.0.lock();
        assert_eq!((idle.bytes, idle.buffers.len()), (IDLE_BYTES_MAX, IDLE_BYTES_MAX >> 20));
    }
}
