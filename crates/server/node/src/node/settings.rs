//! Derives the settings of a broker's components from its configuration and its stores.

use std::{sync::Arc, time::Duration};

use klamm_broker::{AclAuthorizer, Authorizer, BrokerConfig, LocalShards, NoAclAuthorizer, Sasl};
use klamm_cluster::{Endpoint, Protection, version_with_levels};
use klamm_env::{Listener, SteadyClock, host_name};
use klamm_group::{Assignor, ConsumerConfig, GroupConfig, MigrationPolicy};
use klamm_member::{LoadError, Settings};
use klamm_model::{BrokerId, FormatLevel, ShardId};
use klamm_net::Limits;

use super::error::StartError;
use crate::{
    config::{Config, ConfigError, Door},
    logins::CredentialVerifiers,
    stores::{Stores, clamp_format_level, shard_count},
};

/// The most requests in flight on a connection if writes wait for an object store. Every 5 ms, librdkafka sends a request for each partition
/// with new records, and all of them should share the next put.
const OBJECT_STORE_IN_FLIGHT_MAX: usize = 2048;

/// The configuration and stores of a starting broker, from which the settings are derived.
pub(super) struct StartContext<'a> {
    pub(super) config: &'a Config,
    pub(super) stores: &'a Stores,
}

impl StartContext<'_> {
    pub(super) fn shard_error(&self, shard: ShardId, error: &LoadError) -> StartError {
        StartError::shard(shard, self.stores.plan.to_string(), error)
    }

    /// Returns the settings for the broker's cluster membership.
    pub(super) fn member_settings(
        &self,
        listeners: &[(Door, Box<dyn Listener>)],
        clock: Arc<SteadyClock>,
    ) -> Settings {
        let config = self.config;
        let mut endpoints: Vec<_> = listeners
            .iter()
            .map(|(listener_config, listener)| advertised_endpoint(listener_config, &**listener))
            .collect();
        let Endpoint { host, port, .. } = endpoints[0].clone();
        if endpoints.len() == 1 {
            endpoints.clear();
        }
        let any_port = |address: &str| match address.rsplit_once(':') {
            Some((host, _)) => format!("{host}:0"),
            None => address.to_owned(),
        };
        let peer_listen = match (&self.stores.plan.cluster, config.peer_listen.as_str()) {
            // The port is shared with the Raft replicas: see `Stores::with_peer_port`.
            (Some(cluster), _) => vec![cluster.listen.clone()],
            (None, "") => vec![any_port(config.first_address())],
            (None, given) => vec![given.to_owned()],
        };
        let peer_host = match &self.stores.plan.cluster {
            Some(cluster) if config.peer_host.is_empty() => cluster.host(),
            _ => config.own_peer_host(),
        };
        let id = self.stores.id(config);
        let level_max = clamp_format_level(config.klamm_format_level_max, FormatLevel::NEWEST);
        let classes = self.stores.plan.classes();
        Settings {
            shards_min: shard_count::cluster_shards_min(config, &self.stores.plan),
            shards_per_broker: classes
                .iter()
                .map(|class| (*class, shard_count::shards_per_broker(config, *class)))
                .collect(),
            turn: self.stores.rank(),
            id,
            peer_host: peer_host.unwrap_or_else(|| host.clone()),
            host,
            port,
            listeners: endpoints,
            rack: Some(config.broker_rack.clone()).filter(|rack| !rack.is_empty()),
            peer_listen,
            version: version_with_levels(env!("CARGO_PKG_VERSION"), FormatLevel::OLDEST_SERVED..=level_max),
            initial_format_level: self.stores.initial_level,
            classes,
            is_secured: listeners[0].0.protocol.has_tls() || listeners[0].0.protocol.has_sasl(),
            file_bytes: config.klamm_journal_file_bytes,
            sweep_grace: Duration::from_millis(match config.klamm_erase_interval_ms {
                0 => config.klamm_sweep_grace_ms,
                erasure_ms => config.klamm_sweep_grace_ms.min(erasure_ms),
            }),
            tail_bytes: config.klamm_tail_bytes,
            fencing_timeout: Duration::from_millis(config.klamm_fencing_timeout_ms),
            records_memory: self.stores.memory.records.clone(),
            clock,
            groups: GroupConfig {
                session_timeout_min_ms: config.group_min_session_timeout_ms,
                session_timeout_max_ms: config.group_max_session_timeout_ms,
                initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
                members_max: config.group_max_size,
                offset_metadata_max: config.offset_metadata_max_bytes,
                offsets_retention_ms: i64::from(config.offsets_retention_minutes) * 60_000,
                offsets_check_interval_ms: config.offsets_retention_check_interval_ms,
                consumer: consumer_group_config(config),
                ..GroupConfig::default()
            },
        }
    }

    /// Creates the authorizer: one that enforces ACLs, or one that allows all clients.
    ///
    /// # Errors
    /// If the cluster is secured, and the configuration would open it only because a setting is missing.
    pub(super) fn authorizer(
        &self,
        listeners: &[(Door, Box<dyn Listener>)],
        parts: &LocalShards,
    ) -> Result<Arc<dyn Authorizer>, StartError> {
        let config = self.config;
        let authenticates_clients =
            listeners.iter().any(|(listener_config, _)| config.authenticates_clients(listener_config));
        if config.authorization == "none" || config.authorization == "auto" && !authenticates_clients {
            let image = parts.image.load();
            let has_acls = image.acls().iter().next().is_some();
            if !config.is_open_on_purpose() {
                if !authenticates_clients && image.protection() > Protection::Open {
                    return Err(StartError::LoginsDropped);
                } else if image.protection() == Protection::Acls {
                    return Err(StartError::AclsDropped);
                } else if !authenticates_clients && !config.sasl_first_user.is_empty() {
                    return Err(StartError::FirstUserWithoutLogins);
                }
            } else if has_acls {
                tracing::warn!(
                    "INSECURE: the cluster has ACLs, and they are not enforced; set authorization=acls"
                );
            }
            return Ok(Arc::new(NoAclAuthorizer));
        }
        let first = config.reserved_first_user().map(|user| format!("User:{user}"));
        let super_users = config.named_super_users().chain(first).collect();
        Ok(Arc::new(AclAuthorizer::new(parts.clone(), super_users, config.allow_everyone_if_no_acl_found)))
    }

    pub(super) fn broker_config(
        &self,
        id: BrokerId,
        listener_configs: &[&Door],
        verifiers: &CredentialVerifiers,
    ) -> Result<BrokerConfig, ConfigError> {
        let listeners = listener_configs
            .iter()
            .map(|listener_config| listener_settings(self.config, listener_config, verifiers));
        let listeners = listeners.collect::<Result<_, _>>()?;
        let logins = self.config.logins(
            listener_configs,
            verifiers.tokens.of_other_protocols(),
            verifiers.users.of_other_protocols().unwrap_or_default(),
        );
        let config = self.config;
        Ok(BrokerConfig {
            id,
            rack: Some(config.broker_rack.clone()).filter(|rack| !rack.is_empty()),
            listeners,
            logins,
            storage_class: config.klamm_storage_class.unwrap_or(self.stores.plan.classes()[0]),
            request_bytes_max: config.socket_request_max_bytes,
            response_memory_bytes: self.stores.memory.responses_bytes,
            fetch_sessions_max: config.max_incremental_fetch_session_cache_slots,
            slow_request: Duration::from_millis(config.klamm_log_slow_request_ms),
            log_dirs: self.stores.plan.log_dirs(),
            replica_dir: self.stores.plan.cluster.as_ref().map(|cluster| cluster.folder.clone()),
            check_change: Config::check_dynamic_value,
        })
    }

    pub(super) fn limits(&self) -> Limits {
        let (defaults, has_object_store) = (Limits::default(), !self.stores.bundling_backends().is_empty());
        Limits {
            in_flight_max: if has_object_store { OBJECT_STORE_IN_FLIGHT_MAX } else { defaults.in_flight_max },
            frame_bytes_max: self.config.socket_request_max_bytes,
            connections_max: self.config.max_connections,
            connections_per_address_max: self.config.max_connections_per_ip,
            idle_max: Duration::from_millis(self.config.connections_max_idle_ms),
            requests_bytes_max: self.stores.memory.requests_bytes,
            ..defaults
        }
    }
}

