//! Connects the replicas on the brokers' disks with the cluster's metadata, which says what to place and which brokers are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use klamm_broker::{
    Broker, LocalShards,
    operations::{DiskPlan, PlacementAction, Removal, ReplicaPlacement, Verdict, WriteProof},
};
use klamm_cluster::{Cluster, ShardRole};
use klamm_env::{Backoff, Clock, LogLimit};
use klamm_member::Disks;
use klamm_model::{BrokerId, Reconciled, Reconciliation, ShardId};
use klamm_peer::phase;
use klamm_store::StorageError;
use klamm_store_raft::{Advisor, Occasion, PlannedDisk, RemovalForecast, ShardDemand, ShardFacts};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{STORE_CHECK_TIMEOUT, Stores};

/// How often the controller measures the disks, unless one joins, leaves or is lost.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
const SURVEY_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long a removal waits for brokers that have just joined or returned.
const CATCH_UP_WAIT: Duration = Duration::from_secs(8);
const FIRST_PLACEMENT_ATTEMPTS: u32 = 10;

impl Stores {
    /// Returns the replicated shards.
    fn demand(&self, cluster: &Cluster) -> Vec<ShardDemand> {
        let replicated = cluster.shards().filter(|(_, shard)| self.replicas_for(shard.role).is_some());
        replicated
            .map(|(id, shard)| ShardDemand {
                id,
                partitions: (shard.role != ShardRole::Groups).then_some(shard.partitions),
                owner: shard.owner,
                pin: cluster.pin_of(id),
            })
            .collect()
    }
}

#[async_trait]
impl Disks for Stores {
    async fn place_new_shards(&self, cluster: &Cluster) {
        let shards = self.demand(cluster);
        let Some(replicas) = self.replicas.as_ref().filter(|replicas| replicas.lacks_placement(&shards))
        else {
            return;
        };
        // Without a table, the first shards of a new cluster are placed by their hashes, and may have to move later.
        let attempts = if cluster.shards().any(|(_, shard)| shard.owner.is_some()) {
            1
        } else {
            FIRST_PLACEMENT_ATTEMPTS
        };
        for attempt in 1..=attempts {
            match replicas.revise_placement(&shards, &Occasion::Change, false).await {
                Ok(_) => return,
                Err(_) if attempt < attempts => sleep(Backoff::BROKER.delay(attempt)).await,
                Err(error) => tracing::info!(%error, "new shards are placed by their hashes"),
            }
        }
    }

    fn set_serving_brokers(&self, brokers: BTreeSet<BrokerId>) {
        if let Some(replicas) = &self.replicas {
            replicas.set_serving_brokers(brokers);
        }
    }

    fn stalled_groups(&self) -> Vec<(ShardId, Duration)> {
        self.replicas.iter().flat_map(|replicas| replicas.stalled_groups()).collect()
    }

    fn is_full(&self) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.is_disk_full())
    }

    fn was_metadata_rescued(&self) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.was_metadata_rescued())
    }

    fn has_failed_directory(&self) -> bool {
        self.failed_replica_folders() > 0
    }

    fn stalled_since(&self) -> Option<Duration> {
        self.replicas.as_ref()?.stalled_since()
    }
}

#[async_trait]
impl ReplicaPlacement for Stores {
    fn is_departing(&self, broker: BrokerId) -> bool {
        self.replicas
            .as_ref()
            .is_some_and(|replicas| replicas.is_leaving(broker) || replicas.lacks_broker(broker))
    }

    async fn plan(&self, cluster: &Cluster, action: PlacementAction) -> Result<Vec<DiskPlan>, StorageError> {
        let Some(replicas) = &self.replicas else { return Ok(Vec::new()) };
        let occasion = match action {
            PlacementAction::Describe => Occasion::Change,
            PlacementAction::Preview | PlacementAction::Balance => Occasion::Balance,
            PlacementAction::Cancel => Occasion::Cancel,
        };
        let plan = replicas.revise_placement(&self.demand(cluster), &occasion, !action.is_change()).await?;
        Ok(plan.disks.into_iter().map(disk_plan).collect())
    }
}

