//! The configuration that handlers and tasks look up each time they need it, so that it can change while the broker runs.

use std::{collections::BTreeMap, sync::Arc};

use klamm_cluster::balancing::Policy;
use klamm_model::BrokerId;

use crate::{Broker, LogConfig, Setting};

/// What holds now.
#[derive(Debug, Clone, PartialEq)]
pub struct Tunables {
    /// Whether a Metadata request for a topic that is not there makes it.
    pub auto_create_topics: bool,
    /// Whether topics can be deleted.
    pub delete_topics: bool,
    /// Partitions of a topic that does not say.
    pub partitions_default: i32,
    /// Replicas of a topic that does not say.
    pub replication_factor_default: i16,
    /// The records of topics that do not say.
    pub log: LogConfig,
    /// How long a silent producer is remembered, in milliseconds.
    pub producer_expiration_ms: i64,
    /// The longest timeout that a transaction may have, in milliseconds.
    pub transaction_timeout_max_ms: i32,
    /// How long an unused transactional id is remembered, in milliseconds.
    pub transactional_id_expiration_ms: i64,
    /// The largest fetch, in bytes.
    pub fetch_bytes_max: usize,
    /// How shards move for load, while this broker is the controller.
    pub balancing: Policy,
    /// How fast partitions are copied, while this broker is the controller.
    pub copy_rates: CopyRates,
    /// The whole configuration, as DescribeConfigs tells it.
    pub settings: Vec<Setting>,
}

impl Default for Tunables {
    /// Kafka's.
    fn default() -> Self {
        Self {
            auto_create_topics: true,
            delete_topics: true,
            partitions_default: 1,
            replication_factor_default: 1,
            log: LogConfig::default(),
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

/// The limits for copying partitions, of all brokers: the controller drives every copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyRates {
    /// Those of brokers that have none of their own.
    pub default: CopyRate,
    /// Those that were set for single brokers.
    pub by_broker: BTreeMap<BrokerId, CopyRate>,
}

/// A broker's limits for copying partitions, in bytes a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRate {
    /// To it (`follower.replication.throttled.rate`).
    pub follower: u64,
    /// From it to other brokers (`leader.replication.throttled.rate`).
    pub leader: u64,
    /// Between its own stores (`replica.alter.log.dirs.io.max.bytes.per.second`).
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
    /// What holds now.
    pub fn tunables(&self) -> Arc<Tunables> {
        self.local_shards.tunables().unwrap_or_default()
    }

    /// Something else holds from now on.
    pub fn tune(&self, tunables: Tunables) {
        self.local_shards.set_tunables(tunables);
    }
}
