//! The configuration that handlers and tasks look up each time they need it, so that it can change while the broker runs.

use std::sync::Arc;

use klamm_cluster::balancing::Policy;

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
            settings: Vec::new(),
        }
    }
}

impl Broker {
    /// What holds now.
    pub fn tunables(&self) -> Arc<Tunables> {
        self.parts.tunables().unwrap_or_default()
    }

    /// Something else holds from now on.
    pub fn tune(&self, tunables: Tunables) {
        self.parts.set_tunables(tunables);
    }
}
