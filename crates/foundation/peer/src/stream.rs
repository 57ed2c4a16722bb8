//! The frame reader and the frame writer of a connection, after the handshake.

use std::{collections::VecDeque, io::IoSlice, sync::Arc, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use klamm_env::{Clock, Connection};
use tokio::{
    io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    time::timeout,
};

use crate::{
    error::ConnectionError,
    frame::{BadFrame, FrameSplitter, checksum},
};

/// Frames are queued up to this size before they are written.
const QUEUED_BYTES_MAX: usize = 256 << 10;
/// A buffer of at least this size is written without a copy. Smaller ones are copied into one buffer.
const ZERO_COPY_BYTES_MIN: usize = 4 << 10;
/// The threshold for writing a buffer without a copy if the connection has no vectored writes, so that each buffer costs a write.
const UNVECTORED_ZERO_COPY_BYTES_MIN: usize = 64 << 10;
/// The maximum number of buffers in one vectored write. Linux allows 1024.
const IO_SLICES_MAX: usize = 512;

/// Reads frames from a connection, and tracks when bytes last arrived.
pub(crate) struct FrameReader {
    stream: ReadHalf<Box<dyn Connection>>,
    framer: FrameSplitter,
    clock: Arc<dyn Clock>,
    last_read: Duration,
}

impl FrameReader {
    pub(crate) fn new(
        stream: ReadHalf<Box<dyn Connection>>,
        body_bytes_max: usize,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let last_read = clock.monotonic();
        Self { stream, framer: FrameSplitter::new(body_bytes_max), clock, last_read }
    }

    /// Reads the next frame, and returns it without its length. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Bytes, ConnectionError> {
        loop {
            let next = self.framer.next();
            if let Err(error @ BadFrame::Checksum) = &next {
                tracing::warn!(%error, "a connection between brokers is closed; check their network and memory");
            }
            if let Some(frame) = next.map_err(ConnectionError::Frame)? {
                return Ok(frame);
            }
            match self.stream.read_buf(&mut self.framer.read_buffer()).await {
                Ok(0) => return Err(ConnectionError::ClosedByPeer),
                Ok(_) => self.last_read = self.clock.monotonic(),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the monotonic time at which bytes last arrived.
    pub(crate) fn last_read(&self) -> Duration {
        self.last_read
    }
}

/// Writes frames to a connection, and combines many of them in one vectored write.
pub(crate) struct FrameWriter {
    stream: WriteHalf<Box<dyn Connection>>,
    queue: VecDeque<Bytes>,
    /// Copies of small buffers, which come after the buffers in `queue`.
    gathered: BytesMut,
    /// The total number of bytes in `queue` and `gathered`.
    queued_bytes: usize,
    silence_max: Duration,
}

impl FrameWriter {
    pub(crate) fn new(stream: WriteHalf<Box<dyn Connection>>, silence_max: Duration) -> Self {
        let (queue, gathered) = (VecDeque::new(), BytesMut::new());
        Self { stream, queue, gathered, queued_bytes: 0, silence_max }
    }

    /// Queues a frame. It is written at the next [`FrameWriter::flush`], or as soon as enough bytes are queued.
    pub(crate) async fn put(&mut self, head: &[u8], body: &[Bytes]) -> Result<(), ConnectionError> {
        let shared_min = if self.stream.is_write_vectored() {
            ZERO_COPY_BYTES_MIN
        } else {
            UNVECTORED_ZERO_COPY_BYTES_MIN
        };
        self.copy_to_gather_buffer(head);
        for piece in body {
            if piece.len() < shared_min {
                self.copy_to_gather_buffer(piece);
            } else {
                self.queue_gathered();
                self.queued_bytes += piece.len();
                self.queue.push_back(piece.clone());
            }
        }
        self.copy_to_gather_buffer(&checksum(head, body));
        if self.queued_bytes >= QUEUED_BYTES_MAX {
            self.write().await?;
        }
        Ok(())
    }

    /// Yields to other ready tasks before a small write, so that their frames can share its system call.
    pub(crate) async fn linger(&mut self) {
        if self.queued_bytes > 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Writes all queued frames, and flushes the stream.
    pub(crate) async fn flush(&mut self) -> Result<(), ConnectionError> {
        self.write().await?;
        Ok(self.stream.flush().await?)
    }

    fn copy_to_gather_buffer(&mut self, bytes: &[u8]) {
        self.queued_bytes += bytes.len();
        self.gathered.extend_from_slice(bytes);
    }

    fn queue_gathered(&mut self) {
        if !self.gathered.is_empty() {
            self.queue.push_back(self.gathered.split().freeze());
        }
    }

    async fn write(&mut self) -> Result<(), ConnectionError> {
        self.queue_gathered();
        while !self.queue.is_empty() {
            let slices: Vec<IoSlice<'_>> =
                self.queue.iter().take(IO_SLICES_MAX).map(|piece| IoSlice::new(piece)).collect();
            let written = match timeout(self.silence_max, self.stream.write_vectored(&slices)).await {
                Ok(written) => written?,
                Err(_) => return Err(ConnectionError::WriteTimeout(self.silence_max)),
            };
            if written == 0 {
                return Err(ConnectionError::WriteZero);
            }
            self.advance(written);
        }
        Ok(())
    }

    fn advance(&mut self, mut written: usize) {
        self.queued_bytes -= written;
        while let Some(first) = self.queue.front_mut() {
            if written < first.len() {
                first.advance(written);
                break;
            }
            written -= first.len();
            self.queue.pop_front();
        }
    }
}
