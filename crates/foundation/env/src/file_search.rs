//! Searches directory trees on the operating system's disk, to find files that libraries write without going through [`Disk`](crate::Disk).

use std::{fs, io, path::PathBuf, time::UNIX_EPOCH};

/// The path and metadata of a file that [`find_files`] found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FoundFile {
    /// The file's path, which starts with the directory that was searched.
    pub path: PathBuf,
    /// The file's size.
    pub bytes: u64,
    /// The file's modification time according to the file system, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// Searches `folders` recursively, and returns the files whose names satisfy `is_wanted`, sorted by path. Missing directories are skipped,
/// and so are symbolic links inside the directories.
pub async fn find_files(folders: Vec<PathBuf>, is_wanted: fn(&str) -> bool) -> io::Result<Vec<FoundFile>> {
    tokio::task::spawn_blocking(move || walk(folders, is_wanted)).await.map_err(io::Error::other)?
}

fn walk(mut folders: Vec<PathBuf>, is_wanted: fn(&str) -> bool) -> io::Result<Vec<FoundFile>> {
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        let Some(entries) = ignore_not_found(fs::read_dir(folder))? else { continue };
        for entry in entries {
            let entry = entry?;
            let Some(kind) = ignore_not_found(entry.file_type())? else { continue };
            if kind.is_dir() {
                folders.push(entry.path());
            } else if kind.is_file() && entry.file_name().to_str().is_some_and(is_wanted) {
                let Some(metadata) = ignore_not_found(entry.metadata())? else { continue };
                let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                let modified_ms = i64::try_from(modified.as_millis()).unwrap_or(i64::MAX);
                found.push(FoundFile { path: entry.path(), bytes: metadata.len(), modified_ms });
            }
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Turns `NotFound` into `None`, because files may be deleted during the search.
fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
