//! The storage of tables and the catalog: a local directory, an object store, or memory (`docs/adr/0021`).
//!
//! ```text
//! _catalog/NAME.json      the definition of the name: an Entry
//! NAME-ID/                a Delta table
//! _commits/ID.json        a transaction that has changed several objects: see `record`
//! _locks/, _gc/           markers of statements in progress: see `crate::lock` and `crate::gc`
//! ```
//!
//! Backups also depend on this layout (`crates/tools/backup/src/tables.rs`).
//!
//! Contract: any number of processes may share one store. A version of a table is claimed with a put-if-absent.

mod bridge;
mod files;
mod record;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use datafusion::{
    error::Result,
    execution::runtime_env::RuntimeEnv,
    object_store::{
        Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload, path::Path,
        prefix::PrefixStore,
    },
};
use deltalake_core::{
    DeltaTable,
    logstore::{StorageConfig, default_logstore},
};
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use url::Url;

pub use self::files::StoreFiles;
pub(crate) use self::{
    bridge::CompatStore,
    record::{CommitRecord, Decision, PendingEntries, TableCommit},
};
use crate::{ErrorKind, delta::DeltaTableHandle, entry::CatalogEntry};

/// Opens the bucket that a URL such as `s3://bucket/prefix` names, and returns it with the prefix. The error is shown to the user.
pub type OpenStore = dyn Fn(&str) -> Result<(Arc<dyn object_store::ObjectStore>, object_store::path::Path), OpenError>
    + Send
    + Sync;

type OpenError = Box<dyn std::error::Error + Send + Sync>;

/// The URL under which DataFusion and delta-rs address the store. Delta logs contain only relative paths.
const STORE_ROOT_URL: &str = "klamm://tables/";
const CATALOG_FOLDER: &str = "_catalog";

