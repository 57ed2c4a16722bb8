//! Writes to standard output at the speed of its reader. It writes to a pipe only when the pipe is writable, so the command handles signals
//! even if the reader has stalled.
//!
//! Contract of `StdoutWriter::deliver`: when it returns, the reader has read all the bytes. `head -3` reads everything that is in the
//! pipe and drops what it does not need, so the pipe must never hold more than one record.

use std::{
    io::{self, Stdout, Write},
    os::fd::AsFd,
};

use bytes::{Buf as _, BytesMut};
use rustix::{
    event::{PollFlags, Timespec},
    fs::{FileType, fstat},
    io::{Errno, write},
    pipe::PIPE_BUF,
};

use crate::{
    busy,
    platform::{NATIVE, PipeState, Platform},
    poll::poll_events,
};

/// The timeout of one poll for a writable pipe. After it the task yields, so that the caller can handle other events.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// A writer to standard output that can wait for its reader.
#[derive(Debug)]
pub struct StdoutWriter<W = Stdout> {
    platform: &'static dyn Platform,
    out: W,
    stdout_is_pipe: bool,
}

impl StdoutWriter {
    /// Creates a writer. Fails if standard output is not open.
    pub fn new() -> io::Result<Self> {
        Self::on(NATIVE, io::stdout())
    }
}

impl<W: AsFd + Write> StdoutWriter<W> {
    fn on(platform: &'static dyn Platform, out: W) -> io::Result<Self> {
        let stdout_is_pipe = FileType::from_raw_mode(fstat(&out)?.st_mode) == FileType::Fifo;
        Ok(Self { platform, out, stdout_is_pipe })
    }

    /// Returns false for a file, a terminal or a socket, where written bytes count as read.
    pub fn stdout_is_pipe(&self) -> bool {
        self.stdout_is_pipe
    }

    /// Writes the bytes, and removes them from the buffer as they are written. Cancel-safe.
    pub async fn write(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        if !self.stdout_is_pipe {
            self.out.write_all(bytes)?;
            bytes.clear();
            return self.out.flush();
        }
        while !bytes.is_empty() {
            self.wait_writable().await?;
            // A writable pipe accepts `PIPE_BUF` bytes without blocking.
            match write(&self.out, &bytes[..bytes.len().min(PIPE_BUF)]) {
                Ok(written) => bytes.advance(written),
                Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes the bytes, and waits until the reader has read them. Fails if the reader closes the pipe first. Cancel-safe: the next call
    /// resumes the write.
    pub async fn deliver(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        self.write(bytes).await?;
        if !self.stdout_is_pipe {
            return Ok(());
        }
        let mut checks = 0;
        loop {
            self.wait_writable().await?;
            match self.platform.pipe_state(self.out.as_fd())? {
                PipeState::Drained => return Ok(()),
                PipeState::Closed => return Err(io::ErrorKind::BrokenPipe.into()),
                PipeState::Pending => {}
            }
            tokio::time::sleep(self.platform.prepare_drain_wait(self.out.as_fd(), checks)).await;
            checks = checks.saturating_add(1);
        }
    }

    /// Returns true if the reader has closed standard output.
    pub fn is_closed(&self) -> io::Result<bool> {
        self.platform.is_reader_closed(self.out.as_fd())
    }

    /// Waits until the pipe is writable, or its reader has closed it.
    async fn wait_writable(&self) -> io::Result<()> {
        while busy(|| poll_events(self.out.as_fd(), PollFlags::OUT, POLL_TIMEOUT))?.is_empty() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, time::Duration};

    use tokio::time::timeout;

    use super::*;
    use crate::platform::ALL;

    #[tokio::test]
    async fn delivery_waits_for_the_reader_and_fails_if_it_leaves() {
        const PATIENCE: Duration = Duration::from_millis(30);
        for platform in ALL {
            let (mut reader, pipe) = io::pipe().unwrap();
            let mut writer = StdoutWriter::on(platform, pipe).unwrap();
            let mut bytes = BytesMut::from("ab");
            for _ in 0..2 {
                assert!(timeout(PATIENCE, writer.deliver(&mut bytes)).await.is_err(), "{platform:?}");
                reader.read_exact(&mut [0]).unwrap();
            }
            writer.deliver(&mut bytes).await.unwrap();
            assert!(!writer.is_closed().unwrap());

            writer.write(&mut BytesMut::from("unread")).await.unwrap();
            drop(reader);
            assert_eq!(writer.deliver(&mut bytes).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
            assert!(writer.is_closed().unwrap());
        }
    }
}
