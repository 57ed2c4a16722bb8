//! The effective configuration of a running broker: the static configuration from its start or latest reload, overridden by the values that
//! clients set.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use klamm_broker::{
    Broker, ConfigSource, ConfigType, CopyRate, CopyRates, LocalShards, LogConfig, OverrideValidator,
    RejectedOverride, Setting, Tunables,
};
use klamm_cluster::{
    ConfigOwner,
    balancing::{ConsolidationPolicy, Policy},
    topic_config::Configs,
};
use klamm_model::BrokerId;
use klamm_net::Server;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::{
    config::{
        Config, ConfigError, KEYS, Key, Kind, Value,
        kafka::inert::{INERT_KEYS, InertKey},
    },
    memory::MemoryBudget,
    stores::{BudgetFacts, Stores},
};

/// The keys that Kafka's tools know by another name: Kafka's name, Klamm's name, the prefix of a listener without a name, and Kafka's type.
const KAFKA_KEY_ALIASES: [(&str, &str, &str, ConfigType); 4] = [
    ("broker.id", "node.id", "", ConfigType::Int),
    ("listeners", "listen", "PLAINTEXT://", ConfigType::List),
    ("advertised.listeners", "advertised.address", "PLAINTEXT://", ConfigType::List),
    ("log.dirs", "data", "", ConfigType::List),
];

/// The keys of Klamm's own table that are accepted only for compatibility. The documentation of each says so.
const KEYS_WITHOUT_EFFECT: [&str; 3] = ["compression.lz4.level", "ssl.keystore.type", "ssl.truststore.type"];

/// Applies configuration changes to the running broker. Dropping this stops its task.
pub(crate) struct DynamicConfig {
    state: Arc<DynamicConfigState>,
    task: JoinHandle<()>,
}

struct DynamicConfigState {
    id: BrokerId,
    /// The static configuration: the one from the broker's start, updated by reloads.
    static_config: Mutex<Config>,
    parts: LocalShards,
    broker: Weak<Broker>,
    server: Weak<Server>,
    stores: Weak<Stores>,
}

/// The broker configurations that clients set, as stored in the cluster's metadata.
#[derive(PartialEq)]
struct ClientOverrides {
    cluster_wide: Arc<Configs>,
    this_broker: Arc<Configs>,
    /// The overrides of each broker that has any, including this one. The controller needs them to throttle each broker's replication.
    by_broker: BTreeMap<BrokerId, Arc<Configs>>,
}

impl ClientOverrides {
    fn of(parts: &LocalShards, id: BrokerId) -> Self {
        let image = parts.image.load();
        let of = |id: BrokerId| image.configs_of(&ConfigOwner::Broker(id));
        let ids = image.brokers().map(|broker| broker.registration.id).chain([id]);
        let by_broker = ids.map(|id| (id, of(id))).filter(|(_, configs)| !configs.is_empty()).collect();
        Self { cluster_wide: image.configs_of(&ConfigOwner::Brokers), this_broker: of(id), by_broker }
    }

    /// Applies the overrides to `static_config`. Returns the resulting configuration, and the overrides that took effect; those that are
    /// currently invalid are left out. Their values are in the form of [`Config::get`], without units.
    fn apply_to(&self, static_config: &Config) -> (Config, Self) {
        let (config, [cluster_wide, this_broker]) =
            apply_overrides(static_config, [&self.cluster_wide, &self.this_broker], |_, _, error| {
                tracing::warn!(%error, "a client's configuration of this broker has no effect");
            });
        (config, Self { cluster_wide, this_broker, by_broker: self.by_broker.clone() })
    }

    /// Logs each override that is only stored, unless `known` had it already.
    fn warn_of_inert_keys(&self, known: Option<&Self>) {
        for key in INERT_KEYS {
            let value_in =
                |overrides: &Self| overrides.values_of(key.name).next().and_then(|(_, value)| value);
            if let Some(value) = value_in(self)
                && known.and_then(value_in).as_ref() != Some(&value)
                && let Ok(why) = key.check(&value)
            {
                tracing::warn!(key = %key.name, %why, "a setting for Kafka has no effect");
            }
        }
    }