/// Returns the settings of KIP-848 groups. A `Config` that a program built directly was not validated, so a value that can't be parsed gets
/// the default.
fn consumer_group_config(config: &Config) -> ConsumerConfig {
    let default = ConsumerConfig::default();
    let mut assignors = Vec::new();
    for assignor in config.group_consumer_assignors.split(',').map(str::trim).filter_map(Assignor::parse) {
        if !assignors.contains(&assignor) {
            assignors.push(assignor);
        }
    }
    ConsumerConfig {
        session_timeout_ms: config.group_consumer_session_timeout_ms,
        session_timeout_max_ms: config.group_consumer_max_session_timeout_ms,
        heartbeat_interval_ms: config.group_consumer_heartbeat_interval_ms,
        members_max: config.group_consumer_max_size,
        migration: MigrationPolicy::parse(&config.group_consumer_migration_policy)
            .unwrap_or(default.migration),
        assignors: if assignors.is_empty() { default.assignors } else { assignors },
    }
}

/// Returns the broker's settings for a listener. It offers OAUTHBEARER only if it has a token validator.
fn listener_settings(
    config: &Config,
    listener_config: &Door,
    verifiers: &CredentialVerifiers,
) -> Result<klamm_broker::Listener, ConfigError> {
    let config = config.of_listener(&listener_config.name);
    let enabled = config.sasl_enabled_mechanisms.split(',').filter_map(|name| Sasl::named(name.trim()));
    let tokens = verifiers.tokens.of(&listener_config.name);
    let valid_for = Duration::from_millis(config.connections_max_reauth_ms);
    Ok(klamm_broker::Listener {
        name: listener_config.name.clone(),
        advertised: listener_config.advertised.as_deref().and_then(host_and_port),
        has_sasl: listener_config.protocol.has_sasl(),
        mechanisms: enabled.filter(|sasl| *sasl != Sasl::Token || tokens.is_some()).collect(),
        tokens,
        kerberos: verifiers.kerberos.of(&listener_config.name),
        plain_users: verifiers.users.of(&listener_config.name),
        login_valid_for: Some(valid_for).filter(|valid_for| !valid_for.is_zero()),
        principal_mapper: config.principal_mapper()?,
    })
}

