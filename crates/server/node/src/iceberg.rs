//! Connects the Iceberg exports to a broker: it passes them the exported topics, and authorizes the calls of their private API.
//!
//! Invariant: only the task of [`start`] owns the service, so aborting that task stops the exports and releases the broker.

mod location;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use klamm_api::iceberg::{Catalog, Error as ApiError, Failure, IcebergClient, Request, TableName};
use klamm_broker::{
    Broker, IN_PROCESS_ADDRESS, LocalShards, Operation, Owner, Principal, Resource, audit,
    iceberg::{EXPORT_CLIENT_ID, NAMESPACE, Service, TABLE, is_exported, setting},
};
use klamm_client::{Client, Options};
use klamm_cluster::{
    Cluster, Topic,
    topic_config::{EXPORT_OWNER, ICEBERG_MODE, value_or_default},
};
use klamm_env::Env;
use klamm_http::IcebergMetrics;
use klamm_iceberg::{Denial, ExportedTopic, Exports, Host, Mode, OnIncompatible, Owners, Partitioning};
use klamm_model::{FormatLevel, Offset, PartitionId};
use klamm_registry_client::RegistryClient;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

pub(crate) use self::location::TemporaryFolder;
use crate::{
    Config,
    config::ConfigError,
    process::NodeProcess,
    stores::{Stores, environment},
};

/// How often the leadership of exported topics is checked. A shard starts and stops serving without a metadata change.
const LEADERSHIP_INTERVAL: Duration = Duration::from_millis(500);
/// Metadata changes within this time share one scan of the topics.
const COALESCING_DELAY: Duration = Duration::from_millis(100);
/// A topic's deletion waits this long for a broker to run its export.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(5);
const PARTITIONING: &str = "klamm.iceberg.partitioning";

struct IcebergService {
    /// A client with all rights.
    client: Client,
    broker: Arc<Broker>,
    shards: LocalShards,
    exports: Arc<Exports>,
    /// The metadata image that was scanned last, and its exported topics.
    scanned: Mutex<(Weak<Cluster>, Vec<Arc<Topic>>)>,
}

struct ExportOwners(Arc<Broker>);

impl Owners for ExportOwners {
    fn authorize(&self, topic: &ExportedTopic) -> Result<(), Denial> {
        let owner = Owner::of(topic.owner.as_deref());
        Ok(self.0.access.authorize_owner(&owner, Operation::Read, Resource::Topic(&topic.name))?)
    }

    fn restrict(&self, topic: &ExportedTopic, registry: &RegistryClient) -> RegistryClient {
        let (owner, service) = (Owner::of(topic.owner.as_deref()), Arc::clone(&self.0.registry));
        let owner_may_read = service.subject_read_check(owner.principal().clone(), owner.address());
        // With these strategies, a record can name any schema, and the table shows its fields.
        let open_topic = topic.has_record_subjects.contains(&true).then(|| topic.name.clone());
        registry.restricted_to(owner_may_read.map(|owner_may_read| {
            move |subjects: &[String]| {
                owner_may_read(subjects)
                    && open_topic.as_ref().is_none_or(|topic| service.may_appear_in_table(topic, subjects))
            }
        }))
    }
}

