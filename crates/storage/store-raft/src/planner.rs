//! Reads and revises the stored placement (`docs/adr/0086`). Any broker may revise it: each version is put only if it is absent.

use std::{collections::BTreeSet, io::ErrorKind, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_model::{BrokerId, ShardId};
use klamm_store::{StorageError, flatten};
use klamm_store_remote::Failure;
use tokio::time::timeout;

use crate::{
    Replicas,
    command::{Command, Outcome},
    directories::ReplicaDirectory,
    error::ReplicaError,
    group::{Group, indeterminate_failure},
    node::Node,
    placement::{
        policy::{DiskContents, Occasion, ShardDemand, Survey, revise},
        table::PlacementTable,
    },
    rpc::DescribeDisk,
};

/// A disk that takes longer to describe itself, or to complete a write, counts as down.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_millis(1500);
/// The free space that is assumed for a file system that does not report it.
const UNREPORTED_FREE_BYTES: u64 = 1 << 40;

/// One disk in a [`PlacementPlan`].
#[derive(Debug, Clone)]
pub struct PlannedDisk {
    /// The disk's broker.
    pub broker: BrokerId,
    /// The broker's rack.
    pub rack: String,
    /// The bytes of its replicas, and its free bytes. None if it does not respond.
    pub used_and_free_bytes: Option<(u64, u64)>,
    /// The bytes of its replicas after all moves.
    pub planned_bytes: u64,
    /// The replicas that it has yet to receive, each with its missing bytes.
    pub incoming: Vec<(ShardId, u64)>,
}

/// The result of a revision of the placement.
#[derive(Debug, Clone)]
pub struct PlacementPlan {
    /// The cluster's disks.
    pub disks: Vec<PlannedDisk>,
    /// The number of lost replicas that lack a quorum, a rack or space.
    pub stranded: usize,
}

impl Node {
    /// Loads a newer table, if this broker's replica of the metadata has one.
    pub(crate) async fn refresh_placement(&self) -> Result<(), Failure> {
        let Some(metadata) = self.running_group(ShardId::CLUSTER.0) else { return Ok(()) };
        while let Some((name, _)) =
            metadata.list(PlacementTable::names_of(self.placement().version + 1..u64::MAX)).pop()
        {
            let Some(value) = Box::pin(metadata.read_or_repair(self, &name, 0..u64::MAX)).await? else {
                continue;
            };
            let table = PlacementTable::decode(&flatten(value))
                .map_err(|error| indeterminate_failure(error.to_string()))?;
            let mut current = self.placement.lock();
            if table.version > current.version {
                *current = Arc::new(table);
            }
        }
        Ok(())
    }

    /// Returns a table that was current at some moment of this call.
    pub(crate) async fn current_placement(&self) -> Result<Arc<PlacementTable>, Failure> {
        self.metadata_replica()?.ensure_linearizable().await?;
        self.refresh_placement().await.map(|()| self.placement())
    }

    fn metadata_replica(&self) -> Result<Arc<Group>, Failure> {
        let metadata = self.running_group(ShardId::CLUSTER.0);
        metadata
            .ok_or_else(|| indeterminate_failure("this broker has no replica of the metadata yet".to_owned()))
    }

    /// Handles [`DescribeDisk`].
    pub(crate) async fn describe_disk(&self, disk: u64) -> Result<DiskContents, ReplicaError> {
        if disk != self.disk {
            return Err(ReplicaError::WrongDisk);
        }
        // Replicas take turns among the directories, so the fullest one limits them all.
        let mut free_bytes_min = u64::MAX;
        for ReplicaDirectory { folder, storage, .. } in &self.directories.all {
            storage.log.wait_for_pending_write().await?;
            free_bytes_min = free_bytes_min.min(match self.env.disk.space(folder).await {
                Err(error) if error.kind() == ErrorKind::Unsupported => UNREPORTED_FREE_BYTES,
                space => space?.usable.saturating_sub(self.free_bytes_min.get().map_or(0, |bytes| bytes())),
            });
        }
        let free_bytes = free_bytes_min.saturating_mul(self.directories.all.len() as u64);
        let replicas = self.running_groups().into_iter().map(|group| {
            let applied: u64 =
                group.machine.applied.lock().state.values.values().map(|value| value.bytes()).sum();
            let staged: u64 = group.staged.state.lock().values.values().map(|value| value.bytes()).sum();
            (group.id, (applied.max(staged), group.is_voter()))
        });
        Ok(DiskContents { free_bytes, replicas: replicas.collect() })
    }

    pub(crate) async fn survey(&self) -> Result<Survey, Failure> {
        let (_, nodes) = self.metadata_replica()?.applied_membership().unwrap_or_default();
        let calls = nodes.iter().map(|(disk, info)| async move {
            let contents = match *disk == self.disk {
                true => timeout(SURVEY_TIMEOUT, self.describe_disk(*disk)).await.ok()?.ok(),
                false => self.connections.call(DescribeDisk, *disk, info, disk, SURVEY_TIMEOUT).await.ok(),
            };
            Some((*disk, contents?))
        });
        let contents = join_all(Vec::from_iter(calls)).await.into_iter().flatten().collect();
        Ok(Survey {
            nodes,
            contents,
            founded: self.founded_shards().into_iter().map(|shard| shard.0).collect(),
        })
    }

    /// Returns false if another broker has stored this version first.
    async fn store_placement(self: &Arc<Self>, table: &PlacementTable) -> Result<bool, Failure> {
        let metadata = self.route(ShardId::CLUSTER.0).await?;
        let put = Command::Put { name: PlacementTable::name_of(table.version), value: vec![table.encode()] };
        if metadata.propose(put).await? != Outcome::Done || *self.current_placement().await? != *table {
            return Ok(false);
        }
        let earlier = metadata.list(PlacementTable::names_of(0..table.version)).await?;
        if !earlier.is_empty() {
            metadata
                .propose(Command::Delete { names: earlier.into_iter().map(|(name, _)| name).collect() })
                .await?;
        }
        Ok(true)
    }
}

impl Replicas {
    /// Keeps the placement out of the free space below which this disk refuses records. Only the first call has an effect.
    pub fn reserve_free_bytes(&self, bytes: impl Fn() -> u64 + Send + Sync + 'static) {
        self.node.free_bytes_min.get_or_init(|| Box::new(bytes));
    }

    /// Returns the brokers that have a disk in the cluster.
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        self.node
            .known_cluster()
            .iter()
            .flat_map(|cluster| cluster.nodes.values())
            .map(|info| info.broker)
            .collect()
    }

    /// Returns whether the stored placement lacks one of these shards.
    pub fn lacks_placement(&self, shards: &[ShardDemand]) -> bool {
        let table = self.node.placement();
        shards.iter().any(|shard| !shard.id.is_single() && !table.groups.contains_key(&shard.id.0))
    }

    /// Returns whether a disk has joined, is leaving, is lost or has returned since the last revision.
    pub fn have_disks_changed(&self, occasion: &Occasion) -> bool {
        let (table, cluster) = (self.node.placement(), self.node.known_cluster());
        cluster.is_some_and(|cluster| {
            !table.covers(&cluster.nodes) || occasion.lost_disks(&table, &cluster.nodes)[0] != table.lost
        })
    }

    /// Plans the placement of these shards, and stores it unless this is a preview.
    ///
    /// # Errors
    /// If the metadata's replicas do not respond.
    #[klamm_env::boxed]
    pub async fn revise_placement(
        &self,
        shards: &[ShardDemand],
        occasion: &Occasion,
        is_preview: bool,
    ) -> Result<PlacementPlan, StorageError> {
        loop {
            let table = self.node.current_placement().await?;
            let survey = self.node.survey().await?;
            let (mut next, stranded) = klamm_env::busy(|| revise(&table, &survey, shards, occasion));
            if !is_preview && next != *table {
                next.version += 1;
                if !self.node.store_placement(&next).await? {
                    continue;
                }
                for disk in next.lost.difference(&table.lost) {
                    tracing::warn!(
                        broker = survey.nodes[disk].broker,
                        "a broker has been gone for too long; others get its replicas"
                    );
                }
            }
            return Ok(PlacementPlan { disks: planned_disks(&next, &survey), stranded });
        }
    }
}

pub(crate) fn planned_disks(table: &PlacementTable, survey: &Survey) -> Vec<PlannedDisk> {
    let mut disks = Vec::from_iter(survey.nodes.iter().map(|(id, info)| {
        let contents = survey.contents.get(id);
        let placed = table.groups.iter().filter(|(_, disks)| disks.contains(id)).map(|(group, _)| *group);
        let fixed = contents
            .iter()
            .flat_map(|disk| disk.replicas.keys())
            .filter(|group| !table.groups.contains_key(group));
        let incoming = placed.clone().filter(|group| survey.founded.contains(group)).filter_map(|group| {
            let (bytes, is_voter) = contents?.replicas.get(&group).copied().unwrap_or_default();
            (!is_voter).then(|| (ShardId(group), survey.bytes_of(group) - bytes))
        });
        PlannedDisk {
            broker: info.broker,
            rack: info.rack.clone(),
            used_and_free_bytes: contents.map(|disk| (disk.bytes(), disk.free_bytes)),
            planned_bytes: placed.chain(fixed.copied()).map(|group| survey.bytes_of(group)).sum(),
            incoming: incoming.collect(),
        }
    }));
    disks.sort_by_key(|disk| disk.broker);
    disks
}
