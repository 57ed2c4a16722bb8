//! Writes to standard output at the speed of its reader. It writes to a pipe only when the pipe is writable, so the command handles signals
//! even if the reader has stalled.
//!
//! Contract of `StdoutWriter::deliver`: when it returns, the reader has read all the bytes. `head -3` reads everything that is in the
//! pipe and drops what it does not need, so the pipe must never hold more than one record. To make this cheap, the pipe is shrunk to one
//! page: such a pipe is writable only when it is empty.

use std::{
    io::{self, Stdout, Write as _},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use klamm_env::busy;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FileType, fstat},
    io::{Errno, ioctl_fionread, retry_on_intr, write},
    pipe::{PIPE_BUF, fcntl_setpipe_size},
};

/// The timeout of one poll for a writable pipe. After it the task yields, so that the caller can handle other events.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// The interval between checks of a pipe that can't be shrunk yet.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct StdoutWriter {
    out: Stdout,
    /// False for a file, a terminal or a socket, where written bytes count as read.
    stdout_is_pipe: bool,
}

impl StdoutWriter {
    pub(super) fn new() -> io::Result<Self> {
        let out = io::stdout();
        let stdout_is_pipe = FileType::from_raw_mode(fstat(&out)?.st_mode) == FileType::Fifo;
        Ok(Self { out, stdout_is_pipe })
    }

    pub(super) fn stdout_is_pipe(&self) -> bool {
        self.stdout_is_pipe
    }

    /// Writes the bytes, and removes them from the buffer as they are written. Cancel-safe.
    pub(super) async fn write(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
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
    pub(super) async fn deliver(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        self.write(bytes).await?;
        if !self.stdout_is_pipe {
            return Ok(());
        }
        loop {
            self.wait_writable().await?;
            if ioctl_fionread(&self.out)? == 0 {
                return Ok(());
            }
            if self.is_closed()? {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            // On the first call, the pipe still has its default size. Shrinking fails while it holds much output of other processes.
            let _ = fcntl_setpipe_size(&self.out, PIPE_BUF);
            tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the reader has closed standard output.
    pub(super) fn is_closed(&self) -> io::Result<bool> {
        let events = self.poll_events(PollFlags::empty(), Timespec::default())?;
        Ok(events.intersects(PollFlags::ERR | PollFlags::HUP))
    }

    /// Waits until the pipe is writable, or its reader has closed it.
    async fn wait_writable(&self) -> io::Result<()> {
        while busy(|| self.poll_events(PollFlags::OUT, POLL_TIMEOUT))?.is_empty() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn poll_events(&self, events: PollFlags, wait_max: Timespec) -> io::Result<PollFlags> {
        let mut fds = [PollFd::new(&self.out, events)];
        retry_on_intr(|| poll(&mut fds, Some(&wait_max)))?;
        Ok(fds[0].revents())
    }
}
