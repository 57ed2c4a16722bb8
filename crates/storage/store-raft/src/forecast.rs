//! The facts by which a stop or a removal is judged (`docs/adr/0104`): which disks take writes now, and where the replicas would be.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use klamm_model::{BrokerId, ShardId};
use klamm_peer::PeerError;
use klamm_store::StorageError;
use tokio::time::timeout;

use crate::{
    Replicas,
    advisor::Advisor,
    error::{MembershipError, ReplicaError},
    node::Node,
    placement::{
        NodeInfo, place_metadata_voters,
        policy::{Occasion, ShardDemand, revise},
    },
    planner::{PlannedDisk, SURVEY_TIMEOUT, planned_disks},
    rpc::ProbeDisk,
};

const PROBE_FILE: &str = "write-probe";

/// The cluster after a broker has left it.
#[derive(Debug, Clone)]
pub struct RemovalForecast {
    /// The brokers that would have each shard's replicas, for the shards that lose one.
    pub replicas: BTreeMap<ShardId, BTreeSet<BrokerId>>,
    /// The disks, with the replicas that they would receive.
    pub disks: Vec<PlannedDisk>,
}

impl Node {
    /// Handles [`ProbeDisk`]: completes a pending write of each directory's log, and then writes and syncs a file there.
    pub(crate) async fn probe_disk(self: &Arc<Self>, disk: u64) -> Result<(), ReplicaError> {
        if disk != self.disk {
            return Err(ReplicaError::WrongDisk);
        }
        // The task outlives its caller, so a disk that hangs holds only one probe.
        let (node, turn) = (Arc::clone(self), Arc::clone(&self.probe_lock).lock_owned().await);
        let probe = tokio::spawn(async move {
            let _turn = turn;
            for directory in &node.directories.all {
                directory.storage.log.wait_for_pending_write().await?;
            }
            for path in node.directories.all.iter().map(|directory| directory.folder.join(PROBE_FILE)) {
                node.env.disk.replace(&path, PROBE_FILE.as_bytes()).await?;
                node.env.disk.remove(&path).await?;
            }
            Ok(())
        });
        probe.await?
    }

    pub(crate) async fn takes_writes(self: &Arc<Self>, disk: u64, info: &NodeInfo) -> bool {
        if disk == self.disk {
            return matches!(timeout(SURVEY_TIMEOUT, self.probe_disk(disk)).await, Ok(Ok(())));
        }
        match self.connections.call(ProbeDisk, disk, info, &disk, SURVEY_TIMEOUT).await {
            Ok(takes_writes) => takes_writes,
            // The broker runs 0.1.4.
            Err(error) => matches!(error, PeerError::Refused(_)),
        }
    }

    /// Fails if the advisor objects to the removal of a disk that has not begun to leave.
    pub(crate) async fn check_removal(&self, disk: u64) -> Result<(), ReplicaError> {
        let cluster = self.cluster().await?;
        let mut staying = cluster.nodes.iter().filter(|(_, info)| !info.is_leaving);
        let (Some((_, info)), Some(advisor)) =
            (staying.find(|(other, _)| **other == disk), self.advisor.get())
        else {
            return Ok(());
        };
        let objections = advisor.objections(info.broker).await;
        if objections.is_empty() {
            Ok(())
        } else {
            Err(MembershipError::HarmfulRemoval(info.broker, objections).into())
        }
    }
}

impl Replicas {
    /// Lets `advisor` refuse removals, and describe the shards. Only the first call has an effect.
    pub fn set_advisor(&self, advisor: Box<dyn Advisor>) {
        self.node.advisor.get_or_init(|| advisor);
    }

    /// Returns the brokers whose disks fail to complete a write now.
    #[klamm_env::boxed]
    pub async fn unproven_brokers(&self) -> BTreeSet<BrokerId> {
        let nodes = self.node.known_cluster().map(|cluster| cluster.nodes.clone()).unwrap_or_default();
        let probes =
            nodes.iter().map(async |(disk, info)| (info.broker, self.node.takes_writes(*disk, info).await));
        let probed = join_all(Vec::from_iter(probes)).await;
        // A broker has two disks while its new one replaces the old one.
        let unproven = probed.iter().filter(|(broker, _)| !probed.contains(&(*broker, true)));
        unproven.map(|(broker, _)| *broker).collect()
    }

    /// Plans the placement of these shards without a broker.
    ///
    /// # Errors
    /// If the metadata's replicas do not respond.
    #[klamm_env::boxed]
    pub async fn forecast_removal(
        &self,
        shards: &[ShardDemand],
        broker: BrokerId,
    ) -> Result<RemovalForecast, StorageError> {
        let (table, mut survey) = (self.node.current_placement().await?, self.node.survey().await?);
        let before = survey.nodes.clone();
        survey.nodes.values_mut().for_each(|info| info.is_leaving |= info.broker == broker);
        let (next, _) = klamm_env::busy(|| revise(&table, &survey, shards, &Occasion::Change));
        let brokers = |disks: BTreeSet<u64>| {
            BTreeSet::from_iter(disks.iter().filter_map(|disk| Some(before.get(disk)?.broker)))
        };
        let replicas_max = survey.founded.iter().map(|id| ShardId(*id).replicas()).max().unwrap_or(0);
        let voters = brokers(place_metadata_voters(&survey.nodes, replicas_max, &next.lost));
        let moving =
            shards.iter().map(|shard| shard.id).filter(|id| *id != ShardId::CLUSTER && !id.is_single());
        let moving = moving.filter(|id| brokers(table.disks_of(&before, id.0)).contains(&broker));
        let replicas = moving.map(|id| (id, brokers(next.disks_of(&survey.nodes, id.0))));
        Ok(RemovalForecast {
            replicas: replicas.chain([(ShardId::CLUSTER, voters)]).collect(),
            disks: planned_disks(&next, &survey),
        })
    }
}
