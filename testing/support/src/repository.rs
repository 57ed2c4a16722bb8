//! Files of the repository.

use std::{env, path::PathBuf};

/// A path from the root of the clone that the working directory is in. It is found at run time, so that a new clone can reuse the
/// programs that another has built (`testing/timestamps`).
///
/// # Panics
/// Outside a clone.
pub fn in_repository(path: &str) -> PathBuf {
    let here = env::current_dir().expect("the working directory exists");
    let root = here.ancestors().find(|folder| folder.join("testing/support/Cargo.toml").is_file());
    root.expect("the working directory is in a clone of Klamm").join(path)
}
