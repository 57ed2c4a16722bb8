//! Offline repairs of the stores in a configuration (`docs/operate/recovery.md`). Each function only reads, and returns a
//! [`Repair`] that the caller can inspect and apply.

use std::sync::Arc;

use klamm_env::Env;
use klamm_model::StorageClass;
use klamm_recovery::Layout;
pub use klamm_recovery::{RecoveryError, Repair, Report};

use crate::{
    Config,
    stores::{OnUnreachable, StoreLocation, StorePlan, Stores, connect},
};

fn plan_of(config: &Config) -> Result<StorePlan, RecoveryError> {
    StorePlan::of(config).map_err(|error| RecoveryError::Stores(error.to_string()))
}

/// Plans the salvage of a single broker's data directories, or of a cluster's remote stores. Returns `None` if nothing is damaged.
///
/// # Errors
/// If a store is in use, is on a cluster's own disks or was written by a later release, or if the stores are not those of one cluster.
pub async fn salvage(config: &Config, env: &Env) -> Result<Option<Repair>, RecoveryError> {
    let plan = plan_of(config)?;
    if let Some(cluster) = &plan.cluster {
        return Err(RecoveryError::Replicated(cluster.folder.clone()));
    }
    if plan.logs.iter().chain([&plan.meta]).any(|store| matches!(store, StoreLocation::Remote(..))) {
        let stores = Stores::open(env, plan, config, OnUnreachable::GiveUp, &connect).await;
        let stores = stores.map_err(|error| RecoveryError::Stores(error.to_string()))?;
        let peer_env = crate::certificates::between_brokers(env, config)
            .await
            .map_err(|error| RecoveryError::Stores(error.to_string()))?;
        return klamm_recovery::salvage_remote(&peer_env, Arc::new(stores)).await;
    }
    let unsupported = || {
        RecoveryError::Stores(format!(
            "{plan} can't be salvaged: a data directory must have its snapshots in it; restore a backup"
        ))
    };
    let StoreLocation::Folder(meta) = &plan.meta else { return Err(unsupported()) };
    if plan.index != plan.meta && !plan.logs.contains(&plan.index) {
        return Err(unsupported());
    }
    let layout = Layout { meta: meta.clone(), logs: plan.log_folders(), classes: plan.classes() };
    klamm_recovery::salvage(env, &layout).await
}

/// Plans the recovery of a cluster from this broker's disk alone. Returns `None` if its cluster has no other disk.
///
/// # Errors
/// If the directory is in use, belongs to a single broker or was written by a later release, or if the disk is damaged or lacks the
/// metadata.
pub async fn recover(config: &Config, env: &Env) -> Result<Option<Repair>, RecoveryError> {
    let plan = plan_of(&Config { cluster_data_dirs: String::new(), ..config.clone() })?;
    let is_replicated = |location: &StoreLocation| location.class() == StorageClass::Replicated;
    let data = match (&plan.cluster, &plan.meta) {
        (Some(cluster), meta) if is_replicated(meta) && is_replicated(&plan.index) => &cluster.folder,
        // The operator may omit the cluster's flags, so the plan then looks like a single broker's.
        (None, StoreLocation::Folder(folder)) => folder,
        _ => {
            return Err(RecoveryError::Stores(format!(
                "{plan} can't be recovered: only a cluster that keeps its metadata and its snapshots on its own disks can"
            )));
        }
    };
    let is_tiered = plan.classes()[0] == StorageClass::Tiered;
    let class = if is_tiered { StorageClass::Tiered } else { StorageClass::Replicated };
    klamm_recovery::recover(env, data, &config.further_data_directories(), class).await
}
