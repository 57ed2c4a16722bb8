//! Drives the framer as a connection does, with reads of arbitrary size. For tests and fuzzers.

use bytes::{BufMut as _, Bytes};

use super::{BadLength, FrameBudget, Framer, LARGE_BUFFER_BYTES};

pub(super) struct SimulatedReader<'a> {
    pub(super) framer: Framer,
    /// The part of the stream that has not been read yet.
    pub(super) stream: &'a [u8],
    pub(super) frames: Vec<Bytes>,
    /// The largest number of unparsed bytes that were ever buffered.
    pub(super) buffered_bytes_max: usize,
}

impl<'a> SimulatedReader<'a> {
    pub(super) fn new(stream: &'a [u8]) -> Self {
        Self { framer: Framer::default(), stream, frames: Vec::new(), buffered_bytes_max: 0 }
    }

    /// Simulates one read, in which the socket returns up to `size` bytes.
    pub(super) fn read(&mut self, size: usize, budget: FrameBudget) -> Result<(), BadLength> {
        if self.framer.has_unparsed_bytes() && budget.open {
            self.feed(&[], budget)?;
        }
        let mut chunk = self.stream;
        if let Some(mut buffer) = self.framer.direct_read_buffer() {
            chunk = &chunk[..chunk.len().min(size).min(buffer.remaining_mut())];
            buffer.put_slice(chunk);
            self.stream = &self.stream[chunk.len()..];
            if let Some(frame) = self.framer.finish_direct_read() {
                self.frames.push(frame);
                self.framer.start_next_frame(budget)?;
            }
        } else {
            chunk = &chunk[..chunk.len().min(size).min(self.framer.read_chunk_bytes_max())];
            self.stream = &self.stream[chunk.len()..];
            self.feed(chunk, budget)?;
        }
        let held = self.framer.body.as_ref().map_or(0, |body| body.bytes.capacity());
        let received = self.framer.received_bytes();
        assert!(held <= 4 * received + LARGE_BUFFER_BYTES, "{held} bytes held for {received}");
        Ok(())
    }

    /// Reads to the end of the stream, cycling through `reads`. Each element has the size of a read, and whether calls may start.
    pub(super) fn read_all(
        &mut self,
        reads: &[(usize, bool)],
        budget: FrameBudget,
        on_frame: &mut dyn FnMut(&[u8]),
    ) -> Result<(), BadLength> {
        for turn in 0.. {
            let (size, open) = reads[turn % reads.len()];
            // Allow calls on every seventh read regardless, or the loop might never finish.
            let open = open || turn % 7 == 0;
            let last = self.stream.is_empty() && open && !self.framer.has_buffered_frame();
            let read = self.read(size, FrameBudget { open, ..budget });
            self.frames.drain(..).for_each(|frame| on_frame(&frame));
            read?;
            if last {
                break;
            }
        }
        Ok(())
    }

    fn feed(&mut self, piece: &[u8], budget: FrameBudget) -> Result<(), BadLength> {
        let all = self.framer.take_buffered_with(piece);
        let mut rest = &all[..];
        while let Some(frame) = self.framer.next_frame(&mut rest, budget)? {
            self.frames.push(frame);
        }
        self.framer.buffer_remainder(all.slice_ref(rest));
        self.buffered_bytes_max = self.buffered_bytes_max.max(self.framer.buffered.len());
        Ok(())
    }
}

/// Passes each frame of `stream` to `on_frame`. The stream arrives in pieces: each element of `reads` has the number of bytes (not 0) that
/// a read returns, and whether calls may start. The elements are used in a cycle. Returns false if a frame length is not within 1 and
/// `frame_bytes_max`, and true if the stream was read to its end.
#[cfg(feature = "pieces")]
pub fn frames(
    stream: &[u8],
    reads: &[(usize, bool)],
    frame_bytes_max: usize,
    on_frame: &mut dyn FnMut(&[u8]),
) -> bool {
    let budget = FrameBudget { open: true, bytes: usize::MAX, frame_bytes_max, allows_empty: false };
    SimulatedReader::new(stream).read_all(reads, budget, on_frame).is_ok()
}
