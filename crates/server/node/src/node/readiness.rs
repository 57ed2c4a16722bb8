//! Keeps a broker unready until its replicas have caught up after its start. It does not become unready again when other brokers stop.

use klamm_broker::LocalShards;
use klamm_cluster::ShardRole;
use klamm_model::ShardId;
use tokio::task::JoinSet;

use crate::stores::Stores;

/// Marks all replicated shards as catching up, and spawns a task for each that clears the mark when its replica has caught up.
pub(super) fn track_replica_catch_up(stores: &Stores, parts: &LocalShards, tasks: &mut JoinSet<()>) {
    let (image, meta) = (parts.image.load(), stores.plan.meta.class());
    let shards = image.shards().map(|(id, shard)| match shard.role {
        ShardRole::Partitions(class) => (id, class),
        ShardRole::Groups => (id, meta),
    });
    for (id, class) in shards.chain([(ShardId::CLUSTER, meta)]) {
        let Some(caught_up) = stores.caught_up(id, class) else { continue };
        parts.set_catching_up(id, true);
        let parts = parts.clone();
        tasks.spawn(async move {
            caught_up.await;
            parts.set_catching_up(id, false);
        });
    }
}
