//! A cache of open directory handles, so that syncing a directory needs no new file descriptor. Otherwise a rename could be left unsynced
//! when other parts of the process have exhausted the limit on open files.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

/// The maximum number of cached directory handles. A shard has three directories, and there are a few dozen shards at most.
const CACHED_HANDLES_MAX: usize = 256;

/// The cache of open directory handles. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct FolderHandles(Arc<Mutex<BTreeMap<PathBuf, Arc<fs::File>>>>);

impl FolderHandles {
    /// Syncs a directory, which makes its entries durable.
    pub(crate) fn sync(&self, folder: &Path) -> io::Result<()> {
        self.open(folder)?.sync_all()
    }

    /// Returns the directory's cached handle, or opens and caches one, so that a later [`FolderHandles::sync`] needs no new file descriptor.
    pub(crate) fn open(&self, folder: &Path) -> io::Result<Arc<fs::File>> {
        let current = fs::metadata(folder)?;
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = open.get(folder) {
            let cached_metadata = cached.metadata()?;
            if (cached_metadata.dev(), cached_metadata.ino()) == (current.dev(), current.ino()) {
                return Ok(Arc::clone(cached));
            }
        }
        let file = Arc::new(fs::File::open(folder)?);
        if open.len() >= CACHED_HANDLES_MAX {
            open.clear();
        }
        open.insert(folder.to_owned(), Arc::clone(&file));
        Ok(file)
    }
}
