//! Inspects what the stores hold, from outside of a broker. A broker may run meanwhile, unless it keeps its files in
//! a folder. `cost` measures what records cost in an object store, by the price lists in `prices`.

pub mod cost;
pub mod prices;

use std::{path::PathBuf, time::Duration};

use klamm_broker::Coordinators;
use klamm_cluster::{Cluster, ShardRole};
use klamm_env::Env;
use klamm_model::ShardId;
use klamm_shard::{FollowError, Inspected, inspect, inspect_partitions};
use klamm_store::StorageCheck;
use tokio::time::timeout;

use crate::{
    Config, StoreError,
    stores::{Patience, Plan, Stores, connect, open, seed_address, without_secrets},
};

/// A shard and what it has in its stores.
#[derive(Debug)]
pub struct ShardReport {
    /// The shard.
    pub shard: u32,
    /// What it is for, such as `metadata` or `partitions (object)`.
    pub holds: String,
    /// How many entries its journal has behind the newest checkpoint.
    pub entries: u64,
    /// Its segments.
    pub storage: StorageCheck,
}

/// For a store that may not be there.
const PATIENCE: Duration = Duration::from_secs(10);

/// A store that is not on this machine.
#[derive(Debug)]
pub struct Reached {
    /// Its URL, without secrets.
    pub url: String,
    /// How long its answer took, or what is wrong.
    pub took: Result<Duration, String>,
}

/// The folder of this machine in which a broker keeps something; None if it keeps everything elsewhere.
///
/// # Errors
/// If the configuration names a store that there is not.
pub fn folder(config: &Config) -> Result<Option<PathBuf>, StoreError> {
    Ok(Plan::of(config)?.folder())
}

/// Checks the stores and the cluster that a configuration names, as a start does. It opens nothing.
///
/// # Errors
/// If no broker or seed would start with them.
pub fn check_plan(config: &Config) -> Result<(), StoreError> {
    if config.cluster_seed_only {
        seed_address(config)?;
    } else {
        Plan::of(config)?;
    }
    Ok(())
}

/// Asks each store that is not on this machine whether it is there.
///
/// # Errors
/// If the configuration names a store that there is not.
pub async fn reach(config: &Config, env: &Env) -> Result<Vec<Reached>, StoreError> {
    let mut all = Vec::new();
    for url in Plan::of(config)?.remote_urls() {
        let began = env.clock.monotonic();
        let took = match timeout(PATIENCE, open(&url)).await {
            Ok(Ok(_)) => Ok(env.clock.monotonic() - began),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {} s", PATIENCE.as_secs())),
        };
        all.push(Reached { url: without_secrets(&url), took });
    }
    Ok(all)
}

/// Inspects every shard whose data outlives a process.
///
/// # Errors
/// If a store can't be opened, or a shard can't be read.
pub async fn check(config: &Config, env: &Env) -> Result<Vec<ShardReport>, StoreError> {
    let plan = Plan::of(config)?;
    let stores = Stores::open(env, plan, config, Patience::GiveUp, &connect).await?;
    let unreadable = |shard: ShardId| {
        move |error: FollowError| StoreError::Refused(format!("shard {shard} can't be read: {error}"))
    };
    fn report<M>(shard: ShardId, holds: String, found: Inspected<M>) -> ShardReport {
        ShardReport { shard: shard.0, holds, entries: found.entries, storage: found.storage }
    }
    let id = ShardId::CLUSTER;
    let found = inspect::<Cluster>(&stores.meta(id).await?).await.map_err(unreadable(id))?;
    klamm_member::Stores::verify(&stores, &found.machine)
        .await
        .map_err(|error| StoreError::Refused(error.0))?;
    let shards: Vec<_> = found.machine.shards().collect();
    let mut reports = vec![report(id, "metadata".to_owned(), found)];
    for (id, shard) in shards {
        reports.push(match shard.role {
            ShardRole::Groups => {
                let found = inspect::<Coordinators>(&stores.meta(id).await?).await.map_err(unreadable(id))?;
                report(id, "groups".to_owned(), found)
            }
            ShardRole::Partitions(class) if class.is_durable() => {
                let Some(store) = stores.log(id, class).await? else { continue };
                let found = inspect_partitions(&store).await.map_err(unreadable(id))?;
                report(id, format!("partitions ({})", class.name()), found)
            }
            ShardRole::Partitions(_) => continue,
        });
    }
    stores.close().await;
    Ok(reports)
}
