//! The settings of an embedded broker.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

use super::Error;
use crate::{
    Config,
    config::{Flag, Inputs},
};

/// The settings of an embedded broker. By default it stores everything in memory, and listens on a free loopback port.
///
/// ```
/// let config = klamm::embedded::BrokerConfig::from_toml(r#"
///     [network]
///     listen = "127.0.0.1:0"
///     [storage]
///     data = "/var/lib/orders"
///     [settings]
///     "num.partitions" = "6"
/// "#)?;
/// assert_eq!(config.storage.data.as_deref(), Some("/var/lib/orders".as_ref()));
/// # Ok::<(), klamm::embedded::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BrokerConfig {
    /// The addresses that the broker listens on.
    pub network: NetworkConfig,
    /// Where the broker stores its data.
    pub storage: StorageConfig,
    /// The cluster that the broker belongs to.
    pub cluster: ClusterConfig,
    /// Any other key of `klamm.toml`, as `klamm config print` shows them.
    pub settings: BTreeMap<String, String>,
}

/// The addresses that a broker listens on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Where Kafka clients connect; port 0 chooses a free one.
    pub listen: String,
    /// The HTTP address for health, metrics and administration; empty disables HTTP. It also serves the schema registry. The key `registry`
    /// in [`BrokerConfig::settings`] gives the registry an address of its own.
    pub http: String,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self { listen: "127.0.0.1:0".to_owned(), http: String::new() }
    }
}

/// Where a broker stores its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// The data directory.
    pub data: Option<PathBuf>,
    /// The URL of a store, such as `s3://bucket/prefix`. If neither this nor `data` is set, everything is stored in memory and lost when
    /// the broker stops.
    pub store: Option<String>,
}

/// The cluster that a broker belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The broker's id. If it is `None`, one is assigned.
    pub node_id: Option<i32>,
    /// The peer addresses of all brokers, for a cluster that stores everything on the brokers' own disks. Empty for a single broker, and
    /// for brokers that share a store.
    pub brokers: Vec<String>,
}

impl BrokerConfig {
    /// Parses a configuration from TOML, whose tables have the names of this struct's fields.
    ///
    /// # Errors
    /// [`Error::Config`], with the line of the error.
    pub fn from_toml(text: &str) -> Result<Self, Error> {
        toml::from_str(text).map_err(|error| Error::Config(error.to_string()))
    }

    /// Converts these settings into the full broker configuration.
    pub(super) fn resolve(&self) -> Result<Config, Error> {
        let Self { network, storage, cluster, settings } = self;
        let mut flags: Vec<(&str, String)> =
            vec![("listen", network.listen.clone()), ("http", network.http.clone())];
        match (&storage.data, &storage.store) {
            (None, None) => flags.push(("store", "memory:".to_owned())),
            (data, store) => {
                flags.extend(data.iter().map(|data| ("data", data.display().to_string())));
                flags.extend(store.iter().map(|store| ("store", store.clone())));
            }
        }
        flags.extend(cluster.node_id.map(|id| ("node.id", id.to_string())));
        if !cluster.brokers.is_empty() {
            flags.push(("cluster.brokers", cluster.brokers.join(",")));
        }
        flags.extend(settings.iter().map(|(key, value)| (&**key, value.clone())));
        let flag = |(key, value): (&str, String)| Flag {
            flag: "the program's settings",
            key: key.to_owned(),
            value,
        };
        let inputs = Inputs { flags: flags.into_iter().map(flag).collect(), ..Inputs::default() };
        Config::load(&inputs).map_err(|error| Error::Config(error.to_string()))
    }
}
