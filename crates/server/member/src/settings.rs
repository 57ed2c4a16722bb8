//! A member's settings, and the trait through which it opens stores.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use klamm_cluster::{Cluster, Command, Endpoint, ShardRole, StoreBindings};
use klamm_env::SteadyClock;
use klamm_evidence::{JournalEnds, OpenError, VerifyError};
use klamm_group::GroupConfig;
use klamm_model::{BrokerId, Epoch, FormatLevel, ShardId, Slot, StorageClass};
use klamm_shard::RecordsMemory;
use klamm_store::{Pace, Replication, ShardStore};

/// This broker's settings for cluster membership.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The broker's id (`node.id`), or `None` to reuse its previous id or get a new one.
    pub id: Option<BrokerId>,
    /// The number of brokers that try to become the controller before this one, if all start at the same time.
    pub turn: u32,
    /// The host that is advertised to clients.
    pub host: String,
    /// The port that is advertised to clients.
    pub port: u16,
    /// The advertised endpoint of each listener, if the broker has several.
    pub listeners: Vec<Endpoint>,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
    /// The addresses (`host:port`) on which to listen for other brokers, if the stores are shared. The first free one is used.
    pub peer_listen: Vec<String>,
    /// The host at which other brokers reach this one.
    pub peer_host: String,
    /// The broker's software version, with the format levels that it supports ([`klamm_cluster::version_with_levels`]).
    pub version: String,
    /// The format level at which a new cluster starts.
    pub initial_format_level: FormatLevel,
    /// The storage classes of the broker's stores, with the default first.
    pub classes: Vec<StorageClass>,
    /// The minimum number of shards of each durable storage class (`klamm.shards.min`).
    pub shards_min: usize,
    /// The number of shards per live broker for each durable storage class (`klamm.shards.per.broker`).
    pub shards_per_broker: BTreeMap<StorageClass, usize>,
    /// Whether the first listener needs TLS or SASL.
    pub is_secured: bool,
    /// The size at which a journal file is complete, in bytes.
    pub file_bytes: u64,
    /// How long segments that no checkpoint refers to are kept (`klamm.sweep.grace.ms`).
    pub sweep_grace: Duration,
    /// How long a broker, a link or a disk may be silent before shards move (`klamm.fencing.timeout.ms`).
    pub fencing_timeout: Duration,
    /// The size of each shard's in-memory tail of newest records, in bytes.
    pub tail_bytes: usize,
    /// The memory budget that all shards share for their newest records.
    pub records_memory: RecordsMemory,
    /// The broker's clock, which the cluster corrects.
    pub clock: Arc<SteadyClock>,
    /// The configuration of the group coordinators.
    pub groups: GroupConfig,
}

impl Settings {
    /// Returns the commands that add the shards that the cluster lacks: some for each live broker, and spares for future brokers. An
    /// in-memory shard loses its records when it moves, so each broker has only one.
    pub(crate) fn missing_shards(&self, cluster: &Cluster, stores: &dyn Stores) -> Vec<Command> {
        let live = cluster.brokers().filter(|broker| broker.is_live()).count();
        let mut commands = Vec::new();
        for class in &self.classes {
            let mut wanted = cluster.shards_needed(*class);
            if class.is_durable() {
                let per_broker = self.shards_per_broker.get(class).copied().unwrap_or(1);
                wanted = stores.shards_needed(*class, wanted.max(self.shards_min).max(live * per_broker));
            }
            // Each command adds one shard.
            commands.extend(
                (cluster.unhomed_shards(*class).count()..wanted)
                    .map(|_| Command::EnsureShards(*class, wanted)),
            );
        }
        commands.extend(cluster.missing_homed_shards());
        commands
    }
}

/// The acceptable differences between a broker's stores and those that the metadata records.
#[derive(Debug, Default)]
pub struct StoreComparison {
    /// The stores that the controller has to record.
    pub unrecorded: StoreBindings,
    /// Describes a store that is a copy or a replacement of the recorded one. No broker may still use that one.
    pub moved: Option<OpenError>,
    /// True if the object store of the class `tiered` did not respond, or the journal store can't be recorded yet.
    pub is_partial: bool,
}

/// How a shard whose journal belongs into `store.journal` is taken over and written (`docs/adr/0095`).
#[derive(Debug, Clone, Copy)]
pub struct JournalPolicy {
    /// An owner with a higher epoch writes to that store.
    pub epoch_above: Epoch,
    /// The pace of such an owner.
    pub pace: Pace,
}

/// The stores that get an end mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkScope {
    /// All of them.
    AllStores,
    /// All but the store of the metadata.
    OtherStores,
}

