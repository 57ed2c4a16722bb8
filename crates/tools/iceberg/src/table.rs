//! A table that this broker writes: its takeover, its current files, and the commit of a new metadata version.
//!
//! A commit puts the next version if it is absent. Old versions are deleted, so a writer that was paused could put one of them again.
//! Therefore a commit counts only once a listing shows it as the highest. After any error, the table must be opened again.

mod uploads;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_env::{Backoff, busy};
use klamm_iceberg_format::{
    FormatError, Mapping,
    manifest::{Content, Entry, Manifest, TableFile},
    metadata::{EarlierFile, Snapshot, TableMetadata, WRITER_KEY},
};
use klamm_store::{Blobs as _, PutError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use self::uploads::Uploads;
use crate::{
    error::{Error, Result},
    file_name::{FileId, FileName},
    folder::{DATA, TableFolder, VERSION_HINT, metadata_name},
};

/// The version of the file names and of the properties `klamm.*`. Version 2 needs format level 4: its files may be in other folders, and
/// be partitioned by any column.
const FORMAT_VERSION: u32 = 2;
/// A table with this property has its error table beside its folder, and not in it.
pub(crate) const ERRORS_BESIDE_PROPERTY: &str = "klamm.errors-beside";
/// The number of metadata files that stay for readers who have just listed them.
const VERSIONS_KEPT_MIN: usize = 10;
/// Up to these limits, a metadata file stays while its snapshot is readable. One request lists that many.
const VERSIONS_KEPT_MAX: usize = 900;
const VERSIONS_BYTES_MAX: u64 = 128 << 20;
/// The number of earlier metadata files that a file names. It is the default of Iceberg's own library.
const METADATA_LOG_MAX: usize = 100;
const COMMIT_ATTEMPTS_MAX: u32 = 5;
/// The number of concurrent requests for small files.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// The value of the property [`WRITER_KEY`].
#[derive(Default, Serialize, Deserialize)]
struct Writer {
    format: u32,
    epoch: u64,
    /// Makes the metadata of two writers with the same epoch differ.
    nonce: u64,
    /// The version of the metadata file. Another engine copies it unchanged.
    version: Option<u64>,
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
    /// The folder of the metadata files.
    pub(crate) folder: TableFolder,
    /// The folder of the manifests and the data files. It is the same, unless an outside catalog has chosen another.
    pub(crate) files_folder: TableFolder,
    /// The metadata of `version`, with the changes for the next commit.
    pub(crate) metadata: TableMetadata,
    pub(crate) version: u64,
    writer: Writer,
    /// The manifests and the files of the current snapshot. The files have no statistics.
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) files: BTreeMap<FileId, LiveFile>,
    pub(crate) snapshot_retention_ms: i64,
    pub(crate) has_metadata_log: bool,
    /// True if there may be files that no snapshot has.
    pub(crate) needs_sweep: bool,
    uploads: Mutex<Uploads>,
}

/// Returns a property in JSON, or None if the table lacks it.
pub(crate) fn property<T: DeserializeOwned>(metadata: &TableMetadata, name: &str) -> Result<Option<T>> {
    let value = metadata.properties.get(name).map(|json| serde_json::from_str(json)).transpose();
    value.map_err(|error| {
        Error::Damaged(format!("the property {name} of {}", metadata.location), error.into())
    })
}

impl TableFolder {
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
    /// Fences earlier writers by a commit after `version`, which is 0 for a new table. The epoch is the next one, unless it is given. A table
    /// that can't be continued gets no commit.
    #[klamm_env::boxed]
    pub(crate) async fn take_over(
        folder: TableFolder,
        files_folder: TableFolder,
        version: u64,
        metadata: TableMetadata,
        epoch: Option<u64>,
        has_metadata_log: bool,
    ) -> Result<Self> {
        let previous: Writer = property(&metadata, WRITER_KEY)?.unwrap_or_default();
        let epoch = epoch.unwrap_or(previous.epoch + 1);
        // The releases that stored no version wrote no log either.
        let is_own_version = previous.version.map_or(metadata.metadata_log.is_empty(), |own| own == version);
        if previous.format > FORMAT_VERSION {
            return Err(Error::Newer);
        } else if metadata.is_foreign || !is_own_version {
            return Err(Error::Foreign(folder.path(&metadata_name(version))));
        } else if metadata.location != folder.location {
            return Err(Error::Moved(metadata.location));
        } else if previous.epoch >= epoch {
            return Err(Error::Fenced);
        } else if files_folder.location != folder.location {
            files_folder.check_files(&files_folder.list_files(DATA).await?, metadata.sequence() + 1)?;
        }
        let format = if metadata.properties.contains_key(ERRORS_BESIDE_PROPERTY) {
            FORMAT_VERSION
        } else {
            previous.format.max(1)
        };
        let writer = Writer { format, epoch, nonce: folder.env.entropy.u64(), version: None };
        let (manifests, files, uploads) = Default::default();
        let snapshot_retention_ms = i64::MAX;
        let mut table = Self {
            folder,
            files_folder,
            metadata,
            version,
            writer,
            manifests,
            files,
            snapshot_retention_ms,
            has_metadata_log,
            needs_sweep: true,
            uploads,
        };
        table.load_files().await?;
        table.commit().await.map(|()| table)
    }

