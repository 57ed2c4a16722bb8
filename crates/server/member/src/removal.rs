//! The controller removes shards whose single replica is on a disk that is leaving or lost (`docs/adr/0040`).
//!
//! Both shard 0 and the disks record the removal of such a shard, in either order. If the disks record it first, the shard's records are
//! lost.

use std::time::Duration;

use klamm_cluster::{BrokerStatus, Cluster, Command};
use klamm_model::{BrokerId, Epoch, ShardId};
use klamm_shard::{Shard, ShardError};
use tokio::time::timeout;

use crate::common::MemberContext;

/// How long the disks may take to give up a shard. The request is retried at the next check.
const SHARD_GIVE_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes the next removal step for each single-replica shard whose disk is leaving or lost.
pub(crate) async fn advance_shard_removals(
    common: &MemberContext,
    cluster: &Shard<Cluster>,
) -> Result<(), ShardError> {
    let image = common.local_shards.image.load();
    let singles: Vec<ShardId> = image.shards().map(|(id, _)| id).filter(|id| id.is_single()).collect();
    for id in singles {
        let holder = sole_replica_broker(&image, id);
        if common.stores.is_given_up(id) || will_never_start(common, &image, id) {
            remove_lost_shard(common, cluster, id).await?;
        } else if let Some(holder) = holder.filter(|holder| common.stores.is_leaving(*holder)) {
            // Mark the broker as leaving, so that it gets no new partitions and no new shard.
            if let Some(broker) = image.broker(holder).filter(|broker| broker.status == BrokerStatus::Live) {
                let incarnation = broker.registration.incarnation;
                common.drained_for_removal.lock().insert(holder, incarnation);
                cluster
                    .submit_one(Command::SetBrokerStatus {
                        id: holder,
                        incarnation,
                        status: BrokerStatus::Leaving,
                    })
                    .await?;
            }
            let step = common.local_shards.image.load().next_evacuation_step(id);
            if let Some(command) = step {
                cluster.submit_one(command).await?;
                common.broker.controller.wake_controller_tasks();
                if common.local_shards.image.load().shard(id).is_none() {
                    tracing::info!(
                        shard = id.0,
                        broker = holder,
                        "an empty shard of a leaving broker is removed"
                    );
                }
            }
        }
    }
    let drained = common.drained_for_removal.lock().clone();
    for (id, incarnation) in drained.into_iter().filter(|(id, _)| !common.stores.is_leaving(*id)) {
        // Its removal has ended, or was cancelled.
        if !common.stores.was_removed(id)
            && image.broker(id).is_some_and(|broker| broker.status == BrokerStatus::Leaving)
        {
            cluster
                .submit_one(Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Live })
                .await?;
        }
        common.drained_for_removal.lock().remove(&id);
    }
    let removed: Vec<ShardId> = image.removed_shards().filter(|id| !common.stores.is_given_up(*id)).collect();
    for id in removed {
        let _ = timeout(SHARD_GIVE_UP_TIMEOUT, common.stores.give_up(id)).await;
    }
    Ok(())
}

/// Returns the broker with the shard's single replica. Without a replica, returns the shard's home, whose disk gets no new replica while it
/// is leaving.
fn sole_replica_broker(image: &Cluster, id: ShardId) -> Option<BrokerId> {
    let home = || image.brokers().map(|known| known.registration.id).find(|broker| id.has_home(*broker));
    image.replicas(id).first().map(|replica| replica.broker).or_else(home)
}

/// Returns whether a shard was never served, and its broker has left the cluster.
fn will_never_start(common: &MemberContext, image: &Cluster, id: ShardId) -> bool {
    let is_gone = match image.replicas(id).first() {
        Some(only) => image.broker(only.broker).is_none() && common.stores.was_removed(only.broker),
        None => !image.brokers().any(|known| id.has_home(known.registration.id)),
    };
    is_gone && image.shard(id).is_some_and(|shard| shard.epoch == Epoch(0))
}

async fn remove_lost_shard(
    common: &MemberContext,
    cluster: &Shard<Cluster>,
    id: ShardId,
) -> Result<(), ShardError> {
    let before = common.local_shards.image.load();
    cluster.submit_one(Command::RemoveShard { shard: id, is_lost: true }).await?;
    if common.local_shards.image.load().shard(id).is_some() {
        // The shard could not be removed, because all brokers are drained.
        return Ok(());
    }
    tracing::warn!(shard = id.0, "a shard is removed: the disk of its only replica is gone");
    for topic in before.topics() {
        let lost = topic.partitions.iter().enumerate().filter(|(_, partition)| partition.shard == id);
        let partitions: Vec<usize> = lost.map(|(index, _)| index).collect();
        if !partitions.is_empty() {
            tracing::warn!(
                topic = %topic.name,
                ?partitions,
                "the only replica of these partitions is lost; they begin again at offset 0"
            );
        }
    }
    common.broker.controller.wake_controller_tasks();
    Ok(())
}
