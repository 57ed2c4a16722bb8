//! The broker: its shards, the metadata image, and the state that handlers share. It has no sockets: callers pass request frames to a
//! [`crate::Session`].

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use klamm_cluster::Topic;
use klamm_env::{Env, LogLimit, MemoryPool};
use klamm_group::{ClassicGroupDescription, Event, GroupResponse, RequestToken};
use klamm_model::{BrokerId, Epoch, PartitionId, ShardId, StorageClass, TopicId};
use klamm_partition::MovePhase;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_registry_api::SchemaCache;
use klamm_shard::{PartitionView, ShardError, ShardState, Staging};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    Authorizer, GroupShard, Listener, Listeners, LocalShards, Loggers, LoginConfig, PartitionShard,
    TableStore, Tunables, ZoneMap,
    auth::sessions::LocalSessions,
    cluster::{
        departed::DepartedBrokers, followers::MetadataFollowers, mover::Mover, outbox::Outbox,
        read_barrier::ReadBarrier,
    },
    fetch::{
        connection_cache::CONNECTION_CACHES_BYTES_MAX, filter_pools::FilterMemoryPools,
        read_replicas::ReadReplicas, replica_selector::ReplicaSelector, sessions::FetchSessions,
    },
    groups::{patterns::PatternResolver, streams::internal_topics::InternalTopicCreator},
    history, mirror,
    observability::{
        audit_queue::AuditQueue, metrics::RequestCounters, repeats::AuditDeduplicator,
        request_log::RequestLog, share_counts::ShareDeliveryCounters, telemetry::ClientTelemetryCache,
        traffic::TopicTrafficCounters,
    },
    offsets_topic::{self, partitions::DerivedLogCache},
    produce::{
        inflate_budget::SerialValidationQueue,
        lanes::{RelayLanes, StagedAppends},
        producer_ids::ProducerIds,
    },
    registry::{external::ExternalRegistry, metrics::ResponseCounters},
    request::{quotas::QuotaAccounts, response_memory::ResponseMemory},
    share::sessions::ShareSessions,
    snapshot::HostInfo,
    transactions::CommitGate,
    zones::traffic::ZoneCounters,
};

/// The broker's static configuration, which does not change while it runs.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// The broker's id (`node.id`).
    pub id: BrokerId,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
    /// The listeners that clients connect to.
    pub listeners: Listeners,
    /// The settings for authenticating clients.
    pub logins: LoginConfig,
    /// The default storage class of new topics.
    pub storage_class: StorageClass,
    /// The maximum size of a request, in bytes (`socket.request.max.bytes`). It also bounds the decompressed size of a request's batches.
    pub request_bytes_max: usize,
    /// The memory for the responses that clients have not read yet.
    pub response_memory_bytes: usize,
    /// The maximum number of cached fetch sessions.
    pub fetch_sessions_max: usize,
    /// A request that takes longer is logged (`klamm.log.slow.request.ms`).
    pub slow_request: Duration,
    /// The stores of each storage class, under the names that DescribeLogDirs reports.
    pub log_dirs: Vec<(StorageClass, String)>,
    /// The directory of this broker's replicas, if the cluster stores data on the brokers' own disks.
    pub replica_dir: Option<PathBuf>,
    /// Checks that a key is dynamic and that a value has its type and range, regardless of other keys. Returns the reason if not.
    pub check_change: fn(&str, &str) -> Result<(), String>,
}

/// The background tasks that run only on the controller.
pub(crate) struct ControllerTasks {
    pub(crate) outbox: Outbox,
    pub(crate) mover: Mover,
}

