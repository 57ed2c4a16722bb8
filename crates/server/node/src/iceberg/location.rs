//! Derives the tables' store and the outside catalog from the configuration.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use klamm_env::{Env, OsDisk};
use klamm_iceberg::{NoWarehouse, OutsideCatalog, OutsideCatalogSettings, Warehouse};
use klamm_model::StorageClass;
use parking_lot::Mutex;

use crate::{
    Config,
    config::ConfigError,
    stores::{DEV_SHARED_STORE, StoreLocation, StorePlan, environment, without_secrets},
};

/// The folder for the tables of a cluster in memory. The first table creates it.
pub(crate) struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    /// Returns the folder if the cluster needs one. The brokers of `klamm dev` all get the same instance.
    pub(super) fn if_needed(config: &Config, plan: &StorePlan, cluster_id: [u8; 16]) -> Option<Arc<Self>> {
        static FOLDERS: Mutex<Vec<Weak<TemporaryFolder>>> = Mutex::new(Vec::new());
        let is_in_memory = plan.meta == StoreLocation::Memory || config.store == DEV_SHARED_STORE;
        if !is_in_memory || !config.iceberg_store.trim().is_empty() {
            return None;
        }
        let name = format!("klamm-iceberg-{}-{:032x}", std::process::id(), u128::from_be_bytes(cluster_id));
        let path = std::env::temp_dir().join(name);
        let mut folders = FOLDERS.lock();
        folders.retain(|folder| folder.strong_count() > 0);
        if let Some(folder) = folders.iter().filter_map(Weak::upgrade).find(|folder| folder.0 == path) {
            return Some(folder);
        }
        let folder = Arc::new(Self(path));
        folders.push(Arc::downgrade(&folder));
        Some(folder)
    }

    /// Removes the folder if this is its last user.
    pub(crate) async fn release(folder: Option<Arc<Self>>, env: &Env) {
        if let Some(Self(path)) = folder.and_then(Arc::into_inner)
            && env.disk.list(&path).await.is_ok()
            && let Err(error) = OsDisk::default().remove_folder(&path).await
        {
            tracing::warn!(folder = %path.display(), %error, "can't remove the temporary Iceberg tables");
        }
    }
}

/// Returns the store that `iceberg.store` names, if the key is set.
pub(super) fn configured_warehouse(config: &Config, env: &Env) -> Result<Option<Warehouse>, ConfigError> {
    let store = config.iceberg_store.trim();
    if store.is_empty() {
        return Ok(None);
    }
    open(env, store).map(Some).map_err(|reason| {
        let expected = format!("a folder, or a URL such as s3://BUCKET/PREFIX ({reason})");
        config.bad_value_error("iceberg.store", &without_secrets(store), &expected)
    })
}

/// Returns the default store, or the reason why the cluster has none.
pub(super) fn default_warehouse(
    plan: &StorePlan,
    env: &Env,
    temporary: Option<&TemporaryFolder>,
) -> Result<Warehouse, NoWarehouse> {
    if let Some(folder) = temporary {
        return open_folder(env, &folder.0);
    }
    match ([&plan.meta].into_iter().chain(&plan.logs).find_map(object_store_url), &plan.meta) {
        (Some(url), _) => {
            let (base_url, parameters) = url.split_at(url.find('?').unwrap_or(url.len()));
            open(env, &format!("{}/iceberg{parameters}", base_url.trim_end_matches('/')))
        }
        (None, StoreLocation::Folder(folder)) => open_folder(env, &folder.join("iceberg")),
        (None, _) => Err(NoWarehouse::NotConfigured),
    }
}

fn object_store_url(location: &StoreLocation) -> Option<&str> {
    match location {
        StoreLocation::Remote(StorageClass::Object, url) => Some(url.as_str()),
        StoreLocation::Remote(StorageClass::Tiered, url) => url.split_once('+').map(|(_, url)| url),
        _ => None,
    }
}

fn open(env: &Env, store: &str) -> Result<Warehouse, NoWarehouse> {
    match StoreLocation::parse(store) {
        Ok(StoreLocation::Folder(folder)) => open_folder(env, &folder),
        Ok(StoreLocation::Remote(StorageClass::Object, url)) => {
            Warehouse::url(env, &url, &environment()).map_err(NoWarehouse::from)
        }
        Err(_) if !store.contains("://") => open_folder(env, Path::new(store)),
        _ => Err(NoWarehouse::UnsupportedStore),
    }
}

fn open_folder(env: &Env, folder: &Path) -> Result<Warehouse, NoWarehouse> {
    std::path::absolute(folder).map(|folder| Warehouse::folder(env, folder)).map_err(NoWarehouse::from)
}

/// Returns the catalog that `iceberg.catalog.url` names, if the key is set.
pub(super) fn outside_catalog(config: &Config, env: &Env) -> Result<Option<OutsideCatalog>, ConfigError> {
    if config.iceberg_catalog_url.is_empty() {
        return Ok(None);
    }
    let settings = OutsideCatalogSettings {
        url: config.iceberg_catalog_url.clone(),
        warehouse: config.iceberg_catalog_warehouse.clone(),
        namespace: config.iceberg_catalog_namespace.clone(),
        token: config.iceberg_catalog_token.clone(),
        credential: config.iceberg_catalog_credential.clone(),
        scope: config.iceberg_catalog_scope.clone(),
        token_url: config.iceberg_catalog_token_url.clone(),
        sigv4_service: config.iceberg_catalog_sigv4_service.clone(),
        sigv4_region: config.iceberg_catalog_sigv4_region.clone(),
        variables: environment(),
    };
    OutsideCatalog::new(env, settings).map(Some).map_err(|error| {
        let expected = format!("a REST catalog with valid iceberg.catalog.* keys ({error})");
        config.bad_value_error(
            "iceberg.catalog.url",
            &without_secrets(&config.iceberg_catalog_url),
            &expected,
        )
    })
}
