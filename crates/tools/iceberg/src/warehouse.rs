//! The store of all tables.

use std::{
    collections::BTreeMap,
    path::{Component, PathBuf},
    sync::Arc,
};

use klamm_env::Env;
use klamm_store::ConnectError;
use klamm_store_object::{DirectStoreAccess, ObjectBlobs};
use tokio::sync::OnceCell;
use url::Url;

use crate::{
    error::{Error, Result},
    folder::TableFolder,
};

/// The folder or bucket that holds the tables.
pub struct Warehouse {
    env: Env,
    pub(crate) url: String,
    pub(crate) local_folder: Option<PathBuf>,
    variables: BTreeMap<String, String>,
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
            subfolder: String::new(),
            source: Arc::new(Arc::new(ObjectBlobs::new(Arc::clone(&access.store), prefix))),
        })
    }
}
