//! Files that users write, and configuration files of other tools, such as AWS profiles.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use crate::disk::{INPUT_FILE_BYTES_MAX, check_input_size};

/// Reads a file of at most `INPUT_FILE_BYTES_MAX` bytes. Reading stops just past the limit, so an endless pipe or device is refused too.
///
/// It blocks, and reads the real disk even in a simulation. So use it to set up a client, not to serve requests.
pub fn read_input(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(INPUT_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    check_input_size(bytes)
}

#[cfg(test)]
#[test]
fn an_endless_file_is_refused() {
    assert_eq!(read_input(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
}
