//! Deletes the files that no snapshot has. It needs no clock, and is safe even if another writer has taken over.
//!
//! Only the snapshot with a file's sequence number can add it, and a removed file never returns. So a file is garbage if the oldest
//! snapshot is at least that new and lacks it, or if its writer was fenced before that snapshot. The files of the other snapshots in an
//! outside catalog stay too.

use std::collections::BTreeSet;

use klamm_env::busy;
use klamm_iceberg_format::manifest::listed_paths;
use klamm_store::Blobs as _;

use crate::{
    error::{Error, Result},
    file_name::{FileId, FileName},
    folder::{DATA, MANIFESTS, METADATA, metadata_version},
    table::{CONCURRENT_REQUESTS, Table},
};

const DELETES_PER_CALL: usize = 1000;

impl Table {
    /// Deletes the garbage. The metadata must be committed. `outside` has the manifest lists of the other snapshots.
    #[klamm_env::boxed]
    pub(crate) async fn sweep(&mut self, outside: &[String]) -> Result<()> {
        let oldest = self.metadata.snapshots.oldest().map_err(Error::damaged(&self.folder.location))?;
        let (mut kept, mut seen) =
            (BTreeSet::new(), self.manifests.iter().map(|manifest| manifest.path.clone()).collect());
        if let Some(oldest) = &oldest {
            // This checks that the list is complete.
            let manifests = self.files_folder.manifests(oldest).await?;
            kept.extend(
                manifests
                    .iter()
                    .map(|manifest| &manifest.path)
                    .chain([&oldest.manifest_list])
                    .filter_map(|path| file_id(path)),
            );
            let others = Vec::from_iter(
                manifests.into_iter().filter(|manifest| BTreeSet::insert(&mut seen, manifest.path.clone())),
            );
            for manifests in others.chunks(CONCURRENT_REQUESTS) {
                let entries = self.files_folder.entries(manifests).await?;
                kept.extend(entries.iter().flatten().filter_map(|entry| file_id(&entry.file.path)));
            }
        }
        for list in outside {
            self.keep_listed(list, &mut kept, &mut seen).await?;
        }
        let oldest = oldest.map_or(0, |snapshot| snapshot.sequence_number);
        let kept_sequence = self.kept_sequence()?;
        let is_garbage = |name: FileName| match name.sequence <= oldest {
            _ if Some(name.sequence) <= kept_sequence => false,
            true => !kept.contains(&name.id) && !self.files.contains_key(&name.id),
            false => name.sequence > self.metadata.sequence() && name.epoch < self.epoch(),
        };
        for kind in [DATA, MANIFESTS] {
            let mut names = self.files_folder.list_files(kind).await?;
            // A user's copy in a subfolder, or with another extension, has the same stem.
            let is_own =
                |path: &str, name| self.files_folder.path(path) == self.files_folder.file_path(kind, name);
            names.retain(|path| {
                FileName::parse(path).is_some_and(|name| is_garbage(name) && is_own(path, name))
            });
            for names in names.chunks(DELETES_PER_CALL) {
                self.files_folder.blobs().await?.delete(names).await?;
            }
        }
        let is_abandoned = |name: &str| match metadata_version(name) {
            Some(version) => version <= self.version,
            None => FileName::parse(name).is_some_and(|name| name.epoch < self.epoch()),
        };
        self.folder.remove_interrupted_puts(&[METADATA], &is_abandoned).await?;
        self.files_folder.remove_interrupted_puts(&[MANIFESTS, DATA], &is_abandoned).await?;
        // A user may release one of the other snapshots at any time.
        self.needs_sweep = !outside.is_empty();
        Ok(())
    }

    /// Adds a manifest list of any engine, its manifests and their files to `kept`. The files of the manifests in `seen` are known.
    async fn keep_listed(
        &self,
        list: &str,
        kept: &mut BTreeSet<FileId>,
        seen: &mut BTreeSet<String>,
    ) -> Result<()> {
        let mut unread = vec![list.to_owned()];
        while let Some(path) = unread.pop() {
            let bytes = match self.files_folder.get(&path).await {
                // The snapshot was expired before the catalog was known to keep it.
                Err(Error::Missing(_)) if file_id(&path).is_some() => continue,
                bytes => bytes?,
            };
            let listed = busy(|| listed_paths(&bytes)).map_err(Error::damaged(&path))?;
            kept.extend(listed.iter().chain([&path]).filter_map(|path| file_id(path)));
            if path == list {
                unread.extend(listed.into_iter().filter(|manifest| seen.insert(manifest.clone())));
            }
        }
        Ok(())
    }
}

fn file_id(path: &str) -> Option<FileId> {
    FileName::parse(path).map(|name| name.id)
}