/// The state of one broker, which all its connections and handlers share.
pub struct Broker {
    pub(crate) config: BrokerConfig,
    /// The broker's log levels, which clients can change at runtime.
    pub loggers: Loggers,
    /// Notified when a client requests a reload of the configuration.
    pub reload_requested: Notify,
    pub(crate) env: Env,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) local_shards: LocalShards,
    pub(crate) producer_ids: Arc<ProducerIds>,
    /// Validates the batches with the largest decompressed size, one at a time.
    pub(crate) serial_lane: SerialValidationQueue,
    /// Limits the memory of large batches that are being filtered.
    pub(crate) filter_pools: FilterMemoryPools,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) response_memory: Arc<ResponseMemory>,
    /// Rate-limits warnings about refused state and evicted readers.
    pub(crate) limit_log_limit: LogLimit,
    /// Limits the memory of the partitions that connections keep between fetches.
    pub(crate) fetch_cache_memory: Arc<MemoryPool>,
    pub(crate) derived_logs: DerivedLogCache,
    pub(crate) read_replicas: ReadReplicas,
    pub(crate) replica_selector: ReplicaSelector,
    pub(crate) zone_map: OnceLock<ZoneMap>,
    /// The object store through which proxies pass batches to owners. Unset while there can be no proxies.
    pub(crate) staging: OnceLock<Arc<dyn Staging>>,
    pub(crate) relay_lanes: RelayLanes,
    pub(crate) staged_appends: StagedAppends,
    pub(crate) zone_counters: ZoneCounters,
    /// Rate-limits warnings about clients whose zone has no broker.
    pub(crate) unknown_zone_log_limit: LogLimit,
    put_interval: OnceLock<Box<dyn Fn() -> Duration + Send + Sync>>,
    controller_tasks: ArcSwapOption<ControllerTasks>,
    /// On the controller: how far each other broker has read the metadata journal.
    pub followers: MetadataFollowers,
    pub(crate) read_barrier: ReadBarrier,
    /// The brokers that have just stopped.
    pub departed: DepartedBrokers,
    pub(crate) request_log: RequestLog,
    pub(crate) requests: RequestCounters,
    pub(crate) traffic: TopicTrafficCounters,
    pub(crate) history: Mutex<history::Points>,
    pub(crate) accounts: QuotaAccounts,
    pub(crate) telemetry: ClientTelemetryCache,
    pub(crate) patterns: PatternResolver,
    pub(crate) internal_topics: InternalTopicCreator,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) share_counts: ShareDeliveryCounters,
    pub(crate) commit_gate: CommitGate,
    /// The cache of the registry's parsed schemas.
    pub(crate) schemas: SchemaCache,
    /// The registry that filters use in place of the cluster's own, if `registry.url` is set.
    pub(crate) external_registry: OnceLock<Arc<dyn ExternalRegistry>>,
    pub(crate) registry_responses: ResponseCounters,
    /// The store of SQL's tables, or None if there is none. Unset while the broker starts.
    pub(crate) table_store: OnceLock<Option<Arc<dyn TableStore>>>,
    /// The entry of [`BrokerConfig::log_dirs`] that holds each shard, for a storage class that can have several directories.
    pub(crate) shard_dirs: OnceLock<BTreeMap<ShardId, String>>,
    pub(crate) exports: crate::iceberg::Exports,
    /// The service that runs this broker's mirrors.
    pub(crate) mirrors: OnceLock<Weak<dyn mirror::Service>>,
    /// When the broker started, on the monotonic clock.
    pub(crate) started: Duration,
    /// Queries the surrounding process for its connection count, disk space and first listener.
    pub(crate) host: OnceLock<Box<dyn Fn() -> HostInfo + Send + Sync>>,
    /// Rate-limits warnings about certificates that map to an empty name.
    pub(crate) empty_name_log_limit: LogLimit,
    pub(crate) audit: Arc<AuditQueue>,
    pub(crate) sessions: LocalSessions,
    /// Recent logins and denials, tracked to suppress repeated audit events.
    pub(crate) audit_repeats: Mutex<AuditDeduplicator>,
    /// Rate-limits warnings about failed offset reservations of in-memory topics.
    pub(crate) reservation_log_limit: LogLimit,
}

/// A partition together with the local shard that holds it.
pub(crate) struct LocatedPartition {
    pub(crate) id: PartitionId,
    pub(crate) shard_id: ShardId,
    pub(crate) shard: PartitionShard,
}

