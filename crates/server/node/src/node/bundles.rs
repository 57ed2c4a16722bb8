//! Starts bundles and proxies, and tells the stores which brokers are live.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use klamm_broker::{Broker, LocalShards};
use klamm_model::BrokerId;
use klamm_store_bundles::{BundlingBackend, WriterId};
use tokio::task::JoinSet;

use crate::{
    Config,
    process::NodeProcess,
    stores::{ReadOnlyStores, Stores},
};

fn writer_id(incarnation: [u8; 16]) -> WriterId {
    WriterId(u128::from_be_bytes(incarnation))
}

pub(super) fn start(
    config: &Config,
    stores: &Arc<Stores>,
    (broker, incarnation): (&Arc<Broker>, [u8; 16]),
    process: &Arc<NodeProcess>,
    shards: &LocalShards,
    tasks: &mut JoinSet<()>,
) {
    let staging = stores.staging().filter(|_| stores.plan.allows_read_replicas());
    warn_of_unused_keys(config, staging.is_some());
    let backends = stores.bundling_backends();
    if backends.is_empty() {
        return;
    }
    let log_lifetime_max = match config.klamm_erase_interval_ms {
        0 => Duration::MAX,
        ms => Duration::from_millis(ms),
    };
    let replica_stores = Arc::new(ReadOnlyStores(Arc::downgrade(stores)));
    let (has_rack, tail_bytes) = (!config.broker_rack.is_empty(), config.klamm_tail_bytes);
    let (replicas, id, process, shards) =
        (Arc::clone(&broker.replicas), broker.id(), Arc::clone(process), shards.clone());
    tasks.spawn(async move {
        backends.iter().for_each(|backend| {
            backend.start(writer_id(incarnation), log_lifetime_max, shards.held_clients().subscribe())
        });
        let live_writers = report_live_writers(&backends, &shards, id);
        let proxy = async move {
            let Some(staging) = staging else { return };
            process.staging.get_or_init(|| staging);
            if has_rack {
                replicas.run_read_replicas(replica_stores, tail_bytes).await;
            }
        };
        join(proxy, live_writers).await;
    });
}

/// While this broker is the controller, its stores delete the bundles of brokers that are not live.
async fn report_live_writers(backends: &[Arc<BundlingBackend>], shards: &LocalShards, id: BrokerId) {
    let mut changes = shards.image.changes();
    loop {
        for backend in backends {
            let image = shards.image.load();
            let live = image.brokers().filter(|broker| broker.is_live());
            let writers = live.map(|broker| writer_id(broker.registration.incarnation));
            backend.set_live_writers((image.controller() == Some(id)).then(|| writers.collect()));
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn warn_of_unused_keys(config: &Config, can_proxy: bool) {
    if config.klamm_zone_listeners.is_empty() && config.klamm_zone_subnets.is_empty() {
        return;
    }
    let why = if !can_proxy {
        "klamm.zone.* needs topics in an object store, and no index in SlateDB"
    } else if config.broker_rack.is_empty() {
        "klamm.zone.* is set, but this broker has no broker.rack"
    } else {
        return;
    };
    tracing::warn!(why, "the configuration may not do what is meant");
}
