//! Keeps a broker unready until its replicas have caught up after its start. It does not become unready again when other brokers stop.

use std::time::Duration;

use klamm_broker::LocalShards;
use klamm_cluster::ShardRole;
use klamm_model::{BrokerId, Replica, ShardId};
use tokio::{task::JoinSet, time::timeout};

use crate::stores::Stores;

/// How long a replica that has caught up waits until the metadata says so. A paused or leaderless one is never listed as in sync.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Marks all replicated shards as catching up, and spawns a task for each that clears the mark when its replica has caught up.
pub(super) fn track_replica_catch_up(
    own: BrokerId,
    stores: &Stores,
    parts: &LocalShards,
    tasks: &mut JoinSet<()>,
) {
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
            let mut changes = parts.image.changes();
            let is_listed_as_behind =
                || parts.image.load().replicas(id).contains(&Replica { broker: own, is_in_sync: false });
            let _ = timeout(LISTING_TIMEOUT, async {
                while is_listed_as_behind() && changes.changed().await.is_ok() {}
            })
            .await;
            parts.set_catching_up(id, false);
        });
    }
}
