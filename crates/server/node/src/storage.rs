//! Inspects the stores from outside a broker. A broker may be running at the same time, unless it uses a local data directory. `cost`
//! measures what records cost in an object store, using the price lists in `prices`.

mod check;
pub mod cost;
pub mod prices;

use std::{path::PathBuf, time::Duration};

use klamm_env::Env;
pub use klamm_http::cost::estimate_cost;
use klamm_model::StorageClass;
use klamm_store::StorageCheck;
use tokio::time::timeout;

use crate::{
    Config, StoreError,
    stores::{OnUnreachable, StorePlan, Stores, connect, open, seed_listen_address, without_secrets},
};

/// The result of inspecting one shard's stores.
#[derive(Debug)]
pub struct ShardReport {
    /// The id of the shard.
    pub shard: u32,
    /// The shard's role, such as `metadata` or `partitions (object)`.
    pub holds: String,
    /// The number of journal entries after the newest checkpoint.
    pub entries: u64,
    /// The result of checking the shard's segments.
    pub storage: StorageCheck,
}

/// How long to wait for a remote store that may be unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of probing a remote store.
#[derive(Debug)]
pub struct Reached {
    /// The store's URL, without secrets.
    pub url: String,
    /// The store's response time, or the error.
    pub took: Result<Duration, String>,
}

/// Returns the broker's local data directory, or `None` if it stores nothing on this machine's disks.
///
/// # Errors
/// If the configured stores are invalid.
pub fn folder(config: &Config) -> Result<Option<PathBuf>, StoreError> {
    Ok(StorePlan::of(config)?.folder())
}

/// Validates the configured stores and cluster, as a start does. It opens nothing.
///
/// # Errors
/// If no broker or seed would start with them.
pub fn check_plan(config: &Config) -> Result<(), StoreError> {
    if config.cluster_seed_only {
        seed_listen_address(config)?;
    } else {
        StorePlan::of(config)?;
    }
    Ok(())
}

/// Probes each remote store in the configuration to see whether it is reachable.
///
/// # Errors
/// If the configured stores are invalid.
pub async fn reach(config: &Config, env: &Env) -> Result<Vec<Reached>, StoreError> {
    let mut all = Vec::new();
    for url in StorePlan::of(config)?.remote_urls() {
        let started_at = env.clock.monotonic();
        let took = match timeout(PROBE_TIMEOUT, open(&url)).await {
            Ok(Ok(_)) => Ok(env.clock.monotonic() - started_at),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {} s", PROBE_TIMEOUT.as_secs())),
        };
        all.push(Reached { url: without_secrets(&url), took });
    }
    Ok(all)
}

/// Whether the configuration keeps records in an object store.
pub fn has_object_store(config: &Config) -> bool {
    StorePlan::of(config).is_ok_and(|plan| plan.classes().contains(&StorageClass::Object))
}

/// Inspects every durable shard, and compares it with the metadata.
///
/// # Errors
/// If a store can't be opened or is not the cluster's, or a shard can't be read.
pub async fn check(config: &Config, env: &Env) -> Result<Vec<ShardReport>, StoreError> {
    let plan = StorePlan::of(config)?;
    let stores = Stores::open(env, plan, config, OnUnreachable::GiveUp, &connect).await?;
    let reports = Box::pin(check::check_shards(&stores)).await;
    stores.close().await;
    reports
}
