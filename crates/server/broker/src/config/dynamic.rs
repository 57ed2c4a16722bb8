//! The configuration that handlers and tasks look up each time they need it, so that it can change while the broker runs.

use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};

use klamm_cluster::{
    balancing::{ConsolidationPolicy, Policy},
    topic_config::Configs,
};
use klamm_model::BrokerId;

use crate::{ConfigService, LogConfig, Setting};

/// A snapshot of the configuration values that can change at runtime.
#[derive(Debug, Clone)]
pub struct Tunables {
    /// Whether a Metadata request for an unknown topic creates the topic.
    pub auto_create_topics: bool,
    /// Whether topics can be deleted.
    pub delete_topics: bool,
    /// The default number of partitions of a new topic.
    pub partitions_default: i32,
    /// The default replication factor of a new topic.
    pub replication_factor_default: i16,
    /// The default log configuration, which each topic can override.
    pub log: LogConfig,
    /// The pause between two rounds of log compaction.
    pub compaction_backoff: Duration,
    /// The memory for the offset maps of log compaction, in bytes.
    pub compaction_memory_bytes: usize,
    /// How long the state of an idle producer is retained, in milliseconds.
    pub producer_expiration_ms: i64,
    /// The maximum timeout of a transaction, in milliseconds.
    pub transaction_timeout_max_ms: i32,
    /// How long an unused transactional id is retained, in milliseconds.
    pub transactional_id_expiration_ms: i64,
    /// The maximum size of a fetch response, in bytes.
    pub fetch_bytes_max: usize,
    /// The interval at which a busy shard writes small produce requests. None adapts it to each client.
    pub write_interval: Option<Duration>,
    /// The policy for moving shards to balance load. Applies while this broker is the controller.
    pub balancing: Policy,
    /// The policy for keeping an object store's shards on one broker. Applies while this broker is the controller.
    pub consolidation: ConsolidationPolicy,
    /// How long a broker may be gone before others get its replicas (`klamm.repair.after.ms`).
    pub repair_after: Option<Duration>,
    /// Whether repairs and the automatic balancing of disks are suspended (`klamm.maintenance`).
    pub is_in_maintenance: bool,
    /// The rate limits for copying partitions. They apply while this broker is the controller.
    pub copy_rates: CopyRates,
    /// All keys of the broker's configuration, as DescribeConfigs reports them.
    pub settings: Vec<Setting>,
    /// Validates clients' overrides against the broker's static configuration. Without a validator, no override conflicts.
    pub override_validator: Option<Arc<dyn OverrideValidator>>,
}

/// Checks the broker configurations that clients set against each other, and against the static configuration.
pub trait OverrideValidator: Debug + Send + Sync {
    /// Returns the overrides that would have no effect on a broker with these cluster-wide and per-broker overrides.
    fn rejected(&self, cluster_wide: &Configs, per_broker: &Configs) -> Vec<RejectedOverride>;
}

/// An override that a broker can't apply.
#[derive(Debug, Clone)]
pub struct RejectedOverride {
    /// The key.
    pub name: String,
    /// The value that the client set.
    pub value: String,
    /// The reason, as a message for the client.
    pub reason: String,
}

impl Default for Tunables {
    /// Returns Kafka's defaults.
    fn default() -> Self {
        Self {
            auto_create_topics: true,
            delete_topics: true,
            partitions_default: 1,
            replication_factor_default: 1,
            log: LogConfig::default(),
            compaction_backoff: Duration::from_secs(15),
            compaction_memory_bytes: 128 << 20,
            producer_expiration_ms: 86_400_000,
            transaction_timeout_max_ms: 900_000,
            transactional_id_expiration_ms: 7 * 86_400_000,
            fetch_bytes_max: 55 << 20,
            write_interval: None,
            balancing: Policy::default(),
            consolidation: ConsolidationPolicy::default(),
            repair_after: None,
            is_in_maintenance: false,
            copy_rates: CopyRates::default(),
            settings: Vec::new(),
            override_validator: None,
        }
    }
}

/// The rate limits of all brokers for copying partitions. The controller needs them all, because it drives every copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyRates {
    /// The limits of brokers that have no override.
    pub default: CopyRate,
    /// The overrides for individual brokers.
    pub by_broker: BTreeMap<BrokerId, CopyRate>,
}

/// A broker's rate limits for copying partitions, in bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRate {
    /// The limit for copies to this broker (`follower.replication.throttled.rate`).
    pub follower: u64,
    /// The limit for copies from this broker to others (`leader.replication.throttled.rate`).
    pub leader: u64,
    /// The limit for copies between this broker's own stores (`replica.alter.log.dirs.io.max.bytes.per.second`).
    pub local: u64,
}

impl CopyRate {
    /// Kafka's value for no limit.
    pub(crate) const UNLIMITED: u64 = i64::MAX.unsigned_abs();
}

impl Default for CopyRate {
    fn default() -> Self {
        Self { follower: Self::UNLIMITED, leader: Self::UNLIMITED, local: Self::UNLIMITED }
    }
}

impl ConfigService {
    /// Returns the current dynamic configuration.
    pub fn tunables(&self) -> Arc<Tunables> {
        self.local_shards.tunables().unwrap_or_default()
    }

    /// Returns the overrides that this broker could not apply. See [`OverrideValidator::rejected`].
    pub(crate) fn rejected_overrides(
        &self,
        cluster_wide: &Configs,
        per_broker: &Configs,
    ) -> Vec<RejectedOverride> {
        let tunables = self.tunables();
        tunables
            .override_validator
            .as_ref()
            .map_or_else(Vec::new, |validator| validator.rejected(cluster_wide, per_broker))
    }

    /// Replaces the dynamic configuration.
    pub fn set_tunables(&self, tunables: Tunables) {
        self.local_shards.set_tunables(tunables);
    }
}