/// Returns true if `name` is a valid Kafka topic name. Table names follow the same rules, because the same ACLs apply to them.
pub(crate) fn is_valid_name(name: &str) -> bool {
    (1..250).contains(&name.len())
        && ![".", ".."].contains(&name)
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns true if the JSON names an enum variant that this release lacks. `serde_json` reports that only in its message.
fn is_unknown_variant(error: &serde_json::Error) -> bool {
    error.is_data() && error.to_string().starts_with("unknown variant")
}

pub(crate) struct Store {
    objects: Arc<dyn ObjectStore>,
    /// The path or URL at which other programs can find the store. `None` if the store is in memory.
    root_location: Option<String>,
    is_folder: bool,
    tables: Mutex<BTreeMap<String, Arc<DeltaTableHandle>>>,
    /// Notified when a commit record is seen, whose writer may have been killed.
    pub(crate) record_seen: Arc<Notify>,
}

impl Store {
    /// Opens the store at `url`, which is `memory:`, the URL of an object store, or the path of a directory.
    pub(crate) fn open(url: &str, open: &OpenStore, runtime: &RuntimeEnv) -> Result<Self> {
        use object_store::{local::LocalFileSystem, memory::InMemory, path::Path, prefix::PrefixStore};
        let folder = url
            .strip_prefix("file://")
            .or(url.strip_prefix("file:"))
            .or(Some(url).filter(|url| !url.contains("://")));
        let ((bucket, prefix), root_location): ((Arc<dyn object_store::ObjectStore>, _), _) = match folder {
            Some("memory:") => ((Arc::new(InMemory::new()), Path::default()), None),
            Some(folder) => {
                let folder = resolve_parent_components(&std::path::absolute(folder)?);
                let prefix = Path::from_absolute_path(&folder)
                    .map_err(|error| ErrorKind::Invalid.with_message(error))?;
                (
                    (Arc::new(LocalFileSystem::new().with_fsync(true)), prefix),
                    Some(folder.display().to_string()),
                )
            }
            None => (
                open(url).map_err(|why| ErrorKind::Invalid.with_message(why))?,
                url.split('?').next().map(str::to_owned),
            ),
        };
        let objects: Arc<dyn ObjectStore> = Arc::new(CompatStore(Arc::new(PrefixStore::new(bucket, prefix))));
        runtime
            .register_object_store(&Url::parse(STORE_ROOT_URL).expect("it is a URL"), Arc::clone(&objects));
        Ok(Self {
            objects,
            is_folder: folder.is_some() && root_location.is_some(),
            root_location,
            tables: Mutex::default(),
            record_seen: Arc::default(),
        })
    }

    pub(crate) fn files(&self) -> StoreFiles {
        StoreFiles(Arc::clone(&self.objects), Arc::clone(&self.record_seen))
    }

    pub(crate) async fn names(&self) -> Result<Vec<String>> {
        let all = self.list(CATALOG_FOLDER).await?;
        Ok(all
            .iter()
            .filter_map(|object| object.location.filename()?.strip_suffix(".json"))
            .map(str::to_owned)
            .collect())
    }

    pub(crate) async fn entry(&self, name: &str) -> Result<Option<CatalogEntry>> {
        let Some(bytes) = self.read(&catalog_entry_path(name)).await? else { return Ok(None) };
        // Such a file system also finds `orders` under the name `ORDERS`, for which a user may have other rights.
        if self.is_folder
            && klamm_env::file_names_may_ignore_case()
            && is_listed_only_in_another_case(name, &Box::pin(self.names()).await?)
        {
            return Ok(None);
        }
        let unreadable = |error: serde_json::Error| {
            let message = match is_unknown_variant(&error) {
                true => format!(
                    "{} was written by a newer Klamm: {error}; use a newer release",
                    catalog_entry_path(name)
                ),
                false => {
                    format!("{} is damaged, or a newer Klamm wrote it: {error}", catalog_entry_path(name))
                }
            };
            ErrorKind::Internal.with_message(message)
        };
        serde_json::from_slice(&bytes).map_err(unreadable)
    }

    /// Writes or removes a catalog entry. The caller must hold the lock of the name.
    pub(crate) async fn set_entry(&self, name: &str, entry: Option<&CatalogEntry>) -> Result<()> {
        match entry {
            Some(entry) => self.write(&catalog_entry_path(name), entry.bytes()).await,
            None => self.delete(&catalog_entry_path(name)).await,
        }
    }

    /// Returns true if a new entry of this name would overwrite one that differs in case, as it does on some file systems.
    pub(crate) async fn is_taken_in_another_case(&self, name: &str) -> Result<bool> {
        Ok(self.is_folder
            && klamm_env::file_names_may_ignore_case()
            && self.exists(&catalog_entry_path(name)).await?
            && is_listed_only_in_another_case(name, &self.names().await?))
    }

    pub(crate) async fn read(&self, path: &Path) -> Result<Option<Bytes>> {
        match async { self.objects.get(path).await?.bytes().await }.await {
            Err(Error::NotFound { .. }) => Ok(None),
            read => Ok(Some(read?)),
        }
    }

    pub(crate) async fn write(&self, path: &Path, bytes: PutPayload) -> Result<()> {
        Ok(self.objects.put(path, bytes).await.map(drop)?)
    }

    /// Writes an object unless it exists, and returns whether it did.
    pub(crate) async fn create(&self, path: &Path, bytes: Bytes) -> Result<bool> {
        match self.objects.put_opts(path, bytes.into(), PutMode::Create.into()).await {
            Err(Error::AlreadyExists { .. }) => Ok(false),
            put => Ok(put.map(|_| true)?),
        }
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>> {
        Ok(self.objects.list(Some(&folder.into())).try_collect().await?)
    }

    /// Writes an empty object.
    pub(crate) async fn touch(&self, path: &Path) -> Result<()> {
        self.write(path, PutPayload::new()).await
    }

    pub(crate) async fn exists(&self, path: &Path) -> Result<bool> {
        was_found(self.objects.head(path).await)
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn delete(&self, path: &Path) -> Result<()> {
        was_found(self.objects.delete(path).await).map(drop)
    }

    /// Returns the shared handle of the Delta table with this id. The table need not exist yet.
    pub(crate) fn table(&self, id: &str) -> Arc<DeltaTableHandle> {
        let new = || {
            let url = Url::parse(&format!("{STORE_ROOT_URL}{id}/")).expect("a URL takes any path");
            let table_store = Arc::new(PrefixStore::new(Arc::clone(&self.objects), id));
            Arc::new(DeltaTableHandle::new(DeltaTable::new(default_logstore(
                table_store,
                Arc::clone(&self.objects),
                &url,
                &StorageConfig::default(),
            ))))
        };
        Arc::clone(self.tables.lock().entry(id.to_owned()).or_insert_with(new))
    }

    pub(crate) async fn remove_table(&self, id: &str) -> Result<()> {
        self.tables.lock().remove(id);
        let all = self.objects.list(Some(&id.into())).map_ok(|object| object.location).boxed();
        let mut deletions = match &self.root_location {
            // Enable the cleanup of empty directories only for this deletion. Elsewhere it would race with puts.
            Some(folder) if self.is_folder => {
                let files = object_store::local::LocalFileSystem::new_with_prefix(folder);
                let files = files.map_err(|error| ErrorKind::Unavailable.with_message(error))?;
                CompatStore(Arc::new(files.with_automatic_cleanup(true))).delete_stream(all)
            }
            _ => self.objects.delete_stream(all),
        };
        while let Some(deleted) = deletions.next().await {
            was_found(deleted)?;
        }
        Ok(())
    }

    /// Returns the store's directory, or `None` if the store is not on a local disk.
    pub(crate) fn folder(&self) -> Option<&std::path::Path> {
        self.root_location.as_deref().filter(|_| self.is_folder).map(std::path::Path::new)
    }

    /// Returns the path or URL at which other programs can find a table, or `None` if the store is in memory.
    pub(crate) fn location(&self, id: &str) -> Option<String> {
        self.root_location.as_ref().map(|place| format!("{}/{id}", place.trim_end_matches('/')))
    }
}

fn was_found<T>(outcome: Result<T, Error>) -> Result<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn is_listed_only_in_another_case(name: &str, listed: &[String]) -> bool {
    // Non-ASCII letters are percent-encoded in paths, so only ASCII ones can collide.
    listed.iter().all(|each| each != name) && listed.iter().any(|each| each.eq_ignore_ascii_case(name))
}

fn catalog_entry_path(name: &str) -> Path {
    format!("{CATALOG_FOLDER}/{name}.json").into()
}

/// Resolves `..` components lexically, because object paths can't contain them.
fn resolve_parent_components(path: &std::path::Path) -> std::path::PathBuf {
    let mut plain = std::path::PathBuf::new();
    path.iter().for_each(|part| if part == ".." { _ = plain.pop() } else { plain.push(part) });
    plain
}
