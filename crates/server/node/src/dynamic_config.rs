//! What holds while the broker runs: the configuration from its start, or that was read again since, and over it what clients set.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use klamm_broker::{Broker, ConfigType, CopyRate, CopyRates, LogConfig, LocalShards, ConfigSource, Setting, Tunables};
use klamm_cluster::{ConfigOwner, balancing::Policy, topic_config::Configs};
use klamm_model::BrokerId;
use klamm_net::Server;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::{
    config::{CLEANABLE_RATIO, Config, KEYS, Key, Kind, Value},
    stores::Stores,
};

/// What Kafka's tools know by another name: Kafka's name, ours, what stands before the value there, and what it is there.
const KAFKA_NAMES: [(&str, &str, &str, ConfigType); 4] = [
    ("broker.id", "node.id", "", ConfigType::Int),
    ("listeners", "listen", "PLAINTEXT://", ConfigType::List),
    ("advertised.listeners", "advertised.address", "PLAINTEXT://", ConfigType::List),
    ("log.dirs", "data", "", ConfigType::List),
];

/// Applies what changes. Dropping this ends it.
pub(crate) struct Tuning {
    tuned: Arc<Tuned>,
    task: JoinHandle<()>,
}

struct Tuned {
    id: BrokerId,
    /// With what the broker started, or what was read since.
    started: Mutex<Config>,
    parts: LocalShards,
    broker: Weak<Broker>,
    server: Weak<Server>,
    stores: Weak<Stores>,
}

/// What clients set.
#[derive(PartialEq)]
struct ByClients {
    for_all: Arc<Configs>,
    for_this: Arc<Configs>,
    /// For each broker that has something, this one too. The controller throttles their copies.
    by_broker: BTreeMap<BrokerId, Arc<Configs>>,
}

impl ByClients {
    fn of(parts: &LocalShards, id: BrokerId) -> Self {
        let image = parts.image.load();
        let of = |id: BrokerId| image.configs_of(&ConfigOwner::Broker(id));
        let ids = image.brokers().map(|broker| broker.registration.id).chain([id]);
        let by_broker = ids.map(|id| (id, of(id))).filter(|(_, configs)| !configs.is_empty()).collect();
        Self { for_all: image.configs_of(&ConfigOwner::Brokers), for_this: of(id), by_broker }
    }

    /// The configuration with it, and what of it has an effect: what does not fit, any more or yet, is left out. Values are in the form of
    /// [`Config::get`], without units.
    fn over(&self, started: &Config) -> (Config, Self) {
        let mut config = started.clone();
        let mut fitting = |configs: &Configs| {
            let mut fitting = Configs::default();
            for (name, value) in configs {
                match config.change(name, value) {
                    Ok(()) => drop(fitting.insert(name.clone(), config.get(name).unwrap_or_default())),
                    Err(error) => {
                        tracing::warn!(%error, "a client's configuration of this broker has no effect");
                    }
                }
            }
            Arc::new(fitting)
        };
        let (for_all, for_this) = (fitting(&self.for_all), fitting(&self.for_this));
        (config, Self { for_all, for_this, by_broker: self.by_broker.clone() })
    }

    /// The limits for copies. What other brokers were started with is not known here, so this one's stands in for it.
    fn copy_rates(&self, started: &Config) -> CopyRates {
        let start = CopyRate {
            follower: started.follower_replication_throttled_rate,
            leader: started.leader_replication_throttled_rate,
            local: started.replica_alter_log_dirs_io_max_bytes_per_second,
        };
        let default = copy_rate(&self.for_all, start);
        let by_broker =
            self.by_broker.iter().map(|(id, configs)| (*id, copy_rate(configs, default))).collect();
        CopyRates { default, by_broker }
    }

    fn set(&self, name: &str) -> impl Iterator<Item = (ConfigSource, Option<String>)> {
        let set = |configs: &Configs, by| configs.get(name).map(|value| (by, Some(value.clone())));
        [set(&self.for_this, ConfigSource::DynamicBroker), set(&self.for_all, ConfigSource::DynamicDefault)]
            .into_iter()
            .flatten()
    }
}

