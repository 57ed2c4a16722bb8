//! The replication factors of topics on the brokers' own disks (`docs/adr/0040`). A topic keeps its factor as the configuration
//! `klamm.replication.factor`, unless it is three.
//!
//! Invariant: a topic has fewer than three replicas only if a client has asked for that for this very topic, or for the source of a fork.

use klamm_cluster::{Command, NewTopic, Pool, Topic, topic_config::REPLICATION_FACTOR};
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
use klamm_protocol::ErrorCode;
use klamm_shard::{Ack, ShardError};

use crate::Broker;

impl Broker {
    /// Whether the topics of a storage class choose their number of replicas.
    pub(crate) fn obeys_factors(&self, class: StorageClass) -> bool {
        class.has_replicas() && self.local_shards.image.load().format_level() >= FormatLevel::REPLICATION_FACTORS
    }

    /// Gives a new topic the factor that a request names; else the one in its configurations, or the default.
    pub(crate) fn set_factor(&self, new: &mut NewTopic, asked: Option<usize>) {
        if !self.obeys_factors(new.class) || (asked.is_none() && new.configs.contains_key(REPLICATION_FACTOR))
        {
            return;
        }
        let default = usize::try_from(self.tunables().replication_factor_default).unwrap_or_default();
        match Pool::replicas_for(asked.unwrap_or(default.max(ShardId::REPLICAS_DEFAULT))) {
            ShardId::REPLICAS_DEFAULT => new.configs.remove(REPLICATION_FACTOR),
            replicas => new.configs.insert(REPLICATION_FACTOR.to_owned(), replicas.to_string()),
        };
    }

    /// Refuses a request whose factor contradicts the one in its own configurations, which `new` has.
    pub(crate) fn check_factors_agree(
        &self,
        new: &NewTopic,
        asked: usize,
    ) -> Result<(), (ErrorCode, String)> {
        let configured = new.pool().replicas;
        if !self.obeys_factors(new.class) || configured == Pool::replicas_for(asked) {
            return Ok(());
        }
        let why = format!(
            "the request asks for {asked} replica(s), and its {REPLICATION_FACTOR} for {configured}; leave one of them out"
        );
        Err((ErrorCode::INVALID_REPLICATION_FACTOR, why))
    }

    /// Refuses a list of replicas that asks for more of them than the topic has. `current` are those that the partition has now.
    pub(crate) fn check_list_length(
        &self,
        topic: &Topic,
        list: &[BrokerId],
        current: &[BrokerId],
    ) -> Result<(), (ErrorCode, String)> {
        let replicas = topic.pool().replicas;
        // An earlier `klamm cluster balance` names the next leader before all current replicas.
        let adds_leader = replicas > 1 && list.iter().skip(1).all(|broker| current.contains(broker));
        if list.len() <= replicas || adds_leader || !self.obeys_factors(topic.class) {
            return Ok(());
        }
        let (name, asked) = (&topic.name, list.len());
        let why = format!(
            "topic {name} has {replicas} replica(s), and the list names {asked}; to change that, set the topic's configuration \
             {REPLICATION_FACTOR} first"
        );
        Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why))
    }

    /// Adds the shards that a pool lacks. Effects on them wait until they are served.
    pub(crate) async fn fill_pool(&self, pool: Pool) -> Result<(), ShardError> {
        let brokers = self.local_shards.image.load().brokers_without_shard(pool);
        self.add_homed_shards(pool, brokers).await
    }

    pub(crate) async fn add_homed_shards(&self, pool: Pool, homes: Vec<BrokerId>) -> Result<(), ShardError> {
        if homes.is_empty() || !self.obeys_factors(pool.class) {
            return Ok(());
        }
        let commands: Vec<_> = homes.into_iter().map(|home| Command::EnsureHomedShard(pool, home)).collect();
        let cluster = self.local_shards.cluster()?;
        cluster.submit(commands, Ack::Durable).await.map(drop)
    }
}
