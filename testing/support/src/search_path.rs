//! Finds programs on `PATH`.

use std::{env, path::PathBuf};

/// The first file of this name in the folders of `PATH`. `./test` appends `$KLAMM_CACHE/bin` to them, where
/// `testing/conformance/setup` puts the programs that it installs without root.
pub fn find_program(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(name)).find(|path| path.is_file())
}
