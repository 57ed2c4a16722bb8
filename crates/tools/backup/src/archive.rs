//! An archive: the backups in a folder or in an object store. Both have the same layout, and a put is atomic and durable in both.
//!
//! ```text
//! klamm-backup/manifests/CLUSTER/ID
//! klamm-backup/pruning/CLUSTER/ID
//! klamm-backup/parts/CLUSTER/TOPIC_ID/PARTITION/PART
//! klamm-backup/parts/CLUSTER/sql/TABLE/PART
//! klamm-backup/parts/CLUSTER/registry/PART
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_api::backup::AbortedTransaction;
use klamm_env::{Entropy, Env};
use klamm_store::{Blobs as _, Small, flatten};
use klamm_store_object::ObjectBlobs;
use url::Url;

use crate::{
    EncryptionKey, Error, Result,
    encryption::{OVERHEAD_BYTES, SALT_BYTES},
    manifest::{Manifest, ManifestError, Summary, frame_encrypted},
    part::Part,
};

const ROOT_FOLDER: &str = "klamm-backup";
pub(crate) const MANIFESTS_FOLDER: &str = "manifests";
/// The archive's folder for the manifests of backups whose parts are being deleted.
pub(crate) const PRUNING_FOLDER: &str = "pruning";
/// The timeout of one call to the store. It is long, because several parts are transferred at once and share the disk or the network.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size of a manifest file.
const MANIFEST_BYTES_MAX: u64 = 1 << 30;

/// The backups at one location.
pub struct Archive {
    blobs: ObjectBlobs,
    /// The location as messages show it, without a URL's parameters.
    location: String,
    /// The URL of the archive's local folder. None for a cloud object store.
    folder_url: Option<String>,
    key: Option<EncryptionKey>,
    entropy: Arc<dyn Entropy>,
    /// The names of the parts that this run has written.
    written: parking_lot::Mutex<std::collections::BTreeSet<String>>,
}

fn is_url(location: &str) -> bool {
    location.contains("://")
}

/// Rejects a manifest that is too large to be read back. Manifests grow, because each backup at a location adds parts that later manifests
/// list too.
fn check_manifest_size(location: &str, bytes: u64) -> Result<()> {
    if bytes <= MANIFEST_BYTES_MAX {
        return Ok(());
    }
    let reason = format!(
        "the manifest would have more than {MANIFEST_BYTES_MAX} bytes; back up to a new location, which needs fewer parts, \
         or delete unused topics and groups"
    );
    Err(Error::Archive { location: location.to_owned(), reason })
}

impl Archive {
    /// Opens the archive in a folder, or at a URL such as `s3://bucket/prefix`. Credentials come from environment variables, as for a
    /// broker.
    ///
    /// # Errors
    /// If the folder does not exist, or the URL is invalid.
    pub async fn open(env: &Env, location: &str) -> Result<Self> {
        // An error about a URL already names the URL, without its parameters and credentials, so the raw location is not shown.
        let shown = if is_url(location) { "the archive" } else { location };
        let failed =
            |reason: &dyn Display| Error::Archive { location: shown.to_owned(), reason: reason.to_string() };
        let mut url = location.to_owned();
        if !is_url(location) {
            let folder = std::path::absolute(location).map_err(|error| failed(&error))?;
            env.disk.list(&folder).await.map_err(|error| failed(&error))?;
            url = Url::from_directory_path(&folder).map_err(|()| failed(&"not a folder"))?.to_string();
        }
        let mut variables: BTreeMap<String, String> = std::env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
            .filter(|(name, _)| klamm_store_object::reads_variable(name))
            .collect();
        // A bucket with Object Lock refuses puts without a checksum.
        variables.entry("AWS_CHECKSUM_ALGORITHM".to_owned()).or_insert_with(|| "sha256".to_owned());
        let objects = klamm_store_object::objects(&url, &variables).map_err(|error| failed(&error))?;
        Ok(Self {
            location: if is_url(location) { objects.place } else { location.to_owned() },
            blobs: ObjectBlobs::new(objects.store, objects.prefix.join(ROOT_FOLDER))
                .with_deadline(CALL_TIMEOUT),
            folder_url: objects.is_folder.then_some(url),
            key: None,
            entropy: Arc::clone(&env.entropy),
            written: Default::default(),
        })
    }