    /// Returns the replication throttles of all brokers. The static configuration of other brokers is not known here, so this broker's is
    /// used in its place.
    fn replication_throttles(&self, static_config: &Config) -> CopyRates {
        let start = CopyRate {
            follower: static_config.follower_replication_throttled_rate,
            leader: static_config.leader_replication_throttled_rate,
            local: static_config.replica_alter_log_dirs_io_max_bytes_per_second,
        };
        let default = replication_throttle(&self.cluster_wide, start);
        let by_broker = self
            .by_broker
            .iter()
            .map(|(id, configs)| (*id, replication_throttle(configs, default)))
            .collect();
        CopyRates { default, by_broker }
    }

    fn values_of(&self, name: &str) -> impl Iterator<Item = (ConfigSource, Option<String>)> {
        let set = |configs: &Configs, by| configs.get(name).map(|value| (by, Some(value.clone())));
        [
            set(&self.this_broker, ConfigSource::DynamicBroker),
            set(&self.cluster_wide, ConfigSource::DynamicDefault),
        ]
        .into_iter()
        .flatten()
    }
}

/// Applies the cluster-wide overrides and then a broker's own. Returns the resulting configuration, and the overrides of each layer that
/// took effect. Calls `reject` with the name, value and error of each other one.
fn apply_overrides(
    static_config: &Config,
    layers: [&Configs; 2],
    mut reject: impl FnMut(&str, &str, ConfigError),
) -> (Config, [Arc<Configs>; 2]) {
    // Overrides can be valid only in combination, such as a new minimum and maximum. So they are checked one by one only if the whole set
    // is invalid.
    let are_all_valid = static_config.is_valid_with(layers.into_iter().flatten());
    let set = if are_all_valid { Config::set_by_client } else { Config::change };
    let mut config = static_config.clone();
    let effective = layers.map(|configs| {
        let mut effective = Configs::default();
        for (name, value) in configs {
            if InertKey::named(name).is_some() {
                effective.insert(name.clone(), value.trim().to_owned());
                continue;
            }
            match set(&mut config, name, value) {
                Ok(()) => drop(effective.insert(name.clone(), config.get(name).unwrap_or_default())),
                Err(error) => reject(name, value, error),
            }
        }
        Arc::new(effective)
    });
    (config, effective)
}

/// Validates overrides against a copy of the static configuration.
struct StaticConfigValidator(Config);

impl OverrideValidator for StaticConfigValidator {
    fn rejected(&self, cluster_wide: &Configs, per_broker: &Configs) -> Vec<RejectedOverride> {
        let mut rejected = Vec::new();
        apply_overrides(&self.0, [cluster_wide, per_broker], |name, value, error| {
            rejected.push(RejectedOverride {
                name: name.to_owned(),
                value: value.to_owned(),
                reason: error.to_string(),
            });
        });
        rejected
    }
}

/// Omits the configuration, which contains secrets.
impl fmt::Debug for StaticConfigValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticConfigValidator").finish_non_exhaustive()
    }
}

impl DynamicConfig {
    /// Returns the dynamic settings that apply when the broker starts.
    pub(crate) fn tunables(
        static_config: &Config,
        id: BrokerId,
        parts: &LocalShards,
        stores: &Stores,
    ) -> Tunables {
        let (config, overrides) = ClientOverrides::of(parts, id).apply_to(static_config);
        Tunables {
            consolidation: stores.consolidation_policy(&config),
            ..tunables(static_config, &config, id, &overrides)
        }
    }

    /// Starts a task that applies clients' configuration changes from now on.
    pub(crate) fn start(
        static_config: Config,
        id: BrokerId,
        parts: LocalShards,
        broker: &Arc<Broker>,
        server: &Arc<Server>,
        stores: &Arc<Stores>,
    ) -> Self {
        let (broker, server, stores) =
            (Arc::downgrade(broker), Arc::downgrade(server), Arc::downgrade(stores));
        let state = Arc::new(DynamicConfigState {
            id,
            static_config: Mutex::new(static_config),
            parts,
            broker,
            server,
            stores,
        });
        let mut changes = state.parts.image.changes();
        let mut known = ClientOverrides::of(&state.parts, id);
        known.warn_of_inert_keys(None);
        let mut known_budget = BudgetFacts::of(&state.parts.image.load());
        state.apply(&known);
        let watched = Arc::clone(&state);
        let task = tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let now = ClientOverrides::of(&watched.parts, watched.id);
                let budget = BudgetFacts::of(&watched.parts.image.load());
                if std::mem::replace(&mut known_budget, budget) != budget || now != known {
                    now.warn_of_inert_keys(Some(&known));
                    watched.apply(&now);
                    known = now;
                }
            }
        });
        Self { state, task }
    }

    /// Applies a reloaded configuration. Keys that can't change while the broker runs keep their values.
    pub(crate) fn reload(&self, new: &Config) {
        let not_applied = self.state.static_config.lock().reload(new);
        if !not_applied.is_empty() {
            tracing::warn!(keys = not_applied.join(","), "these keys changed, and need a restart");
        }
        self.state.apply(&ClientOverrides::of(&self.state.parts, self.state.id));
        tracing::info!("the configuration was read again");
    }
}

