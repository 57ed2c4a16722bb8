//! Opens a location that an outside catalog has chosen, with the credentials that it vends, or else with the broker's own.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use futures_util::future::BoxFuture;
use klamm_env::Env;
use klamm_store_object::ObjectBlobs;
use serde_json::Value;
use tokio::sync::Mutex;
use url::Url;

use crate::{
    error::{Error, Result},
    folder::{BlobSource, TableFolder},
    host::Host,
    outside::{Identifier, OutsideCatalog},
    warehouse::Warehouse,
};

/// The lifetime that is assumed for credentials without an expiry.
const DEFAULT_LIFETIME_MS: i64 = 1_200_000;
/// After a failed renewal, the old credentials are used for this long.
const RETRY_DELAY_MS: i64 = 10_000;
/// Iceberg's properties with secrets, each with the environment variable that a store reads in its place.
const SECRETS: [(&str, &str); 5] = [
    ("s3.access-key-id", "AWS_ACCESS_KEY_ID"),
    ("s3.secret-access-key", "AWS_SECRET_ACCESS_KEY"),
    ("s3.session-token", "AWS_SESSION_TOKEN"),
    ("gcs.oauth2.token", "GOOGLE_OAUTH_ACCESS_TOKEN"),
    ("adls.sas-token", "AZURE_STORAGE_SAS_TOKEN"),
];
/// Iceberg's properties that describe a store, each with the parameter of a store's URL.
const PARAMETERS: [(&str, &str); 5] = [
    ("s3.endpoint", "endpoint"),
    ("s3.path-style-access", "path_style"),
    ("client.region", "region"),
    ("s3.region", "region"),
    ("gcs.service.host", "endpoint"),
];
const EXPIRIES: [&str; 4] = [
    "s3.session-token-expires-at-ms",
    "gcs.oauth2.token-expires-at",
    "adls.sas-token-expires-at-ms",
    "expiration-time",
];

struct VendedStore {
    env: Env,
    catalog: Option<(Arc<OutsideCatalog>, Identifier)>,
    location: String,
    /// The location as the URL of a store, with the parameters of `iceberg.store` if that is of the same kind.
    url: Url,
    variables: BTreeMap<String, String>,
    /// The open store, and the time of its renewal.
    current: Mutex<Option<(Arc<ObjectBlobs>, i64)>>,
}

impl Host {
    /// Returns the folder at a location of the catalog's table `identifier`. It makes no request.
    pub(crate) fn outside_folder(
        &self,
        location: &str,
        subfolder: String,
        identifier: &Identifier,
    ) -> Result<TableFolder> {
        let (env, own, unusable) =
            (self.client.env(), self.warehouse()?, || Error::Location(location.to_owned()));
        let (scheme, rest) = location.split_once(':').unwrap_or(("file", location));
        let (authority, path) =
            rest.trim_start_matches('/').split_once('/').unwrap_or((rest.trim_start_matches('/'), ""));
        let (url, local_folder) = match (scheme, authority.split_once('@')) {
            // A catalog must not make a broker write to its own disk, unless the tables are there anyway.
            ("file", _) if own.local_folder.is_some() && rest.starts_with('/') && !rest.contains("/..") => {
                let folder = Path::new("/").join(rest.trim_start_matches('/'));
                (Url::from_directory_path(&folder).ok(), Some(folder))
            }
            ("s3" | "s3a" | "s3n", None) => (format!("s3://{authority}/{path}").parse().ok(), None),
            ("gs", None) => (format!("gs://{authority}/{path}").parse().ok(), None),
            ("abfs" | "abfss" | "wasb" | "wasbs", Some((container, host))) => (
                format!("az://{container}/{path}?account={}", host.split('.').next().unwrap_or(host))
                    .parse()
                    .ok(),
                None,
            ),
            _ => (None, None),
        };
        // Iceberg's locations have no escapes, and a store's URL has.
        let is_plain = |url: &Url| {
            local_folder.is_some() || url.path().trim_start_matches('/') == path && !path.contains('%')
        };
        let mut url: Url = url.filter(is_plain).ok_or_else(unusable)?;
        if let Some(own) =
            Url::parse(&own.url).ok().filter(|own| own.scheme() == url.scheme() && own.query().is_some())
        {
            // Of two equal parameters, the later one counts.
            url.set_query(Some(&format!(
                "{}&{}",
                own.query().unwrap_or_default(),
                url.query().unwrap_or_default()
            )));
        }
        let store = VendedStore {
            env: env.clone(),
            catalog: self.outside_catalog.clone().map(|catalog| (catalog, identifier.clone())),
            location: location.to_owned(),
            url,
            variables: self.store_variables.clone(),
            current: Mutex::default(),
        };
        Ok(TableFolder {
            env: env.clone(),
            location: location.to_owned(),
            subfolder,
            source: Arc::new(store),
            local_folder,
        })
    }
}

