//! Project tasks as functions, so that tests can call them too.

pub mod coverage;
pub mod cycles;
pub mod emit;
pub mod layers;
pub mod parse;
pub mod protocol;
pub mod schema;
pub mod tidy;

use std::path::{Path, PathBuf};

/// The folder of the workspace that cargo runs this for. It may have been built for another clone that has the same target folder.
pub fn root() -> PathBuf {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs it");
    Path::new(&own).parent().expect("xtask lies in the workspace").to_owned()
}