impl Broker {
    /// Creates a broker. It serves whichever shards `local_shards` contains at the time of a request.
    pub fn new(
        config: BrokerConfig,
        tunables: Tunables,
        env: Env,
        authorizer: Arc<dyn Authorizer>,
        local_shards: LocalShards,
    ) -> Self {
        local_shards.set_tunables(tunables);
        Self {
            loggers: Loggers::default(),
            reload_requested: Notify::new(),
            serial_lane: SerialValidationQueue::default(),
            filter_pools: FilterMemoryPools::default(),
            fetch_sessions: FetchSessions::new(config.fetch_sessions_max),
            response_memory: ResponseMemory::new(config.response_memory_bytes, Arc::clone(&env.clock)),
            limit_log_limit: LogLimit::for_client_events(),
            fetch_cache_memory: MemoryPool::new(CONNECTION_CACHES_BYTES_MAX),
            derived_logs: DerivedLogCache::default(),
            read_replicas: ReadReplicas::default(),
            replica_selector: ReplicaSelector::new(),
            zone_map: OnceLock::new(),
            staging: OnceLock::new(),
            relay_lanes: RelayLanes::new(),
            staged_appends: StagedAppends::new(),
            zone_counters: ZoneCounters::default(),
            unknown_zone_log_limit: LogLimit::once_per_minute(),
            put_interval: OnceLock::new(),
            request_log: RequestLog::new(config.slow_request),
            requests: RequestCounters::new(),
            traffic: TopicTrafficCounters::default(),
            history: Mutex::default(),
            accounts: QuotaAccounts::default(),
            telemetry: ClientTelemetryCache::default(),
            patterns: PatternResolver::default(),
            internal_topics: InternalTopicCreator::default(),
            share_sessions: ShareSessions::new(),
            share_counts: ShareDeliveryCounters::default(),
            commit_gate: CommitGate::default(),
            schemas: SchemaCache::default(),
            external_registry: OnceLock::new(),
            registry_responses: ResponseCounters::default(),
            table_store: OnceLock::new(),
            shard_dirs: OnceLock::new(),
            started: env.clock.monotonic(),
            host: OnceLock::new(),
            exports: Default::default(),
            mirrors: OnceLock::new(),
            audit: Arc::new(AuditQueue::new(config.id, Arc::clone(&env.clock))),
            sessions: LocalSessions::default(),
            config,
            env,
            authorizer,
            local_shards,
            producer_ids: Arc::default(),
            controller_tasks: ArcSwapOption::empty(),
            followers: MetadataFollowers::default(),
            read_barrier: ReadBarrier::default(),
            departed: DepartedBrokers::default(),
            empty_name_log_limit: LogLimit::for_client_events(),
            audit_repeats: Mutex::default(),
            reservation_log_limit: LogLimit::once_per_minute(),
        }
    }

    /// Starts the controller's background tasks. Returns once each pending effect in the outbox has been tried once.
    #[klamm_env::boxed]
    pub async fn start_controller_tasks(&self) {
        let (local_shards, ids, clock) =
            (self.local_shards.clone(), Arc::clone(&self.producer_ids), Arc::clone(&self.env.clock));
        let outbox = Outbox::start(local_shards.clone(), ids, clock).await;
        let mover = Mover::start(local_shards, self.env.clone(), outbox.waker(), self.config.id);
        self.controller_tasks.store(Some(Arc::new(ControllerTasks { outbox, mover })));
    }

    /// Stops the controller's background tasks, because this broker is no longer the controller.
    pub fn stop_controller_tasks(&self) {
        self.controller_tasks.store(None);
        self.followers.clear();
    }

    /// Returns the controller's background tasks.
    ///
    /// # Errors
    /// If this broker is not the controller.
    pub(crate) fn controller_tasks(&self) -> Result<Arc<ControllerTasks>, ShardError> {
        self.controller_tasks.load_full().ok_or(ShardError::NotServing)
    }

    /// Wakes the outbox and the mover to check for new work, for example after a shard's owner has changed. Does nothing unless this broker
    /// is the controller.
    pub fn wake_controller_tasks(&self) {
        if let Ok(tasks) = self.controller_tasks() {
            tasks.outbox.waker().notify_one();
            tasks.mover.wake();
        }
    }

