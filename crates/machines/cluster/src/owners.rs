//! Dynamic configurations of resources other than topics: brokers, groups, client metrics subscriptions and features. The caller validates
//! the names and values of a change. The machine applies the change to the configurations that exist when it decides.

use std::sync::Arc;

use klamm_machine::Decision;
use klamm_model::BrokerId;

use crate::{
    Cluster, ClusterRecord, Command, ConfigChange, ConfigError, ConfigsChange, Reply,
    configure::apply_change,
    topic_config::{CONFIGS_BYTES_MAX, Configs, InvalidConfigs, configs_bytes, configs_memory_bytes},
};

/// Hidden features without which the previous release checks no audience of tokens, and has no put budget. It may join a new cluster.
const PREVIOUS_RELEASE_FEATURES: [&str; 3] = ["klamm.audience.check", "klamm.put.budget", "klamm.put.yield"];
/// The feature that is the number of the highest [`Protection`] with which the cluster has run.
const SECURED_FEATURE: &str = "klamm.secured";

/// How a broker keeps clients out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// It serves everybody.
    Open = 0,
    /// It authenticates clients, and allows them everything.
    Logins = 1,
    /// It enforces ACLs.
    Acls = 2,
}

/// A resource, other than a topic, that has a dynamic configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigOwner {
    /// The cluster-wide defaults for all brokers.
    Brokers,
    /// One broker. Its values override the cluster-wide defaults.
    Broker(BrokerId),
    /// The client metrics subscription with this name (KIP-714).
    ClientMetrics(String),
    /// The levels of Kafka's features (KIP-584) that were changed from their defaults.
    Features,
    /// A group, by its id. The group need not exist, and its configuration outlives it, as in Kafka.
    Group(String),
}

impl ConfigOwner {
    /// Estimates the memory that the owner takes with these configurations.
    pub fn memory_bytes(&self, configs: &Configs) -> usize {
        match self {
            Self::Group(name) | Self::ClientMetrics(name) if !configs.is_empty() => {
                2 * name.len() + configs_memory_bytes(configs)
            }
            _ => configs_memory_bytes(configs),
        }
    }
}

impl Cluster {
    /// Returns the command that sets a new cluster's features, or None if the cluster is already initialized. Submit it before
    /// [`Command::Initialize`], so that a crash between the two can't leave a cluster without its features.
    pub fn initial_features(&self) -> Option<Command> {
        let enable = |feature: &str| (feature.to_owned(), ConfigChange::Set("1".to_owned()));
        let unsecured = (SECURED_FEATURE.to_owned(), ConfigChange::Set("0".to_owned()));
        let change = ConfigsChange::Incremental(
            PREVIOUS_RELEASE_FEATURES.map(enable).into_iter().chain([unsecured]).collect(),
        );
        self.id().is_none().then_some(Command::Configure { owner: ConfigOwner::Features, change })
    }

    /// Returns the highest protection with which the cluster has run. Before that was recorded, users and ACLs are the evidence.
    pub fn protection(&self) -> Protection {
        match self.recorded_protection() {
            _ if self.acls().iter().next().is_some() => Protection::Acls,
            Some(recorded) => recorded,
            None if self.has_users() => Protection::Logins,
            None => Protection::Open,
        }
    }

    fn recorded_protection(&self) -> Option<Protection> {
        self.configs_of(&ConfigOwner::Features).get(SECURED_FEATURE).map(|value| match value.as_str() {
            "0" => Protection::Open,
            "1" => Protection::Logins,
            _ => Protection::Acls,
        })
    }

    /// Returns the command that records that the cluster runs with this protection, or None if there is nothing new to record.
    pub fn record_protection(&self, protection: Protection) -> Option<Command> {
        let value = ConfigChange::Set((protection as u8).to_string());
        let change = ConfigsChange::Incremental(vec![(SECURED_FEATURE.to_owned(), value)]);
        (protection > self.recorded_protection().unwrap_or(Protection::Open))
            .then_some(Command::Configure { owner: ConfigOwner::Features, change })
    }

    /// Returns the configurations that are set for this owner itself, without inherited values.
    pub fn configs_of(&self, owner: &ConfigOwner) -> Arc<Configs> {
        self.configs.get(owner).cloned().unwrap_or_default()
    }

    /// Returns all owners that have configurations, with those configurations.
    pub fn config_owners(&self) -> impl Iterator<Item = (&ConfigOwner, &Arc<Configs>)> {
        self.configs.iter()
    }

    /// Returns the configurations that an owner would have after a change.
    ///
    /// # Errors
    /// If the configurations would be too large.
    pub fn configs_after(
        &self,
        owner: &ConfigOwner,
        change: &ConfigsChange,
    ) -> Result<Configs, InvalidConfigs> {
        let configs = apply_change(&self.configs_of(owner), change);
        if configs_bytes(&configs) > CONFIGS_BYTES_MAX {
            return Err(InvalidConfigs::OwnerTooLarge);
        }
        Ok(configs)
    }

    pub(crate) fn decide_configure(
        &self,
        owner: ConfigOwner,
        change: &ConfigsChange,
    ) -> Decision<ClusterRecord, Reply> {
        let configs = match self.configs_after(&owner, change) {
            Ok(configs) => configs,
            Err(error) => return Decision::reply(Reply::Configured(Err(ConfigError::Invalid(error)))),
        };
        match configs == *self.configs_of(&owner) {
            true => Decision::reply(Reply::Configured(Ok(()))),
            false => {
                Decision::record(ClusterRecord::Configured { owner, configs }, Reply::Configured(Ok(())))
            }
        }
    }

    pub(crate) fn replay_configured(&mut self, owner: ConfigOwner, configs: Configs) {
        self.configs_memory_bytes -= owner.memory_bytes(&self.configs_of(&owner));
        self.configs_memory_bytes += owner.memory_bytes(&configs);
        match configs.is_empty() {
            true => drop(self.configs.remove(&owner)),
            false => drop(self.configs.insert(owner, Arc::new(configs))),
        }
    }
}
