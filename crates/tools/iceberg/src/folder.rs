//! The folders of one table.
//!
//! ```text
//! TOPIC-MODE-ID/metadata/vN.metadata.json     the highest N is current
//! TOPIC-MODE-ID/metadata/version-hint.text    N, for readers without a catalog
//! TOPIC-MODE-ID/deleted-keys/NAME.keys        hashes of deleted keys
//! TOPIC-MODE-ID/manifests/NAME.avro           manifests and manifest lists
//! TOPIC-MODE-ID/data/NAME.parquet             data files and delete files
//! TOPIC-MODE-ID-errors/…                      the error table; tables of format level 3 have it in TOPIC-MODE-ID/errors
//! ```
//!
//! If an outside catalog chooses a location, `manifests` and `data` are in a subfolder of that.

use std::{io, ops::Range, path::PathBuf, sync::Arc};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use klamm_env::{Env, busy};
use klamm_iceberg_format::metadata::TableMetadata;
use klamm_store::{BlobInfo, Blobs as _};
use klamm_store_object::ObjectBlobs;

use crate::{
    disk_space::has_space,
    error::{Error, Result},
    file_name::FileName,
};

pub(crate) const METADATA: &str = "metadata";
pub(crate) const VERSION_HINT: &str = "metadata/version-hint.text";
pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const DATA: &str = "data";

/// Gives access to a folder's store, with credentials that are valid now.
pub(crate) trait BlobSource: Send + Sync {
    fn blobs(&self) -> BoxFuture<'_, Result<Arc<ObjectBlobs>>>;
}

impl BlobSource for Arc<ObjectBlobs> {
    fn blobs(&self) -> BoxFuture<'_, Result<Arc<ObjectBlobs>>> {
        Box::pin(ready(Ok(Arc::clone(self))))
    }
}

/// A folder of a table. A file has a name relative to it, and a path, which is its URL.
#[derive(Clone)]
pub(crate) struct TableFolder {
    pub(crate) env: Env,
    pub(crate) location: String,
    /// The start of the names of the manifests and the data files. It is empty, or ends with a slash.
    pub(crate) subfolder: String,
    pub(crate) source: Arc<dyn BlobSource>,
    pub(crate) local_folder: Option<PathBuf>,
}

pub(crate) fn metadata_name(version: u64) -> String {
    format!("{METADATA}/v{version}.metadata.json")
}

pub(crate) fn metadata_version(name: &str) -> Option<u64> {
    name.strip_prefix("metadata/v")?.strip_suffix(".metadata.json")?.parse().ok()
}

/// Returns true for a location in S3 Tables, which can neither list nor delete files. The service removes those that no snapshot has.
pub(crate) fn is_managed_by_service(location: &str) -> bool {
    location.split('/').nth(2).is_some_and(|bucket| bucket.ends_with("--table-s3"))
}

