//! The interface of a temporary file.

use std::io::{Read, Seek, Write};

/// The operations that the export needs from the file that `klamm_env` provides.
pub(crate) trait ScratchFile: Read + Write + Seek + Send + Sync + 'static {}

impl<T: Read + Write + Seek + Send + Sync + 'static> ScratchFile for T {}