impl Drop for DynamicConfig {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl DynamicConfigState {
    fn apply(&self, overrides: &ClientOverrides) {
        let (Some(broker), Some(server)) = (self.broker.upgrade(), self.server.upgrade()) else { return };
        let static_config = self.static_config.lock().clone();
        let (config, overrides) = overrides.apply_to(&static_config);
        server.set_connections_max(config.max_connections, config.max_connections_per_ip);
        broker.configs.loggers.configure(&config.klamm_log);
        let mut tunables = tunables(&static_config, &config, self.id, &overrides);
        if let Some(stores) = self.stores.upgrade() {
            tunables.consolidation = stores.consolidation_policy(&config);
            stores.set_copy_rates(
                config.follower_replication_throttled_rate,
                config.klamm_placement_bytes_per_second,
            );
            let image = self.parts.image.load();
            stores.set_put_budget(&config, BudgetFacts::of(&image));
        }
        broker.configs.set_tunables(tunables);
    }
}

fn tunables(static_config: &Config, config: &Config, id: BrokerId, overrides: &ClientOverrides) -> Tunables {
    let mut settings: Vec<_> = KEYS.iter().map(|key| describe_key(key, static_config, overrides)).collect();
    // Report the id that the cluster assigned as if it had been configured.
    for setting in settings.iter_mut().filter(|setting| setting.name == "node.id") {
        setting.values = vec![(ConfigSource::Static, Some(id.to_string()))];
    }
    for (name, key, prefix, kind) in KAFKA_KEY_ALIASES {
        let Some(own) = settings.iter().find(|setting| setting.name == key).cloned() else { continue };
        let named =
            |entry: &str| if entry.contains("://") { entry.to_owned() } else { format!("{prefix}{entry}") };
        let reported = |value: Option<String>| match value {
            Some(list) if !prefix.is_empty() => {
                let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
                Some(entries.map(named).collect::<Vec<_>>().join(","))
            }
            other => other,
        };
        let values = own.values.into_iter().map(|(by, value)| (by, reported(value))).collect();
        settings.push(Setting { name, values, default: reported(own.default), kind, ..own });
    }
    settings.extend(INERT_KEYS.iter().map(|key| describe_inert_key(key, overrides)));
    Tunables {
        auto_create_topics: config.auto_create_topics_enable,
        delete_topics: config.delete_topic_enable,
        partitions_default: config.num_partitions,
        replication_factor_default: config.default_replication_factor,
        log: LogConfig::from_settings(&settings),
        compaction_backoff: Duration::from_millis(config.log_cleaner_backoff_ms),
        compaction_memory_bytes: MemoryBudget::of(config).compaction_bytes,
        producer_expiration_ms: i64::try_from(config.producer_id_expiration_ms).unwrap_or(i64::MAX),
        transaction_timeout_max_ms: config.transaction_max_timeout_ms,
        transactional_id_expiration_ms: config.transactional_id_expiration_ms,
        fetch_bytes_max: config.fetch_max_bytes,
        write_interval: config.klamm_write_interval_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
        balancing: Policy {
            is_enabled: config.auto_leader_rebalance_enable,
            interval: Duration::from_millis(config.klamm_balance_interval_ms),
            bytes_per_s_min: config.klamm_balance_min_bytes,
        },
        consolidation: ConsolidationPolicy::default(),
        repair_after: config.klamm_repair_after_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
        is_in_maintenance: config.klamm_maintenance,
        copy_rates: overrides.replication_throttles(static_config),
        settings,
        override_validator: Some(Arc::new(StaticConfigValidator(static_config.clone()))),
    }
}

/// Returns the throttles that `configs` sets, with those of `fallback` for the rest.
fn replication_throttle(configs: &Configs, fallback: CopyRate) -> CopyRate {
    let read = |name: &str| match Key::named(name)?.kind.read(configs.get(name)?)? {
        Value::Int(rate) => u64::try_from(rate).ok(),
        _ => None,
    };
    CopyRate {
        follower: read("follower.replication.throttled.rate").unwrap_or(fallback.follower),
        leader: read("leader.replication.throttled.rate").unwrap_or(fallback.leader),
        local: read("replica.alter.log.dirs.io.max.bytes.per.second").unwrap_or(fallback.local),
    }
}

/// Describes a key for DescribeConfigs responses.
fn describe_key(key: &Key, static_config: &Config, overrides: &ClientOverrides) -> Setting {
    static DEFAULTS: LazyLock<Config> = LazyLock::new(Config::default);
    let reported = |config: &Config| {
        let value = config.get(key.name).unwrap_or_default();
        let is_unset = value.is_empty() && matches!(key.kind, Kind::Optional(_) | Kind::OptionalAddress);
        (!is_unset).then_some(value)
    };
    let (value, default) = (reported(static_config), reported(&DEFAULTS));
    // A program that embeds the broker sets the fields directly, so they have no source.
    let is_set = static_config.sources.of(key.name).is_set() || value != default;
    let has_secret = value.as_ref().is_some_and(|value| crate::config::secrets::is_secret(key.name, value));
    let at_start = is_set.then_some((ConfigSource::Static, value));
    Setting {
        name: key.name,
        values: overrides.values_of(key.name).chain(at_start).collect(),
        default,
        is_dynamic: key.is_dynamic(),
        has_effect: !KEYS_WITHOUT_EFFECT.contains(&key.name),
        kind: match key.name {
            "group.streams.rack.aware.assignment.tags" => ConfigType::List,
            _ => config_type(&key.kind),
        },
        doc: key.doc(),
        sensitive: has_secret || matches!(key.kind, Kind::Stores | Kind::Secret),
    }
}

fn describe_inert_key(key: &InertKey, overrides: &ClientOverrides) -> Setting {
    Setting {
        name: key.name,
        values: overrides.values_of(key.name).collect(),
        default: (!key.default.is_empty()).then(|| key.default.to_owned()),
        is_dynamic: true,
        has_effect: false,
        kind: key.kind,
        doc: "A key of Apache Kafka. Klamm stores its value, which has no effect.",
        sensitive: false,
    }
}

/// Returns the Kafka type that clients see for a kind of value.
fn config_type(kind: &Kind) -> ConfigType {
    let within_int = |max: i64| i32::try_from(max).is_ok();
    match *kind {
        Kind::Bool => ConfigType::Boolean,
        Kind::Int { max, .. } | Kind::Bytes { max, .. } | Kind::Millis { max, .. } if within_int(max) => {
            ConfigType::Int
        }
        Kind::Int { .. } | Kind::Bytes { .. } | Kind::Millis { .. } => ConfigType::Long,
        Kind::Float { .. } => ConfigType::Double,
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
fn most_specific_throttle_of_each_broker_wins() {
    let configs = |name: &str, value: &str| Arc::new(Configs::from([(name.to_owned(), value.to_owned())]));
    let (follower, leader) = ("follower.replication.throttled.rate", "leader.replication.throttled.rate");
    assert_eq!([follower, leader].map(|name| Config::check_change(name, "1")), [Ok(()), Ok(())]);
    let own = configs(leader, "7");
    let overrides = ClientOverrides {
        cluster_wide: configs(follower, "1MiB"),
        this_broker: Arc::clone(&own),
        by_broker: [(1, own), (2, configs(follower, "5"))].into(),
    };
    let static_config = Config { leader_replication_throttled_rate: 9, ..Config::default() };
    let rates = overrides.replication_throttles(&static_config);
    let all = [rates.default, rates.by_broker[&1], rates.by_broker[&2]];
    assert_eq!(all.map(|rate| (rate.follower, rate.leader)), [(1 << 20, 9), (1 << 20, 7), (5, 9)]);
    assert_eq!(rates.default.local, CopyRate::default().local);
}
