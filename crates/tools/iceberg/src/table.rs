//! A table that this broker writes: its takeover, its current files, and the commit of a new metadata version.
//!
//! A commit puts the next version if it is absent. Old versions are deleted, so a writer that was paused could put one of them again.
//! Therefore a commit counts only once a listing shows it as the highest. After any error, the table must be opened again.

use std::{collections::BTreeMap, mem, sync::Arc};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_env::{Backoff, busy};
use klamm_iceberg_format::{
    EncodedFile, FormatError,
    manifest::{Content, Entry, Manifest, Partition, TableFile},
    metadata::{Snapshot, TableMetadata},
};
use klamm_store::{Blobs as _, PutError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use crate::{
    error::{Error, Result},
    file_name::{FileId, FileName},
    warehouse::{DATA, TableFolder, metadata_name},
};

pub(crate) const WRITER_PROPERTY: &str = "klamm.writer";
/// The version of the file names and of the properties `klamm.*`.
const FORMAT_VERSION: u32 = 1;
/// The number of metadata files that stay for readers who have just listed them.
const VERSIONS_KEPT: usize = 10;
const COMMIT_ATTEMPTS_MAX: u32 = 5;
/// The number of concurrent requests for small files.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// The value of [`WRITER_PROPERTY`].
#[derive(Default, Serialize, Deserialize)]
struct Writer {
    format: u32,
    epoch: u64,
    /// Makes the metadata of two writers with the same epoch differ.
    nonce: u64,
}

/// A data file or a delete file.
#[derive(Debug, Clone)]
pub(crate) struct LiveFile {
    pub(crate) name: FileName,
    pub(crate) file: TableFile,
    /// The path of the manifest that lists the file. It is empty before the commit.
    pub(crate) manifest: Arc<str>,
    /// The number of rows that a delete file deletes from each data file. Some of those may have been removed.
    pub(crate) targets: BTreeMap<FileId, u64>,
}

impl LiveFile {
    pub(crate) fn new(file: TableFile) -> Result<Self> {
        let name = FileName::parse(&file.path)
            .ok_or(FormatError::Invalid("name"))
            .map_err(Error::damaged(&file.path))?;
        Ok(Self { name, file, manifest: Arc::default(), targets: BTreeMap::new() })
    }
}

pub(crate) struct Table {
    pub(crate) folder: TableFolder,
    /// The metadata of `version`, with the changes for the next commit.
    pub(crate) metadata: TableMetadata,
    pub(crate) version: u64,
    pub(crate) epoch: u64,
    /// The manifests and the files of the current snapshot. The files have no statistics.
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) files: BTreeMap<FileId, LiveFile>,
    pub(crate) snapshot_retention_ms: i64,
    /// True if there may be files that no snapshot has.
    pub(crate) needs_sweep: bool,
    /// The names of the files that were put, and that no commit can have named yet.
    uncommitted: Mutex<Vec<String>>,
}

/// Returns a property in JSON, or None if the table lacks it.
pub(crate) fn property<T: DeserializeOwned>(metadata: &TableMetadata, name: &str) -> Result<Option<T>> {
    let value = metadata.properties.get(name).map(|json| serde_json::from_str(json)).transpose();
    value.map_err(|error| {
        Error::Damaged(format!("the property {name} of {}", metadata.location), error.into())
    })
}

impl TableFolder {
    /// Returns the current version and its metadata, or None if the table does not exist.
    pub(crate) async fn metadata(&self) -> Result<Option<(u64, TableMetadata)>> {
        let Some((version, bytes)) = self.current().await? else { return Ok(None) };
        let metadata = busy(|| TableMetadata::decode(&bytes))
            .map_err(Error::damaged(&self.path(&metadata_name(version))))?;
        Ok(Some((version, metadata)))
    }

    pub(crate) async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<Manifest>> {
        let bytes = self.get(&snapshot.manifest_list).await?;
        busy(|| Manifest::decode_list(snapshot, &bytes)).map_err(Error::damaged(&snapshot.manifest_list))
    }

    /// Returns the live entries of each manifest.
    #[klamm_env::boxed]
    pub(crate) async fn entries(&self, manifests: &[Manifest]) -> Result<Vec<Vec<Entry>>> {
        let files = try_join_all(manifests.iter().map(|manifest| self.get(&manifest.path))).await?;
        let decode = |(manifest, bytes): (&Manifest, Bytes)| {
            manifest.decode_live_entries(&bytes).map_err(Error::damaged(&manifest.path))
        };
        busy(|| manifests.iter().zip(files).map(decode).collect())
    }
}