impl VendedStore {
    /// Opens the store, and returns it with the time of its renewal.
    async fn open(&self, now_ms: i64) -> Result<(Arc<ObjectBlobs>, i64)> {
        if self.url.scheme() == "file" {
            let folder = self.url.to_file_path().map_err(|()| Error::Location(self.location.clone()))?;
            let (Some(parent), Some(name)) = (folder.parent(), folder.file_name()) else {
                return Err(Error::Location(self.location.clone()));
            };
            let folder =
                Warehouse::folder(&self.env, parent.into()).table_folder(&name.to_string_lossy()).await?;
            return Ok((folder.blobs().await?, i64::MAX));
        }
        let response = match &self.catalog {
            Some((catalog, identifier)) => {
                catalog.load_with_credentials(identifier).await.map_err(Error::Credentials)?
            }
            None => Value::Null,
        };
        let (config, mut url, mut variables) =
            (store_config(&response, &self.location), self.url.clone(), self.variables.clone());
        // Azure's keys end with the account's host.
        let find = |key: &str| {
            let matches = |name: &str| {
                name == key
                    || key.starts_with("adls.")
                        && name.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'))
            };
            config
                .iter()
                .find(|(name, value)| matches(name) && !value.contains(char::is_control))
                .map(|(_, value)| (*value).to_owned())
        };
        let secrets: Vec<_> =
            SECRETS.iter().filter_map(|(key, variable)| Some(((*variable).to_owned(), find(key)?))).collect();
        // The broker's own credentials never go to an endpoint that the catalog names.
        if !secrets.is_empty() {
            let is_secret = |name: &str| {
                name.starts_with("GOOGLE_")
                    || name.starts_with("AZURE_") && !name.ends_with("_ENDPOINT")
                    || name == "AWS_SESSION_TOKEN"
            };
            variables.retain(|name, _| !is_secret(name));
            variables.extend(secrets);
            let prefix = if url.scheme() == "s3" { ["s3.", "client."] } else { ["gcs."; 2] };
            for (key, parameter) in
                PARAMETERS.iter().filter(|(key, _)| prefix.iter().any(|prefix| key.starts_with(prefix)))
            {
                if let Some(value) = find(key) {
                    url.query_pairs_mut()
                        .extend_pairs(value.starts_with("http:").then_some(("allow_http", "true")))
                        .append_pair(parameter, &value);
                }
            }
        }
        let expiry_ms = EXPIRIES.iter().find_map(|key| find(key)?.parse::<i64>().ok());
        let lifetime_ms = expiry_ms.map_or(DEFAULT_LIFETIME_MS, |expiry_ms| expiry_ms.saturating_sub(now_ms));
        let access = klamm_store_object::objects(url.as_str(), &variables)?;
        Ok((Arc::new(ObjectBlobs::new(access.store, access.prefix)), now_ms + lifetime_ms / 2))
    }
}

/// Returns the properties of a `loadTable` response for a location. Those of the longest matching prefix win.
fn store_config<'a>(response: &'a Value, location: &str) -> BTreeMap<&'a str, &'a str> {
    let prefix = |entry: &'a Value| entry["prefix"].as_str().unwrap_or_default().trim_end_matches('/');
    let entries = response["storage-credentials"].as_array().into_iter().flatten();
    let closest =
        entries.filter(|entry| location.starts_with(prefix(entry))).max_by_key(|entry| prefix(entry).len());
    let properties = [response]
        .into_iter()
        .chain(closest)
        .flat_map(|entry| entry["config"].as_object().into_iter().flatten());
    properties.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
}

impl BlobSource for VendedStore {
    fn blobs(&self) -> BoxFuture<'_, Result<Arc<ObjectBlobs>>> {
        Box::pin(async {
            let (mut current, now_ms) = (self.current.lock().await, self.env.clock.wall_ms());
            let renewed = match current.take() {
                Some(valid) if now_ms < valid.1 => valid,
                Some((old, _)) => self.open(now_ms).await.unwrap_or((old, now_ms + RETRY_DELAY_MS)),
                None => self.open(now_ms).await?,
            };
            Ok(Arc::clone(&current.insert(renewed).0))
        })
    }
}
