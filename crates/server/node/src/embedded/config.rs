//! What an embedded broker is told.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

use super::Error;
use crate::{
    Config,
    config::{Flag, Inputs},
};

/// The settings of an embedded broker. By default it keeps everything in memory, and Kafka clients of this machine reach it on a free port.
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
    /// How it is reached.
    pub network: NetworkConfig,
    /// Where it keeps its data.
    pub storage: StorageConfig,
    /// The cluster that it belongs to.
    pub cluster: ClusterConfig,
    /// Any other key of `klamm.toml`, as `klamm config print` shows them.
    pub settings: BTreeMap<String, String>,
}

/// How a broker is reached.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Where Kafka clients connect; port 0 chooses a free one.
    pub listen: String,
    /// Where health, metrics and administration are served by HTTP; nowhere if it is empty. The schema registry is there, too;
    /// the key `registry` in [`BrokerConfig::settings`] gives it an address of its own.
    pub http: String,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self { listen: "127.0.0.1:0".to_owned(), http: String::new() }
    }
}

/// Where a broker keeps its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// A folder.
    pub data: Option<PathBuf>,
    /// The URL of a store, such as `s3://bucket/prefix`. Without this and a folder, everything is in memory, and gone at the end.
    pub store: Option<String>,
}

/// The cluster that a broker belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The broker's id; a new one if it is not given.
    pub node_id: Option<i32>,
    /// The addresses of all brokers, for a cluster that keeps everything on the brokers' own disks. None for a single broker, and for brokers
    /// that share a store.
    pub brokers: Vec<String>,
}

impl BrokerConfig {
    /// Reads a configuration. Tables have the names of the fields.
    ///
    /// # Errors
    /// [`Error::Config`], with the line.
    pub fn from_toml(text: &str) -> Result<Self, Error> {
        toml::from_str(text).map_err(|error| Error::Config(error.to_string()))
    }

    /// The configuration of the broker below.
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
