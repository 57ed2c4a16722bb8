//! Deletes the files that no snapshot has. It needs no clock, and is safe even if another writer has taken over.
//!
//! Only the snapshot with a file's sequence number can add it, and a removed file never returns. So a file is garbage if the oldest
//! snapshot is at least that new and lacks it, or if its writer was fenced before that snapshot.

use std::collections::BTreeSet;

use klamm_store::Blobs as _;

use crate::{
    error::Result,
    file_name::{FileId, FileName},
    table::{CONCURRENT_REQUESTS, Table},
    warehouse::{DATA, MANIFESTS, metadata_version},
};

const DELETES_PER_CALL: usize = 1000;

impl Table {
    /// Deletes the garbage. The metadata must be committed.
    #[klamm_env::boxed]
    pub(crate) async fn sweep(&mut self) -> Result<()> {
        let kept = self.other_files_of_oldest_snapshot().await?;
        let oldest = self.metadata.snapshots.first().map_or(0, |snapshot| snapshot.sequence_number);
        let is_garbage = |name: FileName| match name.sequence <= oldest {
            true => !kept.contains(&name.id) && !self.files.contains_key(&name.id),
            false => name.sequence > self.metadata.sequence() && name.epoch < self.epoch,
        };
        for folder in [DATA, MANIFESTS] {
            let mut names: Vec<_> =
                self.folder.blobs.list(folder).await?.into_iter().map(|blob| blob.name).collect();
            names.retain(|name| FileName::parse(name).is_some_and(is_garbage));
            for names in names.chunks(DELETES_PER_CALL) {
                self.folder.blobs.delete(names).await?;
            }
        }
        let is_abandoned = |name: &str| match metadata_version(name) {
            Some(version) => version <= self.version,
            None => FileName::parse(name).is_some_and(|name| name.epoch < self.epoch),
        };
        self.folder.remove_interrupted_puts(&is_abandoned).await?;
        self.needs_sweep = false;
        Ok(())
    }

    /// Returns the oldest snapshot's manifest list and manifests, and at least those of its files that are not current.
    async fn other_files_of_oldest_snapshot(&self) -> Result<BTreeSet<FileId>> {
        let Some(oldest) = self.metadata.snapshots.first() else { return Ok(BTreeSet::new()) };
        let id = |path: &str| FileName::parse(path).map(|name| name.id);
        let mut manifests = self.folder.manifests(oldest).await?;
        let mut ids: BTreeSet<_> = manifests
            .iter()
            .filter_map(|manifest| id(&manifest.path))
            .chain(id(&oldest.manifest_list))
            .collect();
        let current: BTreeSet<_> = self.manifests.iter().map(|manifest| &manifest.path).collect();
        manifests.retain(|manifest| !current.contains(&manifest.path));
        for manifests in manifests.chunks(CONCURRENT_REQUESTS) {
            let entries = self.folder.entries(manifests).await?;
            ids.extend(entries.iter().flatten().filter_map(|entry| id(&entry.file.path)));
        }
        Ok(ids)
    }
}
