//! The configuration that handlers and tasks look up each time they need it, so that it can change while the broker runs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::balancing::Policy;
use klamm_model::BrokerId;

use crate::{Broker, LogConfig, Setting};

/// A snapshot of the configuration values that can change at runtime.
#[derive(Debug, Clone, PartialEq)]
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
    /// The policy for moving shards to balance load. Applies while this broker is the controller.
    pub balancing: Policy,
    /// The rate limits for copying partitions. They apply while this broker is the controller.
    pub copy_rates: CopyRates,
    /// All keys of the broker's configuration, as DescribeConfigs reports them.
    pub settings: Vec<Setting>,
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
            balancing: Policy::default(),
            copy_rates: CopyRates::default(),
            settings: Vec::new(),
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

impl Broker {
    /// Returns the current dynamic configuration.
    pub fn tunables(&self) -> Arc<Tunables> {
        self.local_shards.tunables().unwrap_or_default()
    }

    /// Replaces the dynamic configuration.
    pub fn set_tunables(&self, tunables: Tunables) {
        self.local_shards.set_tunables(tunables);
    }
}