    /// Records which entry of [`BrokerConfig::log_dirs`] holds each shard of the storage class `disk`. Only the first call has an effect.
    pub fn set_shard_dirs(&self, dirs: BTreeMap<ShardId, String>) {
        let _ = self.shard_dirs.set(dirs);
    }

    /// Sets the function that returns the interval of the stores' put budget. Only the first call has an effect.
    pub fn set_put_interval_source(&self, source: impl Fn() -> Duration + Send + Sync + 'static) {
        let _ = self.put_interval.set(Box::new(source));
    }

    /// Returns how long a write can wait for the put budget; zero if there is none.
    pub(crate) fn put_interval(&self) -> Duration {
        self.put_interval.get().map_or(Duration::ZERO, |source| source())
    }

    /// Returns true if some journals are in an object store, with or without a put budget.
    pub(crate) fn has_object_store(&self) -> bool {
        self.put_interval.get().is_some()
    }

    /// Returns the listener with this name.
    pub fn listener(&self, name: &str) -> Arc<Listener> {
        self.config.listeners.named(name)
    }

    /// Returns the broker's id.
    pub fn id(&self) -> BrokerId {
        self.config.id
    }

    /// Returns the number of topics in the cluster.
    pub fn topic_count(&self) -> usize {
        self.local_shards.image.load().topic_count()
    }

    /// Returns the total number of partitions in the cluster.
    pub fn partition_count(&self) -> usize {
        self.local_shards.image.load().topics().map(|topic| topic.partitions.len()).sum()
    }

    /// Returns the number of groups, of any type, that this broker coordinates.
    pub fn group_count(&self) -> usize {
        self.local_shards.groups().values().map(|groups| groups.image().groups.count()).sum()
    }

    /// Logs how many request and audit lines have been suppressed so far, if any. Call it periodically.
    pub fn log_suppressed(&self, now: Duration) {
        self.request_log.log_suppressed_line_counts(now);
        self.log_repeated_audit_counts(now);
    }

