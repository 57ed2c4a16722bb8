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
use klamm_backup_api::AbortedTransaction;
use klamm_env::{Entropy, Env};
use klamm_store::{Blobs as _, Small, flatten};
use klamm_store_object::ObjectBlobs;
use url::Url;

use crate::{
    EncryptionKey, Error, Result,
    encryption::{OVERHEAD_BYTES, SALT_BYTES},
    manifest::{Manifest, Summary, Unreadable, frame_encrypted},
    part::Part,
};

const ROOT: &str = "klamm-backup";
pub(crate) const MANIFESTS: &str = "manifests";
/// The manifests of backups whose parts are being deleted.
pub(crate) const PRUNING: &str = "pruning";
/// How long a call to the store may take. Several parts share the disk or the network.
const DEADLINE: Duration = Duration::from_secs(120);
/// The size of the largest manifest.
const MANIFEST_BYTES_MAX: u64 = 1 << 30;

/// The backups at one location.
pub struct Archive {
    blobs: ObjectBlobs,
    /// For people; without the parameters of a URL.
    location: String,
    /// The URL of its folder, unless it is in a cloud.
    folder_url: Option<String>,
    key: Option<EncryptionKey>,
    entropy: Arc<dyn Entropy>,
}

fn is_url(location: &str) -> bool {
    location.contains("://")
}

/// Refuses a manifest that could not be read back. Each backup at a location adds parts, which later manifests list too.
fn check_manifest_size(location: &str, bytes: u64) -> Result<()> {
    if bytes <= MANIFEST_BYTES_MAX {
        return Ok(());
    }
    let why = format!(
        "the manifest would have more than {MANIFEST_BYTES_MAX} bytes; back up to a new location, which needs fewer parts, \
         or delete unused topics and groups"
    );
    Err(Error::Archive { location: location.to_owned(), why })
}