/// The replication over the brokers' own disks.
#[async_trait]
pub trait Disks: Send + Sync {
    /// Chooses the disks of new shards, before their first use. If that fails, a hash chooses.
    async fn place_new_shards(&self, cluster: &Cluster);
    /// Names the brokers that should lead the Raft groups.
    fn set_serving_brokers(&self, brokers: BTreeSet<BrokerId>);
    /// Returns the monotonic time since which this broker's disk has completed none of its pending writes.
    fn stalled_since(&self) -> Option<Duration>;
    /// Returns the Raft groups that this broker leads and that commit nothing, each with the monotonic time at which that began.
    fn stalled_groups(&self) -> Vec<(ShardId, Duration)>;
    /// Returns whether this broker's disk is below its minimum of free space.
    fn is_full(&self) -> bool;
    /// Returns whether this broker has started without one of its data directories.
    fn has_failed_directory(&self) -> bool;
    /// Returns whether the metadata has ever gone on from a minority of its replicas.
    fn was_metadata_rescued(&self) -> bool;
}

/// Opens the stores of shards, and reports on their state.
#[async_trait]
pub trait Stores: Send + Sync + 'static {
    /// Opens the store of the metadata shard, or of a group shard.
    async fn meta(&self, shard: ShardId) -> Result<ShardStore, OpenError>;
    /// Opens the store of a partition shard. Returns `None` if no store of this class is configured.
    async fn log(&self, shard: ShardId, class: StorageClass) -> Result<Option<ShardStore>, OpenError>;
    /// Returns whether other brokers can reach the metadata's store.
    fn are_shared(&self) -> bool;
    /// Probes all remote stores, and names one that does not work for this broker. Waits a few seconds at most.
    async fn find_unreachable(&self) -> Option<String>;
    /// Returns the brokers' own disks, if they replicate shards.
    fn disks(&self) -> Option<&dyn Disks>;
    /// Checks that a starting broker's stores are the cluster's, and have its shards. It is called before anything is written.
    async fn verify(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError>;
    /// Checks the stores' labels against each other, because the metadata can't be read. Returns their cluster's id.
    async fn verify_without_metadata(&self) -> Result<Option<[u8; 16]>, VerifyError>;
    /// Compares the stores' labels with the metadata.
    async fn compare(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError>;
    /// Like [`Self::compare`], and labels the stores that have no label.
    async fn label(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError>;
    /// Checks that the remote stores of a running broker still have its cluster's labels.
    async fn recheck_labels(&self, cluster: &Cluster) -> Result<(), VerifyError>;
    /// Returns the highest end marks in the stores.
    async fn marked_ends(&self, cluster: &Cluster) -> Result<JournalEnds, VerifyError>;
    /// Writes end marks, and deletes those that they pass.
    async fn mark_ends(
        &self,
        cluster: &Cluster,
        ends: &JournalEnds,
        scope: MarkScope,
    ) -> Result<(), VerifyError>;
    /// Returns the policy for the shards of a role, once the cluster has a journal store for them. Shard 0 counts as a group shard.
    fn journal_policy(&self, cluster: &Cluster, role: ShardRole) -> Option<JournalPolicy>;
    /// Shows the controller that this run of the broker has a journal store which the cluster does not use yet.
    async fn announce(&self, cluster: &Cluster, incarnation: [u8; 16]) -> Result<(), VerifyError>;
    /// Marks in an object store how far this broker's journals have reached in the journal store.
    async fn mark_progress(&self, cluster: &Cluster, ends: &JournalEnds) -> Result<(), VerifyError>;
    /// Describes a store that may be a copy, and whose mark of shard 0 is below `slot`. The metadata's own store gets no such marks.
    async fn find_unmarked_store(&self, cluster: &Cluster, slot: Slot)
    -> Result<Option<String>, VerifyError>;
    /// Returns whether this broker reaches a store at another URL than the recorded one, where a copy may be.
    fn has_other_url(&self, cluster: &Cluster) -> bool;
    /// Returns whether the broker has a durable store or directory besides that of the metadata.
    fn has_other_stores(&self) -> bool;
    /// Returns whether the broker depends on an object store or a database.
    fn has_remote(&self) -> bool;
    /// Returns the number of shards that a storage class needs so that each of its directories gets its share of `wanted`.
    fn shards_needed(&self, _class: StorageClass, wanted: usize) -> usize {
        wanted
    }
    /// Returns a shard's replication, whichever broker owns it, or `None` unless the shard is stored on the brokers' own disks.
    fn replication(&self, _shard: ShardId, _role: ShardRole) -> Option<Arc<dyn Replication>> {
        None
    }
    /// Returns the brokers that should have a shard's replicas. Empty unless the shard is stored on the brokers' own disks.
    fn placement(&self, _shard: ShardId, _role: ShardRole) -> Vec<BrokerId> {
        Vec::new()
    }
    /// Returns whether the stores are the brokers' own disks, and the given broker's disk was removed from them.
    fn was_removed(&self, _broker: BrokerId) -> bool {
        false
    }
    /// Returns whether the stores are the brokers' own disks, and the given broker's disk is being removed from them.
    fn is_leaving(&self, _broker: BrokerId) -> bool {
        false
    }
    /// Returns whether the disks have given up a shard with a single replica.
    fn is_given_up(&self, _shard: ShardId) -> bool {
        false
    }
    /// Asks the disks to give up a shard with a single replica, so that its disk can leave.
    async fn give_up(&self, _shard: ShardId) {}
}
