//! A connection's two directions, after the handshake.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use klamm_env::{Clock, Connection};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    time::timeout,
};

use crate::frame::{BadFrame, CHECKSUMS_SINCE, Framer, checksum};

/// Small frames are gathered up to this size.
const GATHERED_BYTES_MAX: usize = 64 << 10;
/// A body of this size is written from where it is.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// Reads frames.
pub(crate) struct FrameReader {
    stream: ReadHalf<Box<dyn Connection>>,
    framer: Framer,
    clock: Arc<dyn Clock>,
    heard: Duration,
}

impl FrameReader {
    pub(crate) fn new(
        stream: ReadHalf<Box<dyn Connection>>,
        body_bytes_max: usize,
        clock: Arc<dyn Clock>,
        version: u16,
    ) -> Self {
        let heard = clock.monotonic();
        Self { stream, framer: Framer::new(body_bytes_max, version), clock, heard }
    }

    /// The next frame without its length, or why there is none. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Bytes, String> {
        loop {
            let next = self.framer.next();
            if let Err(error @ BadFrame::Checksum) = &next {
                tracing::warn!(%error, "a connection between brokers is closed; check their network and memory");
            }
            if let Some(frame) = next.map_err(|error| error.to_string())? {
                return Ok(frame);
            }
            match self.stream.read_buf(&mut self.framer.room()).await {
                Ok(0) => return Err("it closed the connection".to_owned()),
                Ok(_) => self.heard = self.clock.monotonic(),
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// When the last bytes came (monotonic).
    pub(crate) fn heard(&self) -> Duration {
        self.heard
    }
}

/// Writes frames.
pub(crate) struct FrameWriter {
    stream: WriteHalf<Box<dyn Connection>>,
    gathered: BytesMut,
    silence_max: Duration,
    version: u16,
}

impl FrameWriter {
    pub(crate) fn new(stream: WriteHalf<Box<dyn Connection>>, silence_max: Duration, version: u16) -> Self {
        Self { stream, gathered: BytesMut::new(), silence_max, version }
    }

    /// Writes a frame, or keeps it until [`FrameWriter::flush`] if it is small.
    pub(crate) async fn put(&mut self, head: &[u8], body: &[u8]) -> Result<(), String> {
        self.gathered.extend_from_slice(head);
        if body.len() < SHARED_BYTES_MIN {
            self.gathered.extend_from_slice(body);
        }
        if body.len() >= SHARED_BYTES_MIN || self.gathered.len() >= GATHERED_BYTES_MAX {
            self.write_gathered().await?;
        }
        if body.len() >= SHARED_BYTES_MIN {
            self.write(body).await?;
        }
        if self.version >= CHECKSUMS_SINCE {
            self.gathered.extend_from_slice(&checksum(&[head, body]));
        }
        Ok(())
    }

    /// Sends all that was put.
    pub(crate) async fn flush(&mut self) -> Result<(), String> {
        self.write_gathered().await?;
        self.stream.flush().await.map_err(|error| error.to_string())
    }

    async fn write_gathered(&mut self) -> Result<(), String> {
        let gathered = std::mem::take(&mut self.gathered);
        self.write(&gathered).await
    }

    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            let written = match timeout(self.silence_max, self.stream.write(bytes)).await {
                Ok(written) => written.map_err(|error| error.to_string())?,
                Err(_) => return Err(format!("it took no bytes for {:?}", self.silence_max)),
            };
            if written == 0 {
                return Err("it takes no more bytes".to_owned());
            }
            bytes = &bytes[written..];
        }
        Ok(())
    }
}
