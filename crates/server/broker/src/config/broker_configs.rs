//! The broker's own configuration as DescribeConfigs reports it.

use klamm_cluster::{ConfigOwner, ShardRole};
use klamm_model::ShardId;
use klamm_protocol::ErrorCode;

use crate::{
    AdminService,
    config::{
        entries::{
            BROKER_HASH_MAP_BUCKETS, ConfigRow, ConfigSource, ConfigType, Refusal, SOURCE_DEFAULT, Setting,
            java_hash_map_bucket, synonyms,
        },
        topic_configs,
    },
    request::listener::Endpoint,
};

/// Kafka's key for the addresses that clients are told to connect to.
const ADVERTISED_LISTENERS_KEY: &str = "advertised.listeners";
const DEFAULT_REPLICATION_FACTOR_KEY: &str = "default.replication.factor";
/// The release of Kafka whose APIs the broker serves.
const KAFKA_VERSION: &str = "4.4";
const KAFKA_ACL_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Returns the row of a key that only reports a fact.
fn read_only_row(name: &'static str, value: String, kind: ConfigType, doc: &'static str) -> ConfigRow {
    let value = Some(value);
    let synonyms = vec![(name, value.clone(), SOURCE_DEFAULT)];
    ConfigRow { name, value, source: SOURCE_DEFAULT, read_only: true, sensitive: false, synonyms, kind, doc }
}

impl Setting {
    fn row(&self, settings: &[Setting]) -> ConfigRow {
        let synonyms = synonyms(settings, self.name);
        ConfigRow {
            name: self.name,
            value: self.value().clone().filter(|_| !self.sensitive),
            source: synonyms.first().map_or(SOURCE_DEFAULT, |(_, _, source)| *source),
            read_only: !self.is_dynamic,
            sensitive: self.sensitive,
            synonyms,
            kind: self.kind,
            doc: self.doc,
        }
    }
}

impl AdminService {
    /// Returns the broker's configuration, including the read-only topic defaults. `endpoint` is the endpoint that the client connected to.
    pub(crate) fn config_rows(&self, endpoint: &Endpoint) -> Vec<ConfigRow> {
        let settings = &self.configs.tunables().settings;
        let mut rows: Vec<_> = settings.iter().map(|setting| setting.row(settings)).collect();
        rows.extend(topic_configs::defaults_without_broker_key(settings));
        if let Some(row) = rows.iter_mut().find(|row| row.name == ADVERTISED_LISTENERS_KEY) {
            row.value = Some(self.advertised_listeners(endpoint));
            row.synonyms = vec![(row.name, row.value.clone(), row.source)];
        }
        let is_default_factor =
            |row: &&mut ConfigRow| row.name == DEFAULT_REPLICATION_FACTOR_KEY && row.source == SOURCE_DEFAULT;
        if self.config.storage_class.has_replicas()
            && let Some(row) = rows.iter_mut().find(is_default_factor)
        {
            // Tools pass this value to CreateTopics, where 1 would give their topics a single replica.
            let brokers = self.local_shards.image.load().brokers().count();
            row.value = Some(brokers.clamp(1, ShardId::REPLICAS_DEFAULT).to_string());
            row.synonyms = vec![(row.name, row.value.clone(), row.source)];
        }
        if self.local_shards.peers().is_some() {
            rows.push(read_only_row(
                "klamm.broker.shards",
                self.describe_served_shards().join(","),
                ConfigType::List,
                "The shards that the broker serves now, each as ID:CONTENTS:COUNT. The contents are metadata (topics), \
                 groups, or partitions of a storage class.",
            ));
        }
        // Admin tools switch features off, or skip their own checks of ACLs, if these keys are missing.
        let authorizer = if self.access.authorizer.has_acls() { KAFKA_ACL_AUTHORIZER } else { "" };
        rows.extend([
            read_only_row(
                "authorizer.class.name",
                authorizer.to_owned(),
                ConfigType::String,
                "The authorizer of Kafka that has the effect of the key authorization.",
            ),
            read_only_row(
                "inter.broker.protocol.version",
                KAFKA_VERSION.to_owned(),
                ConfigType::String,
                "The release of Kafka whose APIs the broker serves.",
            ),
        ]);
        rows.sort_unstable_by_key(|row| (java_hash_map_bucket(row.name, BROKER_HASH_MAP_BUCKETS), row.name));
        rows
    }

    /// Lists all listeners as `NAME://HOST:PORT`. The one that the client uses has the address that Metadata reports to this client, which is
    /// known even if none is configured. An in-process client uses none of them.
    fn advertised_listeners(&self, endpoint: &Endpoint) -> String {
        let entry = |name: &str, (host, port): (String, i32)| match host.contains(':') {
            true => format!("{name}://[{host}]:{port}"),
            false => format!("{name}://{host}:{port}"),
        };
        // The host has no listeners to report while the broker starts.
        let Some(host) = self.process.host_info() else {
            return entry(&endpoint.listener.name, endpoint.address());
        };
        let entries = host.endpoints.into_iter().map(|one| match one.listener == endpoint.listener.name {
            true => entry(&one.listener, endpoint.address()),
            false => entry(&one.listener, (one.host, one.port.into())),
        });
        entries.collect::<Vec<_>>().join(",")
    }

    /// Returns the dynamic cluster-wide defaults that clients have set for all brokers.
    pub(crate) fn cluster_default_rows(&self) -> Vec<ConfigRow> {
        let cluster_defaults = self.local_shards.image.load().configs_of(&ConfigOwner::Brokers);
        let tunables = self.configs.tunables();
        let row = |(name, value): (&String, &String)| {
            let setting = tunables.settings.iter().find(|setting| setting.name == *name)?;
            let (value, source) = (Some(value.clone()), ConfigSource::DynamicDefault as i8);
            Some(ConfigRow {
                synonyms: vec![(setting.name, value.clone(), source)],
                value,
                source,
                ..setting.row(&[])
            })
        };
        cluster_defaults.iter().filter_map(row).collect()
    }

    /// Lists the shards that this broker serves, each as `ID:CONTENTS:COUNT`.
    fn describe_served_shards(&self) -> Vec<String> {
        let image = self.local_shards.image.load();
        let cluster = self.local_shards.cluster().ok().map(|_| format!("0:metadata:{}", image.topic_count()));
        let groups = self.local_shards.groups();
        let held = image.shards().filter(|(id, _)| self.local_shards.serves(*id)).map(|(id, shard)| {
            match shard.role {
                ShardRole::Partitions(class) => format!("{id}:{}:{}", class.name(), shard.partitions),
                ShardRole::Groups => {
                    let count = groups.get(&id).map_or(0, |groups| groups.image().groups.count());
                    format!("{id}:groups:{count}")
                }
            }
        });
        cluster.into_iter().chain(held).collect()
    }

    /// Rejects a resource name that is not this broker's id. For the error message, `label` names the kind of id, and `alternative`
    /// describes any other accepted value.
    pub(crate) fn require_own_broker_id(
        &self,
        label: &str,
        name: &str,
        alternative: &str,
    ) -> Result<(), Refusal> {
        let id = self.config.id;
        let reason = match name.parse::<i32>() {
            Ok(parsed) if parsed == id => return Ok(()),
            Ok(parsed) => format!("Unexpected broker id, expected {id}{alternative}, but received {parsed}"),
            Err(_) => format!("{label} id must be an integer, but it is: {}", name.escape_debug()),
        };
        Err((ErrorCode::INVALID_REQUEST, reason))
    }
}
