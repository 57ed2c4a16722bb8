//! Writes to standard output at the speed of its reader. It writes to a pipe only when the pipe has room, so the
//! command notices signals even if nobody reads.
//!
//! Contract of [`Outlet::hand_over`]: when it is done, the reader has taken all the bytes. `head -3` takes everything
//! that is in the pipe and drops what it does not need, so the pipe must never hold more than one record. To make
//! this cheap, the pipe has the size of one page: such a pipe has room only when it is empty.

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

/// After so long without room, the caller may look at other things.
const WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// Between two looks at a pipe that can't be made small yet.
const LOOK_EVERY: Duration = Duration::from_millis(10);

pub(super) struct Outlet {
    out: Stdout,
    /// A file, a terminal or a socket takes what it is given.
    is_pipe: bool,
}

impl Outlet {
    pub(super) fn new() -> io::Result<Self> {
        let out = io::stdout();
        let is_pipe = FileType::from_raw_mode(fstat(&out)?.st_mode) == FileType::Fifo;
        Ok(Self { out, is_pipe })
    }

    pub(super) fn is_pipe(&self) -> bool {
        self.is_pipe
    }

    /// Writes the bytes, and takes them out of the buffer as they are written. Dropping the future loses nothing.
    pub(super) async fn write(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        if !self.is_pipe {
            self.out.write_all(bytes)?;
            bytes.clear();
            return self.out.flush();
        }
        while !bytes.is_empty() {
            self.room().await?;
            // So many bytes fit wherever there is room.
            match write(&self.out, &bytes[..bytes.len().min(PIPE_BUF)]) {
                Ok(written) => bytes.advance(written),
                Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes the bytes, and waits until the reader has taken them. Fails if it went away before. Dropping the future loses
    /// nothing: called again, it goes on.
    pub(super) async fn hand_over(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        self.write(bytes).await?;
        if !self.is_pipe {
            return Ok(());
        }
        loop {
            self.room().await?;
            if ioctl_fionread(&self.out)? == 0 {
                return Ok(());
            }
            if self.is_closed()? {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            // The first time the pipe is large still. It can't be made small while much of others' output is in it.
            let _ = fcntl_setpipe_size(&self.out, PIPE_BUF);
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Whether nobody can read what is written any more.
    pub(super) fn is_closed(&self) -> io::Result<bool> {
        let found = self.look(PollFlags::empty(), Timespec::default())?;
        Ok(found.intersects(PollFlags::ERR | PollFlags::HUP))
    }

    /// Waits until the pipe takes more, or nobody reads it.
    async fn room(&self) -> io::Result<()> {
        while busy(|| self.look(PollFlags::OUT, WAIT))?.is_empty() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn look(&self, wanted: PollFlags, wait_max: Timespec) -> io::Result<PollFlags> {
        let mut looked = [PollFd::new(&self.out, wanted)];
        retry_on_intr(|| poll(&mut looked, Some(&wait_max)))?;
        Ok(looked[0].revents())
    }
}
