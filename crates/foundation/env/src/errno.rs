//! Classifies the operating system's errors that have no [`io::ErrorKind`]. Their numbers differ between systems.

use std::io;

use rustix::io::Errno;

use crate::platform::NATIVE;

/// Returns true if the process or the system has run out of file descriptors.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Returns true if a sector or block is unreadable.
pub fn is_media_error(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| NATIVE.media_errors().contains(&errno))
}
