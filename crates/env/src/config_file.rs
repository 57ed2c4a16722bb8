//! Configuration files of other tools, such as AWS profiles. They are not simulated.

use std::{fs, io, path::Path};

/// Reads a small text file. It blocks, so it is for setting up a client and not for serving requests.
pub fn read_config_file(path: &Path) -> io::Result<String> {
    fs::read_to_string(path)
}