impl Archive {
    /// Opens a folder, or a URL such as `s3://bucket/prefix`. Credentials come from the environment, as a broker's do.
    ///
    /// # Errors
    /// If there is no such folder, or the URL is wrong.
    pub async fn open(env: &Env, location: &str) -> Result<Self> {
        // A URL's errors name it without its parameters and credentials.
        let shown = if is_url(location) { "the archive" } else { location };
        let failed = |why: &dyn Display| Error::Archive { location: shown.to_owned(), why: why.to_string() };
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
            blobs: ObjectBlobs::new(objects.store, objects.prefix.join(ROOT)).with_deadline(DEADLINE),
            folder_url: objects.is_folder.then_some(url),
            key: None,
            entropy: Arc::clone(&env.entropy),
        })
    }

    /// [`Self::open`], which creates a missing folder, and removes the partial files that killed runs left in it.
    ///
    /// # Errors
    /// If the folder can't be created, or the URL is wrong.
    pub async fn open_or_create(env: &Env, location: &str) -> Result<Self> {
        if !is_url(location) {
            let created = env.disk.create_folder(std::path::Path::new(location)).await;
            created
                .map_err(|error| Error::Archive { location: location.to_owned(), why: error.to_string() })?;
        }
        let archive = Self::open(env, location).await?;
        if let Some(url) = &archive.folder_url {
            // They only take space: a backup does not fail for them, and the next one tries again.
            let _ = klamm_store_object::remove_interrupted_puts(url, ROOT).await;
        }
        Ok(archive)
    }

    /// The same archive with a key. It then writes and reads only files that this key encrypts.
    #[must_use]
    pub fn with_key(self, key: Option<EncryptionKey>) -> Self {
        Self { key, ..self }
    }

    pub(crate) fn key(&self) -> Option<&EncryptionKey> {
        self.key.as_ref()
    }

    /// Refuses to add to backups with another key or none. A forgotten flag must not put records there in the clear.
    pub(crate) async fn check_key(&self) -> Result<()> {
        let Some((id, cluster)) = self.ids(MANIFESTS).await?.pop() else { return Ok(()) };
        match self.read_manifest(MANIFESTS, &cluster, &id).await {
            Err(error @ Error::Key { .. }) => Err(error),
            // A damaged backup is the reason for a new one.
            _ => Ok(()),
        }
    }

    fn encrypt(&self, key: &EncryptionKey, name: &str, contents: Vec<Bytes>) -> Vec<Bytes> {
        let mut salt = [0; SALT_BYTES];
        self.entropy.fill(&mut salt);
        key.encrypt(name, salt, contents)
    }

    pub(crate) fn failed(&self, why: impl Display) -> Error {
        Error::Archive { location: self.location.clone(), why: why.to_string() }
    }

    fn damaged(&self, name: &str, fault: &str) -> Error {
        Error::Damaged(vec![format!("{}/{ROOT}/{name} {fault}", self.location.trim_end_matches('/'))])
    }

    /// The id and the cluster of each backup, oldest first.
    pub(crate) async fn ids(&self, folder: &str) -> Result<Vec<(String, String)>> {
        let listed = self.blobs.list(folder).await.map_err(|error| self.failed(error))?;
        let mut ids = Vec::new();
        for blob in listed {
            let words: Vec<&str> = blob.name.split('/').collect();
            if let [_, cluster, id] = words[..]
                && id.starts_with(|first: char| first.is_ascii_digit())
            {
                ids.push((id.to_owned(), cluster.to_owned()));
            }
        }
        ids.sort_unstable();
        Ok(ids)
    }

    /// All backups, oldest first: each with its id, and its figures or why its manifest can't be read.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn list(&self) -> Result<Vec<(String, Result<Summary>)>> {
        let mut all = Vec::new();
        for (id, cluster) in self.ids(MANIFESTS).await? {
            let summary =
                self.read_manifest(MANIFESTS, &cluster, &id).await.map(|manifest| manifest.summary());
            all.push((id, summary));
        }
        Ok(all)
    }

    /// The backup with this id, else the newest. An older one never stands in for a damaged one.
    pub(crate) async fn manifest(&self, id: Option<&str>) -> Result<Manifest> {
        let (id, cluster) = self.candidates(id).await?.pop().expect("there is a candidate");
        self.read_manifest(MANIFESTS, &cluster, &id).await
    }

    /// The id and the cluster of the backup with this id, else of all backups of the only cluster, oldest first. There is at least one.
    pub(crate) async fn candidates(&self, id: Option<&str>) -> Result<Vec<(String, String)>> {
        let mut ids = self.ids(MANIFESTS).await?;
        ids.retain(|(known, _)| id.is_none_or(|id| id == known));
        let clusters: BTreeSet<&String> = ids.iter().map(|(_, cluster)| cluster).collect();
        match (id, clusters.len()) {
            (Some(id), 0) => {
                Err(self.failed(format!("there is no backup {id}; `klamm backup list` shows them")))
            }
            (None, 0) => Err(self.failed("there is no backup")),
            (None, 2..) => Err(self.failed(
                "there are backups of several clusters; choose one from `klamm backup list` with --backup",
            )),
            _ => Ok(ids),
        }
    }

    /// Reads a file, which is damaged if it is missing or too large. `context` is appended to that message.
    async fn get(&self, name: &str, bytes_max: u64, context: &str) -> Result<Bytes> {
        match self.blobs.get_at_most(name, bytes_max).await.map_err(|error| self.failed(error))? {
            Small::Value(Some(contents)) => Ok(flatten(contents)),
            Small::Value(None) => Err(self.damaged(name, &format!("is missing{context}"))),
            Small::Larger => Err(self.damaged(name, &format!("has more than {bytes_max} bytes{context}"))),
        }
    }

    pub(crate) async fn read_manifest(&self, folder: &str, cluster: &str, id: &str) -> Result<Manifest> {
        let name = format!("{folder}/{cluster}/{id}");
        let remedy = "; choose another backup with --backup, or create a new one";
        let bytes = self.get(&name, MANIFEST_BYTES_MAX, remedy).await?;
        match Manifest::from_file(&bytes, self.key(), &format!("{cluster}/{id}")) {
            Err(Unreadable::Key(mismatch)) => {
                Err(Error::Key { location: self.location.clone(), id: id.to_owned(), mismatch })
            }
            Ok(manifest) => Ok(manifest),
            Err(Unreadable::Damaged) => Err(self.damaged(&name, "does not match its checksum")),
            Err(Unreadable::Newer(version)) => {
                Err(self.failed(format!("backup {id} has format {version}, of a newer Klamm; use that one")))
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
            .map_err(|error| self.failed(error))
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<()> {
        self.blobs.delete(names).await.map_err(|error| self.failed(error))
    }

    /// The parts in a folder that have the size which their names say.
    pub(crate) async fn parts(&self, folder: &str) -> Result<Vec<Part>> {
        let listed = self.blobs.list(folder).await.map_err(|error| self.failed(error))?;
        let overhead = self.key().map_or(0, |_| OVERHEAD_BYTES);
        let parts = listed.into_iter().filter_map(|blob| {
            Part::named(blob.name.rsplit('/').next()?)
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
        self.blobs.put(&name, contents).await.map_err(|error| self.failed(error))
    }

    /// The body of a part, and its aborted transactions. `of` says whose data it has.
    pub(crate) async fn part(
        &self,
        folder: &str,
        part: &Part,
        of: &str,
    ) -> Result<(Bytes, Vec<AbortedTransaction>)> {
        let name = format!("{folder}/{}", part.name());
        let contents =
            self.get(&name, part.bytes.saturating_add(OVERHEAD_BYTES), &format!(" ({of})")).await?;
        let contents = match self.key() {
            Some(key) => key.decrypt(&name, contents),
            None => Some(contents),
        };
        contents
            .and_then(|contents| part.open(&contents, self.key()))
            .ok_or_else(|| self.damaged(&name, &format!("does not match its checksum ({of})")))
    }
}

#[cfg(test)]
#[test]
fn a_manifest_over_the_size_limit_names_the_remedy() {
    check_manifest_size("backups", MANIFEST_BYTES_MAX).unwrap();
    let message = check_manifest_size("backups", MANIFEST_BYTES_MAX + 1).unwrap_err().to_string();
    assert!(message.starts_with("backups: ") && message.contains("back up to a new location"), "{message}");
}