impl Table {
    /// Fences earlier writers by a commit after `version`, which is 0 for a new table. The epoch is the next one, unless it is given.
    #[klamm_env::boxed]
    pub(crate) async fn take_over(
        folder: TableFolder,
        version: u64,
        metadata: TableMetadata,
        epoch: Option<u64>,
    ) -> Result<Self> {
        let previous: Writer = property(&metadata, WRITER_PROPERTY)?.unwrap_or_default();
        let epoch = epoch.unwrap_or(previous.epoch + 1);
        if previous.format > FORMAT_VERSION {
            return Err(Error::Newer);
        } else if metadata.location != folder.location {
            return Err(Error::Moved(metadata.location));
        } else if previous.epoch >= epoch {
            return Err(Error::Fenced);
        }
        let writer = Writer { format: FORMAT_VERSION, epoch, nonce: folder.env.entropy.u64() };
        let (manifests, files, uncommitted) = Default::default();
        let mut table = Self {
            folder,
            metadata,
            version,
            epoch,
            manifests,
            files,
            snapshot_retention_ms: i64::MAX,
            needs_sweep: true,
            uncommitted,
        };
        table.metadata.properties.insert(WRITER_PROPERTY.to_owned(), json!(writer).to_string());
        table.commit().await?;
        if let Some(snapshot) = table.metadata.snapshots.last() {
            table.manifests = table.folder.manifests(snapshot).await?;
        }
        for manifests in table.manifests.chunks(CONCURRENT_REQUESTS) {
            for (manifest, entries) in manifests.iter().zip(table.folder.entries(manifests).await?) {
                let manifest = Arc::<str>::from(&*manifest.path);
                for entry in entries {
                    let live = LiveFile::new(TableFile { stats: Vec::new(), ..entry.file })?;
                    table.files.insert(live.name.id, LiveFile { manifest: Arc::clone(&manifest), ..live });
                }
            }
        }
        Ok(table)
    }

    /// Returns the time for a commit. Readers refuse a table whose times go backwards.
    pub(crate) fn now_ms(&self) -> i64 {
        self.folder.env.clock.steady_ms().max(self.metadata.last_updated_ms)
    }

    pub(crate) fn files_with(&self, content: Content) -> impl Iterator<Item = &LiveFile> {
        self.files.values().filter(move |live| live.file.content == content)
    }

    /// Returns a name for a file of the next snapshot.
    pub(crate) fn new_name(&self) -> FileName {
        FileName {
            sequence: self.metadata.sequence() + 1,
            epoch: self.epoch,
            time_ms: self.now_ms(),
            id: self.folder.env.entropy.u64(),
        }
    }

    pub(crate) async fn put(&self, path: &str, pieces: Vec<Bytes>) -> Result<()> {
        let name = self.folder.name(path);
        self.uncommitted.lock().push(name.to_owned());
        Ok(self.folder.blobs.put(name, pieces).await?)
    }

    pub(crate) async fn put_file(
        &self,
        name: FileName,
        content: Content,
        partition: Partition,
        encoded: EncodedFile,
    ) -> Result<LiveFile> {
        let (path, EncodedFile { pieces, rows, stats }) =
            (self.folder.path(&format!("{DATA}/{name}.parquet")), encoded);
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        self.folder.check_space(bytes).await?;
        self.put(&path, pieces).await?;
        LiveFile::new(TableFile { path, content, partition, rows: rows as u64, bytes, stats })
    }

    /// Protects the files so far from [`Self::discard_uncommitted`], because a commit is about to name them.
    pub(crate) fn keep_uncommitted(&mut self) {
        self.uncommitted.get_mut().clear();
    }

    /// Frees the space of a failed round, which the next takeover may need. If this fails, a sweep deletes the files.
    pub(crate) async fn discard_uncommitted(&mut self) {
        let names = mem::take(self.uncommitted.get_mut());
        if !names.is_empty() {
            let _ = self.folder.blobs.delete(&names).await;
        }
    }

    pub(crate) fn expired_snapshots(&self) -> usize {
        let clock = &self.folder.env.clock;
        let cutoff_ms = if clock.may_expire() {
            clock.steady_ms().saturating_sub(self.snapshot_retention_ms)
        } else {
            i64::MIN
        };
        self.metadata.expired_snapshots(cutoff_ms)
    }

    /// Stores the metadata as the next version, without the snapshots that have expired.
    #[klamm_env::boxed]
    pub(crate) async fn commit(&mut self) -> Result<()> {
        let expired = self.expired_snapshots();
        self.metadata.snapshots.drain(..expired);
        self.needs_sweep |= expired > 0;
        self.metadata.last_updated_ms = self.now_ms();
        self.version += 1;
        self.keep_uncommitted();
        self.create(&metadata_name(self.version), busy(|| self.metadata.to_json().to_string().into()))
            .await?;
        let versions = self.folder.versions().await?;
        if versions.last() != Some(&self.version) {
            return Err(Error::Fenced);
        }
        if versions.len() >= 2 * VERSIONS_KEPT {
            let old: Vec<_> =
                versions[..versions.len() - VERSIONS_KEPT].iter().copied().map(metadata_name).collect();
            // The next commit retries this, and a sweep reports a store that refuses deletions.
            let _ = self.folder.blobs.delete(&old).await;
        }
        Ok(())
    }

    /// Puts a file if it is absent, and resolves an unknown outcome by reading it.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        let mut attempts = 0;
        while let Err(error) = self.folder.blobs.create(name, vec![bytes.clone()]).await {
            attempts += 1;
            match self.folder.blobs.get(name).await? {
                Some(stored) if stored == bytes => break,
                Some(_) => return Err(Error::Fenced),
                None if attempts == COMMIT_ATTEMPTS_MAX || matches!(error, PutError::Refused(_)) => {
                    return Err(error.into());
                }
                None => tokio::time::sleep(Backoff::STORE.delay(attempts)).await,
            }
        }
        Ok(())
    }
}