/// Returns the endpoint at which clients on other machines reach a listener.
pub(super) fn advertised_endpoint(listener_config: &Door, listener: &dyn Listener) -> Endpoint {
    let advertised = listener_config.advertised.as_deref().and_then(host_and_port);
    let (host, port) = advertised.unwrap_or_else(|| {
        let host = host_and_port(&listener_config.address).map(|(host, _)| host).unwrap_or_default();
        let is_wildcard = host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let port = listener.local_address().map_or(0, |address| address.port());
        (if is_wildcard { host_name() } else { host }, port)
    });
    Endpoint { listener: listener_config.name.clone(), host, port }
}

/// Splits `host:port`, and removes the brackets around an IPv6 host.
fn host_and_port(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}

#[cfg(test)]
#[test]
fn consumer_groups_follow_their_keys() {
    assert_eq!(consumer_group_config(&Config::default()), ConsumerConfig::default());
    let class = "org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    let config = Config {
        group_consumer_assignors: format!("{class}, uniform,range"),
        group_consumer_migration_policy: "upgrade".to_owned(),
        ..Config::default()
    };
    let settings = consumer_group_config(&config);
    assert_eq!(settings.assignors, [Assignor::Range, Assignor::Uniform]);
    assert_eq!(settings.migration, MigrationPolicy::Upgrade);
}