    /// Like [`Self::open`], but creates the folder if it is missing, and removes the partial files that killed runs left in it.
    ///
    /// # Errors
    /// If the folder can't be created, or the URL is invalid.
    pub async fn open_or_create(env: &Env, location: &str) -> Result<Self> {
        if !is_url(location) {
            let created = env.disk.create_folder(std::path::Path::new(location)).await;
            created.map_err(|error| Error::Archive {
                location: location.to_owned(),
                reason: error.to_string(),
            })?;
        }
        let archive = Self::open(env, location).await?;
        if let Some(url) = &archive.folder_url {
            // Partial files only waste space, so a failed cleanup does not fail the backup. The next backup retries it.
            let _ = klamm_store_object::remove_interrupted_puts(url, ROOT_FOLDER).await;
        }
        Ok(archive)
    }

    /// Sets the encryption key. With a key, the archive writes and reads only files that are encrypted with it.
    #[must_use]
    pub fn with_key(self, key: Option<EncryptionKey>) -> Self {
        Self { key, ..self }
    }

    pub(crate) fn key(&self) -> Option<&EncryptionKey> {
        self.key.as_ref()
    }

    /// Fails if this archive's key, or its lack of one, does not match the newest backup. A forgotten flag must not add plaintext records
    /// to an encrypted archive.
    pub(crate) async fn check_key(&self) -> Result<()> {
        let Some((id, cluster)) = self.list_backup_ids(MANIFESTS_FOLDER).await?.pop() else { return Ok(()) };
        match self.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await {
            Err(error @ Error::Key { .. }) => Err(error),
            // Ignore other errors: a damaged backup must not prevent a new one.
            _ => Ok(()),
        }
    }

    fn encrypt(&self, key: &EncryptionKey, name: &str, contents: Vec<Bytes>) -> Vec<Bytes> {
        let mut salt = [0; SALT_BYTES];
        self.entropy.fill(&mut salt);
        key.encrypt(name, salt, contents)
    }

    pub(crate) fn error(&self, reason: impl Display) -> Error {
        Error::Archive { location: self.location.clone(), reason: reason.to_string() }
    }

    fn damaged_error(&self, name: &str, fault: &str) -> Error {
        Error::Damaged(vec![format!("{}/{ROOT_FOLDER}/{name} {fault}", self.location.trim_end_matches('/'))])
    }

    /// Returns the backup id and the cluster id of each manifest in `folder`, oldest first.
    pub(crate) async fn list_backup_ids(&self, folder: &str) -> Result<Vec<(String, String)>> {
        let listed = self.blobs.list(folder).await.map_err(|error| self.error(error))?;
        let mut ids = Vec::new();
        for blob in listed {
            let components: Vec<&str> = blob.name.split('/').collect();
            if let [_, cluster, id] = components[..]
                && id.starts_with(|first: char| first.is_ascii_digit())
            {
                ids.push((id.to_owned(), cluster.to_owned()));
            }
        }
        ids.sort_unstable();
        Ok(ids)
    }

