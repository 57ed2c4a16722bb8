//! What a member is given.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use klamm_cluster::{Cluster, Command, Endpoint, ShardRole};
use klamm_env::SteadyClock;
use klamm_group::GroupConfig;
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
use klamm_shard::RecordsMemory;
use klamm_store::{Replication, ShardStore};

/// How this broker takes part.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Its id (`node.id`); None for the one that it had, or a new one.
    pub id: Option<BrokerId>,
    /// How many others go first if all brokers start at the same moment, and none is the controller.
    pub turn: u32,
    /// Where clients reach it.
    pub host: String,
    /// Where clients reach it.
    pub port: u16,
    /// Where clients of each listener reach it, if it has several.
    pub listeners: Vec<Endpoint>,
    /// Where it stands (`broker.rack`).
    pub rack: Option<String>,
    /// Where it may listen for other brokers (`host:port`), if the stores are shared. It takes the first address that is free.
    pub peer_listen: Vec<String>,
    /// The host by which other brokers reach it.
    pub peer_host: String,
    /// Its software's version, with the format levels that it supports ([`klamm_cluster::version_with_levels`]).
    pub version: String,
    /// The format level at which a new cluster begins.
    pub initial_format_level: FormatLevel,
    /// The storage classes of its stores, the default first.
    pub classes: Vec<StorageClass>,
    /// How many shards each durable storage class has at least (`klamm.shards.min`).
    pub shards_min: usize,
    /// How many shards a durable storage class has for each live broker (`klamm.shards.per.broker`).
    pub shards_per_broker: BTreeMap<StorageClass, usize>,
    /// The size at which a journal file is complete, in bytes.
    pub file_bytes: u64,
    /// How much of the newest records stays in memory, in bytes.
    pub tail_bytes: usize,
    /// The memory that all shards share for their newest records.
    pub records_memory: RecordsMemory,
    /// The broker's clock, which the cluster corrects.
    pub clock: Arc<SteadyClock>,
    /// What the group coordinators go by.
    pub groups: GroupConfig,
}

impl Settings {
    /// The commands that add the shards which a cluster lacks: some for each live broker, and spare ones for brokers to come. A shard in
    /// memory loses its records with a move, so each broker has one only.
    pub(crate) fn missing_shards(&self, cluster: &Cluster, stores: &dyn Stores) -> Vec<Command> {
        let has_spares = cluster.format_level() >= FormatLevel::SCALE_OUT;
        let live = cluster.brokers().filter(|broker| broker.is_live()).count();
        let mut commands = Vec::new();
        for class in &self.classes {
            let mut wanted = cluster.shards_needed(*class);
            if has_spares && class.is_durable() {
                let per_broker = self.shards_per_broker.get(class).copied().unwrap_or(1);
                wanted = stores.shards_needed(*class, wanted.max(self.shards_min).max(live * per_broker));
            }
            // Each command adds one.
            commands.extend(
                (cluster.shards_for(*class).count()..wanted).map(|_| Command::EnsureShards(*class, wanted)),
            );
        }
        commands.extend(cluster.missing_homed_shards());
        commands
    }
}

/// Why a shard's store can't be opened: a text for a person.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(pub String);

/// Opens what shards are kept in.
#[async_trait]
pub trait Stores: Send + Sync + 'static {
    /// The store of the metadata's shard, or of one that holds groups.
    async fn meta(&self, shard: ShardId) -> Result<ShardStore, OpenError>;
    /// The store of a shard that holds partitions; None if no store of this class is configured.
    async fn log(&self, shard: ShardId, class: StorageClass) -> Result<Option<ShardStore>, OpenError>;
    /// Whether other brokers can reach the metadata.
    fn are_shared(&self) -> bool;
    /// Whether all remote stores answer this broker now. It asks them, and waits a few seconds at most.
    async fn answer(&self) -> bool;
    /// Checks that the stores still have the shards that the metadata names. Called before shards are assigned, which resets their epochs.
    async fn verify(&self, _cluster: &Cluster) -> Result<(), OpenError> {
        Ok(())
    }
    /// How many shards a storage class needs so that each of its folders has its share of those that are `wanted`.
    fn shards_needed(&self, _class: StorageClass, wanted: usize) -> usize {
        wanted
    }
    /// The replicas of a shard, whoever owns it; None unless it is kept on the brokers' own disks.
    fn replication(&self, _shard: ShardId, _role: ShardRole) -> Option<Arc<dyn Replication>> {
        None
    }
    /// The brokers that should have a shard's replicas; none unless it is kept on the brokers' own disks.
    fn placement(&self, _shard: ShardId, _role: ShardRole) -> Vec<BrokerId> {
        Vec::new()
    }
    /// Whether the stores are the brokers' own disks, and that broker's is not among them any more.
    fn was_removed(&self, _broker: BrokerId) -> bool {
        false
    }
    /// Whether the stores are the brokers' own disks, and that broker's is leaving them.
    fn is_leaving(&self, _broker: BrokerId) -> bool {
        false
    }
    /// Whether the disks have given up a shard with a single replica.
    fn is_given_up(&self, _shard: ShardId) -> bool {
        false
    }
    /// Tries to have the disks give up such a shard, so that its disk can leave.
    async fn give_up(&self, _shard: ShardId) {}
}
