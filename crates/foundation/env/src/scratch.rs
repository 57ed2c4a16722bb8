//! Temporary files for libraries that do their own I/O.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use crate::{Entropy, OsEntropy};

/// Creates a file without a name on the file system of `folder`. Its space is freed when it is closed, also by a crash. This call blocks.
pub fn scratch_file(folder: &Path) -> io::Result<File> {
    let path = folder.join(format!("scratch-{:016x}.tmp", <dyn Entropy>::u64(&OsEntropy)));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path).map(|()| file)
}