impl Tuning {
    /// What holds at the start.
    pub(crate) fn tunables(started: &Config, id: BrokerId, parts: &LocalShards) -> Tunables {
        let (config, by_clients) = ByClients::of(parts, id).over(started);
        tunables(started, &config, id, &by_clients)
    }

    /// Applies what clients change from now on.
    pub(crate) fn start(
        started: Config,
        id: BrokerId,
        parts: LocalShards,
        broker: &Arc<Broker>,
        server: &Arc<Server>,
        stores: &Arc<Stores>,
    ) -> Self {
        let (broker, server, stores) =
            (Arc::downgrade(broker), Arc::downgrade(server), Arc::downgrade(stores));
        let tuned = Arc::new(Tuned { id, started: Mutex::new(started), parts, broker, server, stores });
        let mut changes = tuned.parts.image.changes();
        let mut known = ByClients::of(&tuned.parts, id);
        tuned.apply(&known);
        let watched = Arc::clone(&tuned);
        let task = tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let now = ByClients::of(&watched.parts, watched.id);
                if now != known {
                    watched.apply(&now);
                    known = now;
                }
            }
        });
        Self { tuned, task }
    }

    /// The configuration was read again. What can't change while the broker runs stays as it was.
    pub(crate) fn reload(&self, new: &Config) {
        let left_out = self.tuned.started.lock().reload(new);
        if !left_out.is_empty() {
            tracing::warn!(keys = left_out.join(","), "these keys changed, and need a restart");
        }
        self.tuned.apply(&ByClients::of(&self.tuned.parts, self.tuned.id));
        tracing::info!("the configuration was read again");
    }
}