/// Starts the exports, and registers them with the broker. Returns the source of their metrics, and their folder if it is temporary.
pub(crate) fn start(
    config: &Config,
    env: &Env,
    stores: &Stores,
    (broker, shards): (&Arc<Broker>, &LocalShards),
    process: &NodeProcess,
    external_registry: Option<RegistryClient>,
    tasks: &mut JoinSet<()>,
) -> Result<(IcebergMetrics, Option<Arc<TemporaryFolder>>), ConfigError> {
    let cluster_id = shards.image.load().id().unwrap_or_default();
    let temporary = TemporaryFolder::if_needed(config, &stores.plan, cluster_id);
    let options = Options {
        bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
        client_id: EXPORT_CLIENT_ID.to_owned(),
        ..Options::default()
    };
    let client =
        Client::new(broker.in_process_env(Principal::program(), Ipv4Addr::LOCALHOST.into()), options);
    let exports = Exports::new(Host {
        broker: broker.id(),
        cluster_id,
        registry: external_registry.unwrap_or_else(|| RegistryClient::of_cluster(client.clone())),
        client: client.clone(),
        store_variables: environment(),
        owners: Box::new(ExportOwners(Arc::clone(broker))),
        warehouse: match location::configured_warehouse(config, env)? {
            Some(warehouse) => Ok(warehouse),
            None => location::default_warehouse(&stores.plan, env, temporary.as_deref()).map_err(Arc::new),
        },
        scratch_folder: stores.plan.folder().unwrap_or_else(std::env::temp_dir),
        memory_bytes: stores.memory.iceberg_bytes,
        peak_memory_bytes: stores.memory.iceberg_peak_bytes,
        outside_catalog: location::outside_catalog(config, env)?.map(Arc::new),
    });
    let weak_exports = Arc::downgrade(&exports);
    let metrics: IcebergMetrics =
        Arc::new(move || weak_exports.upgrade().map(|exports| exports.cached_status()).unwrap_or_default());
    let service = Arc::new(IcebergService {
        client,
        broker: Arc::clone(broker),
        shards: shards.clone(),
        exports,
        scanned: Mutex::default(),
    });
    service.update();
    let weak_service: Weak<IcebergService> = Arc::downgrade(&service);
    process.exports.get_or_init(|| weak_service);
    tasks.spawn(service.follow_metadata());
    Ok((metrics, temporary))
}

impl IcebergService {
    async fn follow_metadata(self: Arc<Self>) {
        let mut changes = self.shards.image.changes();
        loop {
            let change = match self.update() {
                true => timeout(LEADERSHIP_INTERVAL, changes.changed()).await.ok(),
                false => Some(changes.changed().await),
            };
            match change {
                Some(Ok(())) => sleep(COALESCING_DELAY).await,
                Some(Err(_)) => return,
                None => {}
            }
        }
    }

    /// Passes the exported topics to the exports. Returns true if there are any.
    fn update(&self) -> bool {
        // The lock is held to the end, so that an older list can't replace a newer one.
        let mut scanned = self.scanned.lock();
        let image = self.shards.image.load();
        let current = Arc::downgrade(&image);
        if !scanned.0.ptr_eq(&current) {
            *scanned =
                (current, image.topics().filter(|topic| is_exported(&topic.configs)).cloned().collect());
        }
        self.exports.update(scanned.1.iter().filter_map(|topic| self.exported_topic(topic)).collect());
        !scanned.1.is_empty()
    }

    fn exported_topic(&self, topic: &Arc<Topic>) -> Option<ExportedTopic> {
        let value = |name: &str| value_or_default(&topic.configs, name);
        let (image, mode) = (self.shards.image.load(), Mode::parse(value(ICEBERG_MODE))?);
        let partition_column = setting(&topic.configs, "klamm.iceberg.partition.column").map(str::to_owned);
        // An upsert moves its row to the day of the change, so days would prune little, and each would cost a delete file.
        let is_partitioned =
            mode == Mode::Append || partition_column.is_some() || topic.configs.contains_key(PARTITIONING);
        let tunables = self.broker.configs.tunables();
        let log = tunables.log.with(&topic.configs);
        Some(ExportedTopic {
            name: topic.name.to_string(),
            id: topic.id.0,
            partitions: topic.partitions.len(),
            owner: topic.configs.get(EXPORT_OWNER).cloned(),
            is_local: self.broker.metadata.runs_export_of(topic),
            is_mirrored: image.mirror_of(topic).is_some(),
            has_metadata_log: image.format_level() >= FormatLevel::ICEBERG_METADATA_LOG,
            is_compacted: log.cleanup_compact,
            namespace: setting(&topic.configs, NAMESPACE).map(str::to_owned),
            table: setting(&topic.configs, TABLE).unwrap_or(topic.name.as_str()).to_owned(),
            generation: value("klamm.iceberg.generation").parse().ok()?,
            partition_column,
            mode,
            partitioning: Partitioning::parse(if is_partitioned { value(PARTITIONING) } else { "none" })?,
            on_incompatible: OnIncompatible::parse(value("klamm.iceberg.incompatible.schema"))?,
            commit_interval: Duration::from_millis(value("klamm.iceberg.commit.interval.ms").parse().ok()?),
            snapshot_retention_ms: value("klamm.iceberg.snapshot.retention.ms").parse().ok()?,
            purge_interval_ms: value("klamm.iceberg.purge.interval.ms").parse().ok()?,
            delete_retention_ms: log.delete_retention_ms,
            has_record_subjects: ["klamm.key.subject.strategy", "klamm.value.subject.strategy"]
                .map(|name| value(name) != "topic"),
        })
    }