    /// Lists all backups, oldest first. Each has its id, and either its summary or the error from reading its manifest.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn list(&self) -> Result<Vec<(String, Result<Summary>)>> {
        let mut all = Vec::new();
        for (id, cluster) in self.list_backup_ids(MANIFESTS_FOLDER).await? {
            let summary =
                self.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await.map(|manifest| manifest.summary());
            all.push((id, summary));
        }
        Ok(all)
    }

    /// Reads the manifest of the backup `id`, or of the newest backup. If it is damaged, this does not fall back to an older one.
    pub(crate) async fn manifest(&self, id: Option<&str>) -> Result<Manifest> {
        let (id, cluster) = self.matching_backup_ids(id).await?.pop().expect("there is a candidate");
        self.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await
    }

    /// Returns the backup id and the cluster id of the backup `id`, or without `id` of all backups, oldest first. Fails if there are none,
    /// or if `id` is None and the archive holds backups of several clusters.
    pub(crate) async fn matching_backup_ids(&self, id: Option<&str>) -> Result<Vec<(String, String)>> {
        let mut ids = self.list_backup_ids(MANIFESTS_FOLDER).await?;
        ids.retain(|(known, _)| id.is_none_or(|id| id == known));
        let clusters: BTreeSet<&String> = ids.iter().map(|(_, cluster)| cluster).collect();
        match (id, clusters.len()) {
            (Some(id), 0) => {
                Err(self.error(format!("there is no backup {id}; `klamm backup list` shows them")))
            }
            (None, 0) => Err(self.error("there is no backup")),
            (None, 2..) => Err(self.error(
                "there are backups of several clusters; choose one from `klamm backup list` with --backup",
            )),
            _ => Ok(ids),
        }
    }

    /// Reads a file. A missing or oversized file is reported as damaged, with `context` appended to the message.
    async fn get(&self, name: &str, bytes_max: u64, context: &str) -> Result<Bytes> {
        match self.blobs.get_at_most(name, bytes_max).await.map_err(|error| self.error(error))? {
            Small::Value(Some(contents)) => Ok(flatten(contents)),
            Small::Value(None) => Err(self.damaged_error(name, &format!("is missing{context}"))),
            Small::Larger => {
                Err(self.damaged_error(name, &format!("has more than {bytes_max} bytes{context}")))
            }
        }
    }

    pub(crate) async fn read_manifest(&self, folder: &str, cluster: &str, id: &str) -> Result<Manifest> {
        let name = format!("{folder}/{cluster}/{id}");
        let remedy = "; choose another backup with --backup, or create a new one";
        let bytes = self.get(&name, MANIFEST_BYTES_MAX, remedy).await?;
        match Manifest::from_file(&bytes, self.key(), &format!("{cluster}/{id}")) {
            Err(ManifestError::Key(mismatch)) => {
                Err(Error::Key { location: self.location.clone(), id: id.to_owned(), mismatch })
            }
            Ok(manifest) => Ok(manifest),
            Err(ManifestError::Damaged) => Err(self.damaged_error(&name, "does not match its checksum")),
            Err(ManifestError::NewerVersion(version)) => {
                Err(self.error(format!("backup {id} has format {version}, of a newer Klamm; use that one")))
            }
        }
    }

    pub(crate) async fn put_manifest(&self, folder: &str, manifest: &Manifest) -> Result<()> {
        let (name, mut file) =
            (format!("{}/{}", manifest.catalog.cluster_id, manifest.id), manifest.to_bytes());
        if let Some(key) = self.key() {
            file = frame_encrypted(key, &self.encrypt(key, &name, vec![file.into()]));
        }
        check_manifest_size(&self.location, file.len() as u64)?;
        self.blobs
            .put(&format!("{folder}/{name}"), vec![file.into()])
            .await
            .map_err(|error| self.error(error))
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<()> {
        self.blobs.delete(names).await.map_err(|error| self.error(error))
    }

    /// Lists the parts in a folder, skipping files whose size differs from the size in their name.
    pub(crate) async fn list_parts(&self, folder: &str) -> Result<Vec<Part>> {
        let listed = self.blobs.list(folder).await.map_err(|error| self.error(error))?;
        let overhead = self.key().map_or(0, |_| OVERHEAD_BYTES);
        let parts = listed.into_iter().filter_map(|blob| {
            Part::from_name(blob.name.rsplit('/').next()?)
                .filter(|part| blob.bytes.checked_sub(overhead) == Some(part.bytes))
        });
        Ok(parts.collect())
    }

    pub(crate) async fn put_part(&self, folder: &str, part: &Part, contents: Vec<Bytes>) -> Result<()> {
        let name = format!("{folder}/{}", part.name());
        let contents = match self.key() {
            Some(key) => self.encrypt(key, &name, contents),
            None => contents,
        };
        self.blobs.put(&name, contents).await.map_err(|error| self.error(error))?;
        self.written.lock().insert(name);
        Ok(())
    }

    pub(crate) fn has_written(&self, folder: &str, part: &Part) -> bool {
        self.written.lock().contains(&format!("{folder}/{}", part.name()))
    }

    /// Reads and verifies a part, and returns its body and its aborted transactions. `label` names the part's partition or file in errors.
    pub(crate) async fn read_part(
        &self,
        folder: &str,
        part: &Part,
        label: &str,
    ) -> Result<(Bytes, Vec<AbortedTransaction>)> {
        let name = format!("{folder}/{}", part.name());
        let contents =
            self.get(&name, part.bytes.saturating_add(OVERHEAD_BYTES), &format!(" ({label})")).await?;
        let contents = match self.key() {
            Some(key) => key.decrypt(&name, contents),
            None => Some(contents),
        };
        contents
            .and_then(|contents| part.open(&contents, self.key()))
            .ok_or_else(|| self.damaged_error(&name, &format!("does not match its checksum ({label})")))
    }
}

#[cfg(test)]
#[test]
fn a_manifest_over_the_size_limit_names_the_remedy() {
    check_manifest_size("backups", MANIFEST_BYTES_MAX).unwrap();
    let message = check_manifest_size("backups", MANIFEST_BYTES_MAX + 1).unwrap_err().to_string();
    assert!(message.starts_with("backups: ") && message.contains("back up to a new location"), "{message}");
}
