//! Polls one file descriptor.

use std::{io, os::fd::BorrowedFd};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
};

/// Blocks until one of `events`, an error or a hang-up occurs, and returns which. The result is empty after the timeout.
pub(crate) fn poll_events(fd: BorrowedFd<'_>, events: PollFlags, timeout: Timespec) -> io::Result<PollFlags> {
    let mut fds = [PollFd::new(&fd, events)];
    retry_on_intr(|| poll(&mut fds, Some(&timeout)))?;
    Ok(fds[0].revents())
}

/// Returns true if a poll for `events` reports an error or a hang-up. Does not block.
pub(crate) fn has_hung_up(fd: BorrowedFd<'_>, events: PollFlags) -> io::Result<bool> {
    Ok(poll_events(fd, events, Timespec::default())?.intersects(PollFlags::ERR | PollFlags::HUP))
}