    fn describable_tables(&self, principal: &Principal, address: SocketAddr) -> Vec<TableName> {
        let mut tables = self.exports.tables();
        tables.retain(|table| {
            self.broker.access.may(
                principal,
                address.ip(),
                Operation::Describe,
                Resource::Topic(&table.topic),
            )
        });
        tables
    }

    fn describable_topics(&self, principal: &Principal, address: SocketAddr) -> Vec<String> {
        self.describable_tables(principal, address).into_iter().map(|table| table.topic).collect()
    }

    /// Handles a call. A named topic is authorized before it is looked up, so a refusal does not reveal whether it exists.
    async fn handle(
        &self,
        principal: &Principal,
        address: SocketAddr,
        request: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let request: Request = serde_json::from_slice(request).map_err(|_| {
            Failure::Unsupported("this broker does not know the request about Iceberg tables".to_owned())
        })?;
        let require = |operation: Operation, verb: &str, topic: &str| match self.broker.access.authorize(
            principal,
            address,
            operation,
            Resource::Topic(topic),
        ) {
            true => Ok(()),
            false => Err(Failure::Denied(format!("not authorized to {verb} the topic {topic:.255}"))),
        };
        // The task may not have seen a topic that the caller has just created.
        self.update();
        match request {
            Request::List => Ok(encode(Ok(self.describable_topics(principal, address)))),
            Request::Status { topic: None } => {
                let topics = self.describable_topics(principal, address);
                Ok(encode(Ok(self.exports.status(&topics).await)))
            }
            Request::Status { topic: Some(topic) } => {
                require(Operation::Describe, "describe", &topic)?;
                Ok(encode(Ok(self.exports.status(&[topic]).await)))
            }
            Request::Catalog => Ok(encode(Ok(Catalog {
                tables: self.describable_tables(principal, address),
                defaults: self.exports.reader_config(),
            }))),
            Request::Flush { topic } => {
                require(Operation::Delete, "delete", &topic)?;
                Ok(encode(self.exports.flush(&topic).await))
            }
            Request::Replay { topic } => {
                require(Operation::Read, "read", &topic)?;
                require(Operation::AlterConfigs, "configure", &topic)?;
                let started = self.exports.replay(&topic);
                if started.is_ok() {
                    audit::iceberg_replay_started(&self.broker.audit, principal, address, &topic);
                }
                Ok(encode(started))
            }
            Request::Load { namespace, topic } => {
                require(Operation::Read, "read", &topic)?;
                Ok(encode(self.exports.load(namespace, &topic).await))
            }
        }
    }
}

fn encode<T: Serialize>(response: Result<T, Failure>) -> Vec<u8> {
    serde_json::to_vec(&response).expect("responses are JSON")
}

#[async_trait]
impl Service for IcebergService {
    async fn respond(&self, principal: &Principal, address: SocketAddr, request: &[u8]) -> Vec<u8> {
        self.handle(principal, address, request).await.unwrap_or_else(|failure| encode::<()>(Err(failure)))
    }

    async fn flush(&self, topic: &str) -> Option<String> {
        // A connection handles one request at a time, and the exports share those of the client.
        let (client, clock) = (IcebergClient::of(&self.client.apart()), &self.client.env().clock);
        let deadline = clock.monotonic() + FAILOVER_TIME_MAX;
        loop {
            match client.flush(topic).await {
                Ok(reason) => return reason,
                // A broker of an earlier release runs the export.
                Err(ApiError::Refused(Failure::Unsupported(_)) | ApiError::NotServed) => return None,
                Err(error) if clock.monotonic() > deadline => return Some(error.to_string()),
                Err(_) => sleep(COALESCING_DELAY).await,
            }
        }
    }

    fn unavailable_reason(&self) -> Option<String> {
        self.exports.unavailable_reason()
    }

    fn exported_offset(&self, partition: PartitionId, wanted: Offset) -> Offset {
        self.exports.exported_offset(partition.topic.0, partition.index, wanted)
    }
}
