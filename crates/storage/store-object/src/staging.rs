//! Removes the staging files that killed processes leave in a folder.
//!
//! `LocalFileSystem` writes a put or a multipart upload to `<name>#<n>`, and then renames or links that file. It neither lists nor
//! deletes such names, so the records in an abandoned one would escape erasure.
//!
//! A put whose staging file is removed fails and is retried, unless another put of the same name is using the same `<n>` at that
//! moment: then it publishes the other's file. So a file is removed only after it was idle for much longer than a put's deadline.

use std::{io, path::PathBuf, time::Duration};

use klamm_env::{Clock as _, Disk as _, FoundFile, OsClock, OsDisk, find_files};
use tokio::time::sleep;

use crate::{
    address::{StoreKind, StoreUrl},
    client::BASE_CALL_TIMEOUT,
};

/// The subfolders of a store that brokers write to. Other files in the store's folder may belong to other programs.
const BROKER_FOLDERS: [&str; 3] = ["shard", "blob", "slatedb"];
/// The interval between sweeps. Each sweep reads all file names in the store.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How long a staging file must stay unchanged before a broker removes it. The broker uses its own timer, because a file server's clock may
/// differ.
const UNCHANGED_TIME_BEFORE_REMOVAL: Duration = Duration::from_secs(60);
/// The age, by modification time, at which a staging file counts as abandoned, for commands that can't wait for `UNCHANGED_TIME_BEFORE_REMOVAL`. It allows for
/// any time zone's offset.
const ABANDONED_AGE_MS_MIN: i64 = 24 * 60 * 60 * 1000;

const _: () = assert!(UNCHANGED_TIME_BEFORE_REMOVAL.as_secs() >= 6 * BASE_CALL_TIMEOUT.as_secs());

/// Returns whether `name` is a staging file, by the same rule that `LocalFileSystem` uses to hide such files.
fn is_staging_file(name: &str) -> bool {
    name.split_once('#')
        .is_some_and(|(_, number)| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Sweeps a store's folder now, and then periodically.
pub(crate) async fn sweep_forever(root: PathBuf) {
    loop {
        if let Err(error) = sweep(BROKER_FOLDERS.map(|name| root.join(name)).to_vec()).await {
            tracing::warn!(folder = %root.display(), %error, "files of interrupted puts can't be removed; trying again");
        }
        sleep(SWEEP_INTERVAL).await;
    }
}

async fn sweep(folders: Vec<PathBuf>) -> io::Result<()> {
    let before = find_files(folders.clone(), is_staging_file).await?;
    if before.is_empty() {
        return Ok(());
    }
    sleep(UNCHANGED_TIME_BEFORE_REMOVAL).await;
    let mut files = find_files(folders, is_staging_file).await?;
    files.retain(|file| before.binary_search(file).is_ok());
    remove_all(files).await
}

/// Removes the files that interrupted puts left a day ago or earlier in `folder` of the store at `url`. It does nothing unless
/// that is a `file:` URL.
pub async fn remove_interrupted_puts(url: &str, folder: &str) -> io::Result<()> {
    let address = StoreUrl::parse(url).map_err(io::Error::other)?;
    if address.kind != StoreKind::Folder {
        return Ok(());
    }
    let mut files = find_files(vec![address.folder().join(folder)], is_staging_file).await?;
    let cutoff_ms = OsClock::new().wall_ms() - ABANDONED_AGE_MS_MIN;
    files.retain(|file| file.modified_ms <= cutoff_ms);
    remove_all(files).await
}

/// Removes all `files`, continuing after a failure. Returns the first error.
async fn remove_all(files: Vec<FoundFile>) -> io::Result<()> {
    let disk = OsDisk::default();
    let mut result = Ok(());
    for file in files {
        result = result.and(disk.remove(&file.path).await);
    }
    result
}
