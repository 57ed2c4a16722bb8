//! Helpers shared by the tests of the default binary and the tests of the binary with all features.

pub(crate) mod pages;
pub(crate) mod stores;

use std::{env, path::PathBuf};

use klamm_testing::Serve;

/// Returns the path of the binary under test. `./test` keeps both the default and the full build, and selects one with `KLAMM_BIN`.
pub(crate) fn binary() -> PathBuf {
    env::var_os("KLAMM_BIN").map_or_else(|| env!("CARGO_BIN_EXE_klamm").into(), PathBuf::from)
}

/// Returns a `klamm serve` command line for the binary under test.
pub(crate) fn serve() -> Serve {
    Serve::new(binary())
}

/// Returns a `PATH` value with which a shell finds the binary under test.
pub(crate) fn search_path() -> String {
    let folder = binary().parent().expect("it lies in a folder").to_owned();
    format!("{}:{}", folder.display(), env::var("PATH").unwrap_or_default())
}
