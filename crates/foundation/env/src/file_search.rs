//! Searches a tree of folders on the operating system's disk, for files that libraries write past [`Disk`](crate::Disk).

use std::{fs, io, path::PathBuf, time::UNIX_EPOCH};

/// A file as [`find_files`] saw it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FoundFile {
    /// Its path, which begins with the folder that was searched.
    pub path: PathBuf,
    /// Its size.
    pub bytes: u64,
    /// Its last write by the file system's clock, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// The files at any depth below these folders whose names are wanted, sorted. Missing folders are skipped, and so are symbolic
/// links within the folders.
pub async fn find_files(folders: Vec<PathBuf>, is_wanted: fn(&str) -> bool) -> io::Result<Vec<FoundFile>> {
    tokio::task::spawn_blocking(move || walk(folders, is_wanted)).await.map_err(io::Error::other)?
}

fn walk(mut folders: Vec<PathBuf>, is_wanted: fn(&str) -> bool) -> io::Result<Vec<FoundFile>> {
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        let Some(entries) = unless_gone(fs::read_dir(folder))? else { continue };
        for entry in entries {
            let entry = entry?;
            let Some(kind) = unless_gone(entry.file_type())? else { continue };
            if kind.is_dir() {
                folders.push(entry.path());
            } else if kind.is_file() && entry.file_name().to_str().is_some_and(is_wanted) {
                let Some(metadata) = unless_gone(entry.metadata())? else { continue };
                let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                let modified_ms = i64::try_from(modified.as_millis()).unwrap_or(i64::MAX);
                found.push(FoundFile { path: entry.path(), bytes: metadata.len(), modified_ms });
            }
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Others may delete files during the search.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
