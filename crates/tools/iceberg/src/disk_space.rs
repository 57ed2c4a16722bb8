//! Keeps exports from filling a disk that the broker needs for its records.

use std::path::Path;

use klamm_env::Env;

/// Exports leave a third of a local disk free, up to this size. By default, a broker refuses records only with less.
const RESERVED_BYTES_MAX: u64 = 1 << 30;

/// Returns true if the disk of `folder` can take `bytes` and keep its reserve, or if its free space is unknown.
pub(crate) async fn has_space(env: &Env, folder: &Path, bytes: u64) -> bool {
    let Ok(space) = env.disk.space(folder).await else { return true };
    space.usable >= bytes + (space.total / 3).min(RESERVED_BYTES_MAX)
}