impl Drop for Tuning {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Tuned {
    fn apply(&self, by_clients: &ByClients) {
        let (Some(broker), Some(server)) = (self.broker.upgrade(), self.server.upgrade()) else { return };
        let started = self.started.lock().clone();
        let (config, by_clients) = by_clients.over(&started);
        server.set_connections_max(config.max_connections, config.max_connections_per_ip);
        broker.loggers.configure(&config.klamm_log);
        if let Some(stores) = self.stores.upgrade() {
            stores.set_copy_rate(config.follower_replication_throttled_rate);
        }
        broker.set_tunables(tunables(&started, &config, self.id, &by_clients));
    }
}

fn tunables(started: &Config, config: &Config, id: BrokerId, by_clients: &ByClients) -> Tunables {
    let mut settings: Vec<_> = KEYS.iter().map(|key| setting(key, started, by_clients)).collect();
    // What the cluster chose is told like what was configured.
    for setting in settings.iter_mut().filter(|setting| setting.name == "node.id") {
        setting.values = vec![(ConfigSource::Static, Some(id.to_string()))];
    }
    for (name, key, before, kind) in KAFKA_NAMES {
        let Some(own) = settings.iter().find(|setting| setting.name == key).cloned() else { continue };
        let told = |value: Option<String>| {
            value.map(|value| if value.contains("://") { value } else { format!("{before}{value}") })
        };
        let values = own.values.into_iter().map(|(by, value)| (by, told(value))).collect();
        settings.push(Setting { name, values, default: told(own.default), kind, ..own });
    }
    Tunables {
        auto_create_topics: config.auto_create_topics_enable,
        delete_topics: config.delete_topic_enable,
        partitions_default: config.num_partitions,
        replication_factor_default: config.default_replication_factor,
        log: LogConfig::from_settings(&settings),
        producer_expiration_ms: i64::try_from(config.producer_id_expiration_ms).unwrap_or(i64::MAX),
        transaction_timeout_max_ms: config.transaction_max_timeout_ms,
        transactional_id_expiration_ms: config.transactional_id_expiration_ms,
        fetch_bytes_max: config.fetch_max_bytes,
        balancing: Policy {
            is_enabled: config.auto_leader_rebalance_enable,
            interval: Duration::from_millis(config.klamm_balance_interval_ms),
            bytes_per_s_min: config.klamm_balance_min_bytes,
        },
        copy_rates: by_clients.copy_rates(started),
        settings,
    }
}

/// The limits that these configurations set, and those of `below` for the rest.
fn copy_rate(configs: &Configs, below: CopyRate) -> CopyRate {
    let read = |name: &str| match Key::named(name)?.kind.read(configs.get(name)?)? {
        Value::Int(rate) => u64::try_from(rate).ok(),
        Value::Bool(_) | Value::Text(_) => None,
    };
    CopyRate {
        follower: read("follower.replication.throttled.rate").unwrap_or(below.follower),
        leader: read("leader.replication.throttled.rate").unwrap_or(below.leader),
        local: read("replica.alter.log.dirs.io.max.bytes.per.second").unwrap_or(below.local),
    }
}

/// A key as clients are told of it.
fn setting(key: &Key, started: &Config, by_clients: &ByClients) -> Setting {
    static DEFAULTS: LazyLock<Config> = LazyLock::new(Config::default);
    let told = |config: &Config| {
        let value = config.get(key.name).unwrap_or_default();
        let nothing = value.is_empty() && matches!(key.kind, Kind::Optional(_) | Kind::OptionalAddress);
        (!nothing).then_some(value)
    };
    let (value, default) = (told(started), told(&DEFAULTS));
    // A program that embeds the broker sets fields, which have no source.
    let is_set = started.sources.of(key.name).is_set() || value != default;
    let at_start = is_set.then_some((ConfigSource::Static, value));
    Setting {
        name: key.name,
        values: by_clients.set(key.name).chain(at_start).collect(),
        default,
        is_dynamic: key.is_dynamic(),
        kind: if key.name == CLEANABLE_RATIO { ConfigType::Double } else { config_type(&key.kind) },
        doc: key.doc(),
        sensitive: matches!(key.kind, Kind::Stores | Kind::Secret),
    }
}

/// What clients are told a value is.
fn config_type(kind: &Kind) -> ConfigType {
    let within_int = |max: i64| i32::try_from(max).is_ok();
    match *kind {
        Kind::Bool => ConfigType::Boolean,
        Kind::Int { max, .. } | Kind::Bytes { max, .. } | Kind::Millis { max, .. } if within_int(max) => {
            ConfigType::Int
        }
        Kind::Int { .. } | Kind::Bytes { .. } | Kind::Millis { .. } => ConfigType::Long,
        Kind::Words(_) => ConfigType::List,
        Kind::Listeners => ConfigType::List,
        Kind::Address
        | Kind::OptionalAddress
        | Kind::Folder
        | Kind::Text
        | Kind::Stores
        | Kind::Secret
        | Kind::Word(_)
        | Kind::LogFilter => ConfigType::String,
        Kind::Optional(kind) => config_type(kind),
    }
}

#[cfg(test)]
#[test]
fn the_strongest_throttle_of_each_broker_holds() {
    let configs = |name: &str, value: &str| Arc::new(Configs::from([(name.to_owned(), value.to_owned())]));
    let (follower, leader) = ("follower.replication.throttled.rate", "leader.replication.throttled.rate");
    assert_eq!([follower, leader].map(|name| Config::check_change(name, "1")), [Ok(()), Ok(())]);
    let own = configs(leader, "7");
    let by_clients = ByClients {
        for_all: configs(follower, "1MiB"),
        for_this: Arc::clone(&own),
        by_broker: [(1, own), (2, configs(follower, "5"))].into(),
    };
    let started = Config { leader_replication_throttled_rate: 9, ..Config::default() };
    let rates = by_clients.copy_rates(&started);
    let all = [rates.default, rates.by_broker[&1], rates.by_broker[&2]];
    assert_eq!(all.map(|rate| (rate.follower, rate.leader)), [(1 << 20, 9), (1 << 20, 7), (5, 9)]);
    assert_eq!(rates.default.local, CopyRate::default().local);
}