    /// Returns the local shard that coordinates a group or transactional id, or the error for a client that asked the wrong broker.
    pub(crate) fn coordinator_shard(&self, group: &str) -> Result<GroupShard, ErrorCode> {
        let shard = self.local_shards.shard_of_group(group).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if self.local_shards.is_cut_off() {
            return Err(ErrorCode::NOT_COORDINATOR);
        }
        let groups = self.local_shards.groups().get(&shard).cloned();
        // A shard that another broker has taken over keeps its stale state until it is stopped.
        groups.filter(|groups| groups.shard.state() != ShardState::Replaced).ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Sends an event to a group's coordinator and waits for the reply.
    pub(crate) async fn send_group_event(
        &self,
        group: &str,
        event: impl FnOnce(RequestToken) -> Event + Send + 'static,
    ) -> Result<GroupResponse, ErrorCode> {
        self.ask_coordinator(group, event).await.map_err(|(code, _)| code)
    }

    /// Like [`Self::send_group_event`], for an API whose errors have a message.
    pub(crate) async fn ask_coordinator(
        &self,
        group: &str,
        event: impl FnOnce(RequestToken) -> Event + Send + 'static,
    ) -> Result<GroupResponse, (ErrorCode, Option<String>)> {
        let admitted = async { self.coordinator_shard(group)?.ask(event).await }.await;
        admitted.map_err(|code| (code, None))?.map_err(|error| {
            let (code, message) = self.refuse_state(&error);
            (code, Some(message))
        })
    }

    /// Describes classic groups, in the order of `names`, with one query for each coordinator. A group that does not exist yields
    /// `Ok(None)`.
    pub(crate) async fn describe_groups(
        &self,
        names: Vec<String>,
    ) -> Vec<Result<Option<ClassicGroupDescription>, ErrorCode>> {
        let mut by_shard = BTreeMap::<_, Vec<usize>>::new();
        for (position, name) in names.iter().enumerate() {
            by_shard.entry(self.local_shards.shard_of_group(name)).or_default().push(position);
        }
        let mut results: Vec<_> = names.iter().map(|_| Err(ErrorCode::NOT_COORDINATOR)).collect();
        for positions in by_shard.into_values() {
            let shard_names = positions.iter().map(|position| names[*position].clone()).collect();
            match self.coordinator_shard(&names[positions[0]]) {
                Ok(groups) => match groups.describe(shard_names).await {
                    Ok(descriptions) => positions
                        .iter()
                        .zip(descriptions)
                        .for_each(|(position, description)| results[*position] = Ok(description)),
                    Err(code) => positions.iter().for_each(|position| results[*position] = Err(code)),
                },
                Err(code) => positions.iter().for_each(|position| results[*position] = Err(code)),
            }
        }
        results
    }

    /// Looks up a stored or derived topic by `id`, or by `name` if the request carries no id.
    pub(crate) fn topic(&self, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        let image = self.local_shards.image.load();
        if id == Uuid::ZERO {
            return offsets_topic::topic_named(&image, name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        offsets_topic::topic(&image, TopicId(id.0)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
    }

    /// Finds the local shard that holds a partition of a stored topic. The derived offsets topic fails with the error that Kafka returns
    /// for writes to internal topics.
    pub(crate) fn locate(&self, topic: Arc<Topic>, index: i32) -> Result<LocatedPartition, ErrorCode> {
        let shard_id = self.shard_of_partition(&topic, index)?;
        let shard = self.local_shards.shard(shard_id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(LocatedPartition { id: PartitionId { topic: topic.id, index }, shard_id, shard })
    }

    /// Combines [`Self::locate`] and [`LocatedPartition::view`], without cloning the shard's handle.
    pub(crate) fn locate_view(
        &self,
        topic: &Topic,
        index: i32,
        client_epoch: i32,
    ) -> Result<Arc<PartitionView>, ErrorCode> {
        let (shard_id, shards) = (self.shard_of_partition(topic, index)?, self.local_shards.shards());
        let shard = shards.get(&shard_id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(serving_view(shard, PartitionId { topic: topic.id, index }, client_epoch)?.0)
    }

    pub(crate) fn shard_of_partition(&self, topic: &Topic, index: i32) -> Result<ShardId, ErrorCode> {
        if topic.id == offsets_topic::ID {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let shard_id = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.shard;
        // Clients retry on this error until the restore has finished.
        if self.local_shards.image.load().restoring_topic(topic.id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.local_shards.is_cut_off()
            && !shard_id.is_single()
            && self.local_shards.condition().is_outdated
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(shard_id)
    }
}

impl LocatedPartition {
    /// Like [`Self::view`], for callers that report the partition's end offset. Also fails for a partition that is moving away, because its
    /// new shard may already accept writes.
    pub(crate) fn view_for_end_offset(
        &self,
        client_epoch: i32,
    ) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        let found = self.view(client_epoch)?;
        if found.0.phase() == MovePhase::Serving { Ok(found) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// Returns the partition's view and leader epoch. Fails unless `client_epoch` is the current leader epoch, or negative.
    pub(crate) fn view(&self, client_epoch: i32) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        serving_view(&self.shard, self.id, client_epoch)
    }
}

fn serving_view(
    served: &PartitionShard,
    id: PartitionId,
    client_epoch: i32,
) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
    // Get the view before checking the state: if the shard is serving afterwards, the view is not from a load that is still in
    // progress.
    let view = served.view.get(id);
    let ShardState::Serving(epoch) = served.shard.state() else {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    };
    // The metadata lists the partition, but its shard does not hold it yet, or no longer does. As in Kafka, this error makes the client
    // refresh its metadata.
    let view = view.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    // The partition was in this shard before and is now moving back, and this broker's metadata still shows the old location.
    if view.phase() == MovePhase::Arriving {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let epoch = view.leader_epoch(epoch);
    if client_epoch >= 0 && client_epoch != epoch.leader_epoch() {
        return Err(if client_epoch < epoch.leader_epoch() {
            ErrorCode::FENCED_LEADER_EPOCH
        } else {
            ErrorCode::UNKNOWN_LEADER_EPOCH
        });
    }
    Ok((view, epoch))
}