#[async_trait]
impl WriteProof for Stores {
    async fn are_remote_stores_working(&self) -> bool {
        let name = format!("write-probe/{:016x}", self.env.entropy.u64());
        let probes = self.backends_with_journals().map(async |(_, backend)| {
            let (blobs, names) = (backend.blobs(), [name.clone()]);
            let probe = async {
                blobs.put(&name, vec![Bytes::from_static(&[0])]).await.and(blobs.delete(&names).await)
            };
            matches!(timeout(STORE_CHECK_TIMEOUT, probe).await, Ok(Ok(())))
        });
        join_all(Vec::from_iter(probes)).await.into_iter().all(|has_passed| has_passed)
    }

    async fn unproven_brokers(&self) -> BTreeSet<BrokerId> {
        match &self.replicas {
            Some(replicas) => replicas.unproven_brokers().await,
            None => BTreeSet::new(),
        }
    }
}

fn disk_plan(disk: PlannedDisk) -> DiskPlan {
    DiskPlan {
        broker: disk.broker,
        rack: disk.rack,
        bytes: disk.used_and_free_bytes.map(|(used, _)| used),
        free_bytes: disk.used_and_free_bytes.map(|(_, free)| free),
        planned_bytes: disk.planned_bytes,
        incoming: disk.incoming.into_iter().map(|(shard, bytes)| (shard.0, bytes)).collect(),
    }
}

/// Answers the replicas from the metadata, and has the broker judge a removal by the placement that would follow it.
struct BrokerAdvisor {
    clock: Arc<dyn Clock>,
    stores: Weak<Stores>,
    local_shards: LocalShards,
    broker: Weak<Broker>,
}

impl BrokerAdvisor {
    async fn judge(&self, id: BrokerId) -> Option<Result<Verdict, StorageError>> {
        let (stores, broker) = (self.stores.upgrade()?, self.broker.upgrade()?);
        let shards = stores.demand(&self.local_shards.image.load());
        let RemovalForecast { replicas, disks } =
            match stores.replicas.as_ref()?.forecast_removal(&shards, id).await {
                Ok(forecast) => forecast,
                Err(error) => return Some(Err(error)),
            };
        let removal = Removal { broker: id, replicas, disks: disks.into_iter().map(disk_plan).collect() };
        Some(Ok(broker.monitoring.may_remove(&removal).await))
    }
}

#[async_trait]
impl Advisor for BrokerAdvisor {
    async fn reconcile(&self, request: &Reconciliation) -> Reconciled {
        self.local_shards.reconcile(request).await
    }

    fn shards(&self) -> Vec<ShardFacts> {
        let (Some(stores), image) = (self.stores.upgrade(), self.local_shards.image.load()) else {
            return Vec::new();
        };
        let mut topics = BTreeMap::<ShardId, BTreeMap<String, Vec<u32>>>::new();
        for topic in image.topics() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                topics
                    .entry(partition.shard)
                    .or_default()
                    .entry(topic.name.to_string())
                    .or_default()
                    .push(index);
            }
        }
        let replicated = image.shards().filter(|(_, shard)| stores.replicas_for(shard.role).is_some());
        replicated
            .map(|(id, shard)| ShardFacts {
                id: id.0,
                epoch: shard.epoch.0,
                topics: topics.remove(&id).into_iter().flatten().collect(),
                has_groups: shard.role == ShardRole::Groups,
                replicas: image.replicas(id).iter().map(|replica| replica.broker).collect(),
                in_sync: Some(image.in_sync(image.replicas(id)).collect()),
            })
            .collect()
    }

    async fn objections(&self, id: BrokerId) -> Vec<String> {
        let deadline = self.clock.monotonic() + CATCH_UP_WAIT;
        loop {
            return match self.judge(id).await {
                Some(Ok(verdict)) if !verdict.blockers.is_empty() && self.clock.monotonic() < deadline => {
                    sleep(SURVEY_INTERVAL_MIN).await;
                    continue;
                }
                Some(Ok(Verdict { blockers, outages })) => [blockers, outages].concat(),
                Some(Err(error)) => vec![error.to_string()],
                None => vec!["the broker that was asked is stopping".to_owned()],
            };
        }
    }
}

