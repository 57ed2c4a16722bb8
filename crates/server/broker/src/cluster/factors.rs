//! The replication factors of topics on the brokers' own disks (`docs/adr/0040`). A topic stores its factor in the configuration
//! `klamm.replication.factor`, unless the factor is three.
//!
//! Invariant: a topic has fewer than three replicas only if a client has explicitly requested that for this topic, or for the source of a
//! fork.

use klamm_cluster::{Cluster, Command, NewTopic, Pool, Topic, topic_config::REPLICATION_FACTOR};
use klamm_model::{BrokerId, ShardId};
use klamm_protocol::ErrorCode;
use klamm_shard::{Ack, ShardError};

use crate::{
    ControllerService,
    cluster::topics::{TopicError, inconsistent_replica_list},
    request::client_id::{ClientId, is_klamm_client},
};

/// Whether a replica list of this length describes the topic's replication factor. In a cluster with too few brokers for the factor, so does
/// the number of replicas that the partition has.
fn matches_factor(image: &Cluster, topic: &Topic, index: usize, length: usize) -> bool {
    let (pool, shard) = (topic.pool(), topic.partitions[index].shard);
    Pool::replicas_for(length) == pool.replicas
        || (image.pool_of(shard) == Some(pool) && image.replicas(shard).len() == length)
}

impl ControllerService {
    /// Sets a new topic's replication factor to the requested one. Without a request, the factor in its configurations applies, or else the
    /// default.
    pub(crate) fn set_replication_factor(&self, new: &mut NewTopic, requested: Option<usize>) {
        if !new.class.has_replicas() || (requested.is_none() && new.configs.contains_key(REPLICATION_FACTOR))
        {
            return;
        }
        let default = usize::try_from(self.configs.tunables().replication_factor_default).unwrap_or_default();
        match Pool::replicas_for(requested.unwrap_or(default.max(ShardId::REPLICAS_DEFAULT))) {
            ShardId::REPLICAS_DEFAULT => new.configs.remove(REPLICATION_FACTOR),
            replicas => new.configs.insert(REPLICATION_FACTOR.to_owned(), replicas.to_string()),
        };
    }

    /// Rejects a request whose replication factor contradicts the one in the topic configurations of `new`.
    pub(crate) fn check_replication_factors_agree(
        &self,
        new: &NewTopic,
        requested: usize,
    ) -> Result<(), (ErrorCode, String)> {
        let configured = new.pool().replicas;
        if !new.class.has_replicas() || configured == Pool::replicas_for(requested) {
            return Ok(());
        }
        let reason = format!(
            "the request asks for {requested} replica(s), and its {REPLICATION_FACTOR} for {configured}; leave one of them out"
        );
        Err((ErrorCode::INVALID_REPLICATION_FACTOR, reason))
    }

    /// Rejects the deletion of `klamm.replication.factor` if that would change the topic's replicas. Kafka's tools delete the keys that they
    /// don't know, whereas the users of Klamm's own clients mean the change.
    pub(crate) fn check_factor_deletion(&self, topic: &Topic, client: &ClientId) -> Result<(), TopicError> {
        let (replicas, default) = (topic.pool().replicas, ShardId::REPLICAS_DEFAULT);
        if replicas == default || is_klamm_client(client) || !topic.class.has_replicas() {
            return Ok(());
        }
        let reason = format!(
            "{REPLICATION_FACTOR} can't be deleted, because the topic would go from {replicas} replica(s) to {default}; to change \
             its replicas, set the key or reassign the partitions"
        );
        Err((ErrorCode::INVALID_CONFIG, reason))
    }

    /// Rejects the replica list of a new partition if its length differs from the topic's replication factor.
    pub(crate) fn check_new_replica_list(&self, topic: &Topic, list: &[BrokerId]) -> Result<(), TopicError> {
        let image = self.local_shards.image.load();
        let (factor, requested) = (topic.pool().replicas, list.len());
        if !topic.class.has_replicas() || matches_factor(&image, topic, 0, requested) {
            return Ok(());
        }
        Err(inconsistent_replica_list(requested, factor))
    }

    /// Adds a shard to the pool for each broker that has none in it. Effects on the new shards wait until they are served.
    pub(crate) async fn add_missing_pool_shards(&self, pool: Pool) -> Result<(), ShardError> {
        let brokers = self.local_shards.image.load().brokers_without_shard(pool);
        self.add_homed_shards(pool, brokers).await
    }

    pub(crate) async fn add_homed_shards(&self, pool: Pool, homes: Vec<BrokerId>) -> Result<(), ShardError> {
        if homes.is_empty() || !pool.class.has_replicas() {
            return Ok(());
        }
        let commands: Vec<_> = homes.into_iter().map(|home| Command::EnsureHomedShard(pool, home)).collect();
        let cluster = self.local_shards.cluster()?;
        cluster.submit(commands, Ack::Durable).await.map(drop)
    }
}