    async fn load_files(&mut self) -> Result<()> {
        let Some(snapshot) = self.metadata.snapshots.current() else { return Ok(()) };
        self.manifests = self.files_folder.manifests(snapshot).await?;
        for manifests in self.manifests.chunks(CONCURRENT_REQUESTS) {
            for (manifest, entries) in manifests.iter().zip(self.files_folder.entries(manifests).await?) {
                let manifest = Arc::<str>::from(&*manifest.path);
                for entry in entries {
                    let live = LiveFile::new(TableFile { stats: Vec::new(), ..entry.file })?;
                    self.files.insert(live.name.id, LiveFile { manifest: Arc::clone(&manifest), ..live });
                }
            }
        }
        Ok(())
    }

    /// Keeps releases before format level 4 from writing the table, from the next commit on.
    pub(crate) fn require_current_format(&mut self) {
        self.writer.format = FORMAT_VERSION;
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.writer.epoch
    }

    pub(crate) fn mapping(&self) -> Result<Mapping> {
        self.metadata.mapping().map_err(Error::damaged(&self.folder.location))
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
            epoch: self.epoch(),
            time_ms: self.now_ms(),
            id: self.folder.env.entropy.u64().max(1),
        }
    }

    pub(crate) fn expired_snapshots(&self) -> usize {
        let clock = &self.folder.env.clock;
        let cutoff_ms = if clock.may_expire() {
            clock.steady_ms().saturating_sub(self.snapshot_retention_ms)
        } else {
            i64::MIN
        };
        self.metadata.snapshots.expired(cutoff_ms)
    }

    /// Stores the metadata as the next version, without the snapshots that have expired.
    #[klamm_env::boxed]
    pub(crate) async fn commit(&mut self) -> Result<()> {
        self.store_files().await?;
        let expired = self.expired_snapshots();
        self.needs_sweep |= expired > 0;
        busy(|| self.metadata.snapshots.remove_oldest(expired));
        self.log_replaced_version();
        self.metadata.last_updated_ms = self.now_ms();
        self.version += 1;
        self.writer.version = Some(self.version);
        self.metadata.properties.insert(WRITER_KEY.to_owned(), json!(self.writer).to_string());
        let bytes = busy(|| self.metadata.encode());
        self.create(&metadata_name(self.version), bytes.into()).await?;
        let (versions, blobs) = (self.folder.versions().await?, self.folder.blobs().await?);
        if versions.last().map(|(version, _)| *version) != Some(self.version) {
            return Err(Error::Fenced);
        }
        blobs.put(VERSION_HINT, vec![self.version.to_string().into()]).await?;
        let old = self.old_versions(&versions, self.folder.check_space(0).await.is_ok());
        // A takeover that fails afterwards is repeated, and must not push the earlier versions out.
        if old.len() >= VERSIONS_KEPT_MIN && self.snapshot_retention_ms != i64::MAX {
            // The next commit retries this, and a sweep reports a store that refuses deletions.
            let _ =
                blobs.delete(&Vec::from_iter(old.iter().map(|(version, _)| metadata_name(*version)))).await;
        }
        Ok(())
    }

    /// Adds the current version to the metadata log, and drops those that the next commit may delete.
    ///
    /// DuckDB reads a table as it was when the transaction began, and fails if the log does not go back that far.
    fn log_replaced_version(&mut self) {
        if self.version == 0 || !self.has_metadata_log {
            return;
        }
        let readable = (self.version + 1).saturating_sub(self.metadata.snapshots.oldest_version());
        let kept = (readable as usize).clamp(VERSIONS_KEPT_MIN - 1, METADATA_LOG_MAX);
        let metadata_file = self.folder.path(&metadata_name(self.version));
        let log = &mut self.metadata.metadata_log;
        log.push(EarlierFile { timestamp_ms: self.metadata.last_updated_ms, metadata_file });
        log.drain(..log.len().saturating_sub(kept));
    }

    /// Returns those of the metadata files that need not stay.
    fn old_versions<'a>(&self, versions: &'a [(u64, u64)], has_space: bool) -> &'a [(u64, u64)] {
        let mut total_bytes = 0;
        let is_kept = |(version, bytes): &&(u64, u64)| {
            total_bytes += bytes;
            has_space
                && *version >= self.metadata.snapshots.oldest_version()
                && total_bytes <= VERSIONS_BYTES_MAX
        };
        let kept =
            versions.iter().rev().take_while(is_kept).count().clamp(VERSIONS_KEPT_MIN, VERSIONS_KEPT_MAX);
        &versions[..versions.len().saturating_sub(kept)]
    }

    /// Puts a file if it is absent, and resolves an unknown outcome by reading it.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        let (blobs, mut attempts) = (self.folder.blobs().await?, 0);
        while let Err(error) = blobs.create(name, vec![bytes.clone()]).await {
            attempts += 1;
            match blobs.get(name).await? {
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