impl TableFolder {
    pub(crate) async fn blobs(&self) -> Result<Arc<ObjectBlobs>> {
        self.source.blobs().await
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.location)
    }

    /// Returns the path of a file in [`DATA`] or [`MANIFESTS`].
    pub(crate) fn file_path(&self, kind: &str, name: FileName) -> String {
        self.path(&format!(
            "{}{kind}/{name}.{}",
            self.subfolder,
            if kind == DATA { "parquet" } else { "avro" }
        ))
    }

    /// Returns the names of the files in [`DATA`] or [`MANIFESTS`], if the store can list them.
    pub(crate) async fn list_files(&self, kind: &str) -> Result<Vec<String>> {
        if is_managed_by_service(&self.location) {
            return Ok(Vec::new());
        }
        let files = self.blobs().await?.list(&format!("{}{kind}", self.subfolder)).await?;
        Ok(files.into_iter().map(|blob| blob.name).collect())
    }

    pub(crate) fn name<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.location).unwrap_or(path).trim_start_matches('/')
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes> {
        self.blobs().await?.get(self.name(path)).await?.ok_or_else(|| Error::Missing(path.to_owned()))
    }

    pub(crate) async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        self.blobs()
            .await?
            .get_range(self.name(path), range)
            .await?
            .ok_or_else(|| Error::Missing(path.to_owned()))
    }

    /// Returns the version and the size of each metadata file, in order.
    pub(crate) async fn versions(&self) -> Result<Vec<(u64, u64)>> {
        let version = |blob: &BlobInfo| Some((metadata_version(&blob.name)?, blob.bytes));
        let mut versions: Vec<_> =
            self.blobs().await?.list(METADATA).await?.iter().filter_map(version).collect();
        versions.sort_unstable();
        Ok(versions)
    }

    /// Returns the current version and its metadata file, or None if the table does not exist.
    pub(crate) async fn current(&self) -> Result<Option<(u64, Bytes)>> {
        let mut missing = None;
        while let Some((version, _)) = self.versions().await?.pop() {
            match self.get(&self.path(&metadata_name(version))).await {
                // The writer has replaced this version since the listing.
                Err(Error::Missing(_)) if missing.replace(version) != Some(version) => {}
                result => return result.map(|bytes| Some((version, bytes))),
            }
        }
        Ok(None)
    }

    /// Returns the current version and its metadata, or None if the table does not exist.
    pub(crate) async fn metadata(&self) -> Result<Option<(u64, TableMetadata)>> {
        let Some((version, bytes)) = self.current().await? else { return Ok(None) };
        let metadata = busy(|| TableMetadata::decode(&bytes))
            .map_err(Error::damaged(&self.path(&metadata_name(version))))?;
        Ok(Some((version, metadata)))
    }

    /// Like [`Self::metadata`], but fails if the data files show that later versions are missing. A sweep would delete those files.
    pub(crate) async fn metadata_for_takeover(&self) -> Result<Option<(u64, TableMetadata)>> {
        // The files are listed first, so those of a running writer are at most one snapshot ahead.
        let files = self.list_files(DATA).await?;
        let current = self.metadata().await?;
        self.check_files(&files, current.as_ref().map_or(0, |(_, metadata)| metadata.sequence() + 1))
            .map(|()| current)
    }

    /// Fails if one of these files belongs to a snapshot after the sequence number `next`.
    pub(crate) fn check_files(&self, names: &[String], next: i64) -> Result<()> {
        match names.iter().find(|name| FileName::parse(name).is_some_and(|name| name.sequence > next)) {
            Some(name) => Err(Error::Missing(format!("the metadata of {}", self.path(name)))),
            None => Ok(()),
        }
    }

    /// Removes the files `NAME#N` that interrupted puts leave in a local folder, where `is_abandoned` holds for the name.
    pub(crate) async fn remove_interrupted_puts(
        &self,
        kinds: &[&str],
        is_abandoned: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<()> {
        let Some(root) = &self.local_folder else { return Ok(()) };
        let failed = |error| Error::Folder(root.display().to_string(), error);
        for folder in kinds.iter().map(|kind| format!("{}{kind}", self.subfolder)) {
            let files = match self.env.disk.list(&root.join(&folder)).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                files => files.map_err(failed)?,
            };
            for file in files {
                if file.split_once('#').is_some_and(|(name, _)| is_abandoned(&format!("{folder}/{name}"))) {
                    self.env.disk.remove(&root.join(&folder).join(file)).await.map_err(failed)?;
                }
            }
        }
        Ok(())
    }

    /// Fails unless a local folder can take `bytes`, and still has space for commits and for the broker's own data.
    pub(crate) async fn check_space(&self, bytes: u64) -> Result<()> {
        match &self.local_folder {
            Some(folder) if !has_space(&self.env, folder, bytes).await => Err(Error::NoSpace(folder.clone())),
            _ => Ok(()),
        }
    }
}