/// Offers the placement to operators, and revises it whenever this broker is the controller.
pub(crate) fn start_placement(
    stores: &Arc<Stores>,
    parts: &LocalShards,
    broker: &Arc<Broker>,
    tasks: &mut JoinSet<()>,
) {
    parts.set_write_proof(Arc::downgrade(stores) as _);
    if let Some(replicas) = &stores.replicas {
        let image = parts.image.clone();
        replicas.set_coordinator_shards(move |id| {
            image.load().shard(id).is_some_and(|shard| shard.role == ShardRole::Groups)
        });
        parts.set_replica_placement(Arc::downgrade(stores) as _);
        replicas.set_advisor(Box::new(BrokerAdvisor {
            clock: Arc::clone(&stores.env.clock),
            stores: Arc::downgrade(stores),
            broker: Arc::downgrade(broker),
            local_shards: parts.clone(),
        }));
        tasks.spawn(maintain_placement(Arc::downgrade(stores), parts.clone(), Arc::downgrade(broker)));
    }
}

async fn maintain_placement(stores: Weak<Stores>, parts: LocalShards, broker: Weak<Broker>) {
    let Some(clock) = stores.upgrade().map(|stores| Arc::clone(&stores.env.clock)) else { return };
    let (mut surveyed_at, log_limit) = (clock.monotonic(), LogLimit::once_per_minute());
    // All brokers keep these times, so that a new controller need not start them again.
    let mut changes = BTreeMap::<BrokerId, (bool, Duration)>::new();
    loop {
        sleep(phase::until_next_tick(&*clock)).await;
        let (image, now) = (parts.image.load(), clock.monotonic());
        let opened =
            stores.upgrade().and_then(|stores| Some((stores.replicas.clone()?, stores.demand(&image))));
        let (Some((replicas, shards)), Some(tunables)) =
            (opened, broker.upgrade().map(|broker| broker.configs.tunables()))
        else {
            return;
        };
        let last_change = |id: BrokerId| {
            let is_live = image.broker(id).is_some_and(|broker| broker.is_live());
            (
                id,
                changes
                    .get(&id)
                    .copied()
                    .filter(|(was_live, _)| *was_live == is_live)
                    .unwrap_or((is_live, now)),
            )
        };
        changes = replicas.brokers().into_iter().map(last_change).collect();
        if parts.cluster().is_err() || shards.is_empty() || now < surveyed_at + SURVEY_INTERVAL_MIN {
            continue;
        }
        let liveness = changes.iter().map(|(id, (is_live, since))| (*id, (*is_live, now - *since))).collect();
        let occasion = match tunables.is_in_maintenance {
            true => Occasion::Change,
            false => Occasion::Routine { liveness, repair_after: tunables.repair_after },
        };
        if now < surveyed_at + SURVEY_INTERVAL
            && !replicas.lacks_placement(&shards)
            && !replicas.have_disks_changed(&occasion)
        {
            continue;
        }
        surveyed_at = now;
        match replicas.revise_placement(&shards, &occasion, false).await {
            Ok(plan) if plan.stranded > 0 && log_limit.allows(now) => tracing::warn!(
                replicas = plan.stranded,
                "lost replicas can't be rebuilt; they need a quorum, and another broker with space in a suitable rack"
            ),
            Err(error) if log_limit.allows(now) => {
                tracing::warn!(%error, "the placement of the replicas can't be revised; trying again")
            }
            _ => {}
        }
    }
}
