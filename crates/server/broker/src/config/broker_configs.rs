//! The broker's own configuration as DescribeConfigs reports it.

use klamm_cluster::{ConfigOwner, ShardRole};
use klamm_model::ShardId;
use klamm_protocol::ErrorCode;

use crate::{
    Broker,
    config::{
        entries::{
            BUCKETS_BROKER, ConfigType, Refusal, Row, SOURCE_DEFAULT, SetBy, Setting, bucket, synonyms,
        },
        topic_configs,
    },
    request::listener::Endpoint,
};

/// Where clients are told to connect, as Kafka calls it.
const ADVERTISED: &str = "advertised.listeners";
const DEFAULT_FACTOR: &str = "default.replication.factor";

impl Setting {
    fn row(&self, all: &[Setting]) -> Row {
        let synonyms = synonyms(all, self.name);
        Row {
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

impl Broker {
    /// The broker's own configuration, with the defaults of topics that can't be set, for a client that came in by this endpoint.
    pub(crate) fn rows(&self, endpoint: &Endpoint) -> Vec<Row> {
        let settings = &self.tunables().settings;
        let mut rows: Vec<_> = settings.iter().map(|setting| setting.row(settings)).collect();
        rows.extend(topic_configs::unset_defaults(settings));
        if let Some(row) = rows.iter_mut().find(|row| row.name == ADVERTISED) {
            // If nobody said what to advertise, it is what Metadata tells.
            let (host, port) = endpoint.address();
            let host = if host.contains(':') { format!("[{host}]") } else { host };
            row.value = Some(format!("{}://{host}:{port}", endpoint.listener.name));
            row.synonyms = vec![(row.name, row.value.clone(), row.source)];
        }
        let is_default_factor = |row: &&mut Row| row.name == DEFAULT_FACTOR && row.source == SOURCE_DEFAULT;
        if self.config.storage_class.has_replicas()
            && let Some(row) = rows.iter_mut().find(is_default_factor)
        {
            // Tools pass this value to CreateTopics, where 1 would give their topics a single replica.
            let brokers = self.local_shards.image.load().brokers().count();
            row.value = Some(brokers.clamp(1, ShardId::REPLICAS_DEFAULT).to_string());
            row.synonyms = vec![(row.name, row.value.clone(), row.source)];
        }
        if self.local_shards.peers().is_some() {
            let value = Some(self.shards_served().join(","));
            rows.push(Row {
                name: "klamm.broker.shards",
                source: SOURCE_DEFAULT,
                read_only: true,
                sensitive: false,
                synonyms: vec![("klamm.broker.shards", value.clone(), SOURCE_DEFAULT)],
                value,
                kind: ConfigType::List,
                doc: "The shards that the broker serves now, each as ID:CONTENTS:COUNT. The contents are metadata (topics), \
                      groups, or partitions of a storage class.",
            });
        }
        rows.sort_unstable_by_key(|row| (bucket(row.name, BUCKETS_BROKER), row.name));
        rows
    }

    /// What clients set for all brokers.
    pub(crate) fn rows_of_all(&self) -> Vec<Row> {
        let of_all = self.local_shards.image.load().configs_of(&ConfigOwner::Brokers);
        let tunables = self.tunables();
        let row = |(name, value): (&String, &String)| {
            let setting = tunables.settings.iter().find(|setting| setting.name == *name)?;
            let (value, source) = (Some(value.clone()), SetBy::ClientForAll as i8);
            Some(Row {
                synonyms: vec![(setting.name, value.clone(), source)],
                value,
                source,
                ..setting.row(&[])
            })
        };
        of_all.iter().filter_map(row).collect()
    }

    /// The shards that are served here, with what they hold and how much of it.
    fn shards_served(&self) -> Vec<String> {
        let image = self.local_shards.image.load();
        let cluster = self.local_shards.cluster().ok().map(|_| format!("0:metadata:{}", image.topic_count()));
        let groups = self.local_shards.groups();
        let held =
            image.shards().filter(|(id, _)| self.local_shards.serves(*id)).map(|(id, shard)| match shard.role {
                ShardRole::Partitions(class) => format!("{id}:{}:{}", class.name(), shard.partitions),
                ShardRole::Groups => {
                    let count = groups.get(&id).map_or(0, |groups| groups.image().groups.count());
                    format!("{id}:groups:{count}")
                }
            });
        cluster.into_iter().chain(held).collect()
    }

    /// Refuses a resource's name that is not this broker's id; `what` is the id's name, `or` tells what else it could be.
    pub(crate) fn check_id(&self, what: &str, name: &str, or: &str) -> Result<(), Refusal> {
        let id = self.config.id;
        let why = match name.parse::<i32>() {
            Ok(named) if named == id => return Ok(()),
            Ok(named) => format!("Unexpected broker id, expected {id}{or}, but received {named}"),
            Err(_) => format!("{what} id must be an integer, but it is: {}", name.escape_debug()),
        };
        Err((ErrorCode::INVALID_REQUEST, why))
    }
}
