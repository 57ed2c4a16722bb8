//! What the tests of the default binary and those of the binary with all features share.

pub(crate) mod pages;
pub(crate) mod stores;

use std::{env, path::PathBuf};

/// The binary under test. `./test` keeps both, and names each by `KLAMM_BIN`.
pub(crate) fn binary() -> PathBuf {
    env::var_os("KLAMM_BIN").map_or_else(|| env!("CARGO_BIN_EXE_klamm").into(), PathBuf::from)
}

/// A `PATH` on which a shell finds that binary.
pub(crate) fn search_path() -> String {
    let folder = binary().parent().expect("it lies in a folder").to_owned();
    format!("{}:{}", folder.display(), env::var("PATH").unwrap_or_default())
}
