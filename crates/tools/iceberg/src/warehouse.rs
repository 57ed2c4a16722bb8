//! The store of all tables, and the folder of one table in it.
//!
//! ```text
//! TOPIC-MODE-ID/metadata/vN.metadata.json   the highest N is current
//! TOPIC-MODE-ID/manifests/NAME.avro         manifests and manifest lists
//! TOPIC-MODE-ID/data/NAME.parquet           data files and delete files
//! TOPIC-MODE-ID/errors/…                    the error table, with the same folders
//! ```

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Component, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::Env;
use klamm_iceberg_format::metadata::TableMetadata;
use klamm_store::{Blobs as _, ConnectError};
use klamm_store_object::{DirectStoreAccess, ObjectBlobs};
use tokio::sync::OnceCell;
use url::Url;

use crate::{
    disk_space::has_space,
    error::{Error, Result},
    file_name::FileName,
};

pub(crate) const METADATA: &str = "metadata";
pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const DATA: &str = "data";

/// The folder or bucket that holds the tables.
pub struct Warehouse {
    env: Env,
    url: String,
    variables: BTreeMap<String, String>,
    local_folder: Option<PathBuf>,
    /// The URL in the form that readers know.
    location: String,
    /// The settings with which readers reach the store.
    pub(crate) reader_config: BTreeMap<String, String>,
    store: OnceCell<DirectStoreAccess>,
}

impl Warehouse {
    /// Returns the warehouse in a local folder, which is created with the first table.
    pub fn folder(env: &Env, absolute: PathBuf) -> Self {
        // URLs resolve `..` without the file system, and readers compare paths as text.
        let absolute = absolute.components().fold(PathBuf::new(), |path, component| match component {
            Component::ParentDir => path.parent().unwrap_or(&path).into(),
            _ => path.join(component),
        });
        Self {
            env: env.clone(),
            url: Url::from_directory_path(&absolute).map(String::from).unwrap_or_default(),
            variables: BTreeMap::new(),
            // Iceberg's locations have no percent escapes.
            location: format!("file://{}", absolute.display()),
            local_folder: Some(absolute),
            reader_config: BTreeMap::new(),
            store: OnceCell::new(),
        }
    }

    /// Returns the warehouse at the URL of an object store, without any I/O. `variables` has the store's environment variables.
    pub fn url(env: &Env, url: &str, variables: &BTreeMap<String, String>) -> Result<Self, ConnectError> {
        let invalid = || {
            ConnectError::Refused(
                "expected a folder, or a URL with s3://, gs://, az:// or file://".to_owned(),
            )
        };
        let parsed = Url::parse(url).map_err(|_| invalid())?;
        let setting = |parameter: &str, names: &[&str]| {
            let value =
                parsed.query_pairs().find(|(name, _)| name == parameter).map(|(_, value)| value.into_owned());
            value.or_else(|| names.iter().find_map(|name| variables.get(*name).cloned()))
        };
        let bucket = parsed.host_str().unwrap_or_default();
        let (location, config) = match parsed.scheme() {
            "file" => return Ok(Self::folder(env, parsed.to_file_path().map_err(|()| invalid())?)),
            "s3" => {
                let endpoint =
                    setting("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]);
                let path_style = setting("path_style", &[]).or(endpoint.as_ref().map(|_| "true".to_owned()));
                let region = setting("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]);
                let config = vec![
                    ("s3.endpoint", endpoint),
                    ("s3.path-style-access", path_style),
                    ("client.region", region),
                ];
                (format!("s3://{bucket}"), config)
            }
            "gs" => (format!("gs://{bucket}"), vec![("gcs.service.host", setting("endpoint", &[]))]),
            "az" => match setting("account", &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"]) {
                Some(account) => (format!("abfss://{bucket}@{account}.dfs.core.windows.net"), Vec::new()),
                None => (format!("abfss://{bucket}"), Vec::new()),
            },
            _ => return Err(invalid()),
        };
        let reader_config =
            config.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        let (env, url, variables) = (env.clone(), url.to_owned(), variables.clone());
        Ok(Self { env, url, variables, local_folder: None, location, reader_config, store: OnceCell::new() })
    }

    async fn connect(&self) -> Result<DirectStoreAccess> {
        let disk = &self.env.disk;
        if let Some(folder) = &self.local_folder
            && disk.list(folder).await.is_err()
        {
            let failed = |error| Error::Folder(folder.display().to_string(), error);
            disk.create_folder(folder).await.map_err(failed)?;
            disk.make_private(folder).await.map_err(failed)?;
        }
        let access = klamm_store_object::objects(&self.url, &self.variables)?;
        if !access.is_folder {
            // Commits depend on conditional puts, which some stores ignore.
            access.backend.check().await?;
        }
        Ok(access)
    }

    /// Returns the folder with this path in the warehouse.
    pub(crate) async fn table_folder(&self, path: &str) -> Result<TableFolder> {
        let access = self.store.get_or_try_init(|| self.connect()).await?;
        let prefix = path.split('/').fold(access.prefix.clone(), |prefix, part| prefix.join(part));
        Ok(TableFolder {
            env: self.env.clone(),
            location: format!("{}/{prefix}", self.location),
            local_folder: self.local_folder.as_ref().map(|folder| folder.join(path)),
            blobs: ObjectBlobs::new(Arc::clone(&access.store), prefix),
        })
    }
}

/// The folder of a table. A file has a name relative to it, and a path, which is its URL.
pub(crate) struct TableFolder {
    pub(crate) env: Env,
    pub(crate) location: String,
    pub(crate) blobs: ObjectBlobs,
    local_folder: Option<PathBuf>,
}

pub(crate) fn metadata_name(version: u64) -> String {
    format!("{METADATA}/v{version}.metadata.json")
}

pub(crate) fn metadata_version(name: &str) -> Option<u64> {
    name.strip_prefix("metadata/v")?.strip_suffix(".metadata.json")?.parse().ok()
}

impl TableFolder {
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.location)
    }

    pub(crate) fn name<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.location).unwrap_or(path).trim_start_matches('/')
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes> {
        self.blobs.get(self.name(path)).await?.ok_or_else(|| Error::Missing(path.to_owned()))
    }

    pub(crate) async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        self.blobs.get_range(self.name(path), range).await?.ok_or_else(|| Error::Missing(path.to_owned()))
    }

    /// Returns the versions of the metadata files, in order.
    pub(crate) async fn versions(&self) -> Result<Vec<u64>> {
        let mut versions: Vec<_> =
            self.blobs.list(METADATA).await?.iter().filter_map(|blob| metadata_version(&blob.name)).collect();
        versions.sort_unstable();
        Ok(versions)
    }

    /// Returns the current version and its metadata file, or None if the table does not exist.
    pub(crate) async fn current(&self) -> Result<Option<(u64, Bytes)>> {
        let mut missing = None;
        while let Some(version) = self.versions().await?.pop() {
            match self.get(&self.path(&metadata_name(version))).await {
                // The writer has replaced this version since the listing.
                Err(Error::Missing(_)) if missing.replace(version) != Some(version) => {}
                result => return result.map(|bytes| Some((version, bytes))),
            }
        }
        Ok(None)
    }

    /// Like [`Self::metadata`], but fails if the data files show that later versions are missing. A sweep would delete those files.
    pub(crate) async fn metadata_for_takeover(&self) -> Result<Option<(u64, TableMetadata)>> {
        // The files are listed first, so those of a running writer are at most one snapshot ahead.
        let files = self.blobs.list(DATA).await?;
        let current = self.metadata().await?;
        let next = current.as_ref().map_or(0, |(_, metadata)| metadata.sequence() + 1);
        match files.iter().find(|file| FileName::parse(&file.name).is_some_and(|name| name.sequence > next)) {
            Some(file) => Err(Error::Missing(format!("the metadata of {}", self.path(&file.name)))),
            None => Ok(current),
        }
    }

    /// Removes the files `NAME#N` that interrupted puts leave in a local folder, where `is_abandoned` holds for the name.
    pub(crate) async fn remove_interrupted_puts(
        &self,
        is_abandoned: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<()> {
        let Some(root) = &self.local_folder else { return Ok(()) };
        let failed = |error| Error::Folder(root.display().to_string(), error);
        for folder in [METADATA, MANIFESTS, DATA] {
            let files = match self.env.disk.list(&root.join(folder)).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                files => files.map_err(failed)?,
            };
            for file in files {
                if file.split_once('#').is_some_and(|(name, _)| is_abandoned(&format!("{folder}/{name}"))) {
                    self.env.disk.remove(&root.join(folder).join(file)).await.map_err(failed)?;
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
