//! The broker: shards, images, and what handlers share. No sockets: a [`crate::Session`] is given frames.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use klamm_cluster::Topic;
use klamm_env::{Env, LogLimit};
use klamm_group::{GroupResponse, ClassicGroupDescription, Event, Token};
use klamm_model::{BrokerId, Epoch, PartitionId, ShardId, StorageClass, TopicId};
use klamm_partition::MovePhase;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_registry_api::SchemaCache;
use klamm_shard::{PartitionView, ShardError, ShardState};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    Authorizer, GroupShard, Listener, Listeners, Loggers, Logins, PartitionShard, LocalShards, TableStore,
    Tunables,
    auth::sessions::LocalSessions,
    cluster::{
        departed::Departed, followers::Followers, mover::Mover, outbox::Outbox, read_barrier::Freshness,
    },
    fetch::{
        filter_pools::FilterPools, read_replicas::ReadReplicas, replica_selector::ReplicaSelector,
        sessions::FetchSessions,
    },
    groups::patterns::PatternResolver,
    mirror,
    observability::{
        audit_queue::AuditQueue, metrics::RequestCounters, repeats::AuditDeduplicator, request_log::RequestLog,
        share_counts::ShareCounts, telemetry::Telemetry, traffic::Traffic,
    },
    offsets_topic::{self, partitions::DerivedLogs},
    produce::{inflate_budget::SerialLane, producer_ids::ProducerIds},
    registry::metrics::Responses,
    request::quotas::Accounts,
    share::sessions::ShareSessions,
    snapshot::Host,
    transactions::CommitGate,
};

/// What the handlers go by.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// The broker's id (`node.id`).
    pub id: BrokerId,
    /// Where it stands (`broker.rack`).
    pub rack: Option<String>,
    /// Where clients come in.
    pub listeners: Listeners,
    /// How clients log in.
    pub logins: Logins,
    /// The storage class of a topic that does not say.
    pub storage_class: StorageClass,
    /// The largest request, in bytes (`socket.request.max.bytes`); what its batches inflate to is bounded by it too.
    pub request_bytes_max: usize,
    /// Fetch sessions that are kept.
    pub fetch_sessions_max: usize,
    /// A request that takes longer is logged (`klamm.log.slow.request.ms`).
    pub slow_request: Duration,
    /// The stores of each storage class, as DescribeLogDirs names it.
    pub log_dirs: Vec<(StorageClass, String)>,
    /// Why a key can't get a value while the broker runs.
    pub check_change: fn(&str, &str) -> Result<(), String>,
}

/// What only the controller does.
pub(crate) struct Duties {
    pub(crate) outbox: Outbox,
    pub(crate) mover: Mover,
}

/// One broker.
pub struct Broker {
    pub(crate) config: BrokerConfig,
    /// How much is logged.
    pub loggers: Loggers,
    /// The configuration is to be read again.
    pub reload_asked: Notify,
    pub(crate) env: Env,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) local_shards: LocalShards,
    pub(crate) producer_ids: Arc<ProducerIds>,
    /// Validates the batches that expand most, one at a time.
    pub(crate) serial_lane: SerialLane,
    /// Limits the memory of large batches that are being filtered.
    pub(crate) filter_pools: FilterPools,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) derived_logs: DerivedLogs,
    pub(crate) read_replicas: ReadReplicas,
    pub(crate) replica_selector: ReplicaSelector,
    duties: ArcSwapOption<Duties>,
    /// How far the other brokers know the cluster's state.
    pub followers: Followers,
    pub(crate) freshness: Freshness,
    pub(crate) departed: Departed,
    pub(crate) request_log: RequestLog,
    pub(crate) requests: RequestCounters,
    pub(crate) traffic: Traffic,
    pub(crate) accounts: Accounts,
    pub(crate) telemetry: Telemetry,
    pub(crate) patterns: PatternResolver,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) share_counts: ShareCounts,
    pub(crate) commit_gate: CommitGate,
    /// The parsed schemas of the registry.
    pub(crate) schemas: SchemaCache,
    pub(crate) registry_responses: Responses,
    /// Where SQL keeps its tables, if it does; not set while the broker starts.
    pub(crate) table_store: OnceLock<Option<Arc<dyn TableStore>>>,
    /// Which of [`BrokerConfig::log_dirs`] has a shard, where its storage class may have several.
    pub(crate) shard_dirs: OnceLock<BTreeMap<ShardId, String>>,
    /// What runs its mirrors.
    pub(crate) mirrors: OnceLock<Weak<dyn mirror::Service>>,
    /// When it started, by the monotonic clock.
    pub(crate) started: Duration,
    /// Asks the process around it.
    pub(crate) host: OnceLock<Box<dyn Fn() -> Host + Send + Sync>>,
    /// Limits the log's lines about certificates that map to an empty name.
    pub(crate) empty_name_lines: LogLimit,
    pub(crate) audit: Arc<AuditQueue>,
    pub(crate) sessions: LocalSessions,
    /// The recent logins and denials.
    pub(crate) audit_repeats: Mutex<AuditDeduplicator>,
    /// Limits the log's lines about offsets of topics in memory that can't be reserved.
    pub(crate) unreserved_lines: LogLimit,
}

/// A partition that was found.
pub(crate) struct Located {
    pub(crate) id: PartitionId,
    pub(crate) shard_id: ShardId,
    pub(crate) shard: PartitionShard,
}

impl Broker {
    /// A broker. It serves the shards that it has at each moment.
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
            reload_asked: Notify::new(),
            serial_lane: SerialLane::default(),
            filter_pools: FilterPools::default(),
            fetch_sessions: FetchSessions::new(config.fetch_sessions_max),
            derived_logs: DerivedLogs::default(),
            read_replicas: ReadReplicas::default(),
            replica_selector: ReplicaSelector::new(),
            request_log: RequestLog::new(config.slow_request),
            requests: RequestCounters::new(),
            traffic: Traffic::default(),
            accounts: Accounts::default(),
            telemetry: Telemetry::default(),
            patterns: PatternResolver::default(),
            share_sessions: ShareSessions::new(),
            share_counts: ShareCounts::default(),
            commit_gate: CommitGate::default(),
            schemas: SchemaCache::default(),
            registry_responses: Responses::default(),
            table_store: OnceLock::new(),
            shard_dirs: OnceLock::new(),
            started: env.clock.monotonic(),
            host: OnceLock::new(),
            mirrors: OnceLock::new(),
            audit: Arc::new(AuditQueue::new(config.id, Arc::clone(&env.clock))),
            sessions: LocalSessions::default(),
            config,
            env,
            authorizer,
            local_shards,
            producer_ids: Arc::default(),
            duties: ArcSwapOption::empty(),
            followers: Followers::default(),
            freshness: Freshness::default(),
            departed: Departed::default(),
            empty_name_lines: LogLimit::for_client_events(),
            audit_repeats: Mutex::default(),
            unreserved_lines: LogLimit::once_per_minute(),
        }
    }

    /// Takes up the controller's duties. Returns when each effect that stands in the outbox was tried once.
    #[klamm_env::boxed]
    pub async fn lead(&self) {
        let (parts, ids, clock) =
            (self.local_shards.clone(), Arc::clone(&self.producer_ids), Arc::clone(&self.env.clock));
        let outbox = Outbox::start(parts.clone(), ids, clock).await;
        let mover = Mover::start(parts, self.env.clone(), outbox.waker(), self.config.id);
        self.duties.store(Some(Arc::new(Duties { outbox, mover })));
    }

    /// Another broker is the controller.
    pub fn follow(&self) {
        self.duties.store(None);
        self.followers.clear();
    }

    /// The controller's duties.
    ///
    /// # Errors
    /// If this broker does not have them.
    pub(crate) fn duties(&self) -> Result<Arc<Duties>, ShardError> {
        self.duties.load_full().ok_or(ShardError::NotServing)
    }

    /// Has the outbox look for something to deliver: a shard has another owner.
    pub fn deliver(&self) {
        if let Ok(duties) = self.duties() {
            duties.outbox.waker().notify_one();
            duties.mover.wake();
        }
    }

    /// Says which of [`BrokerConfig::log_dirs`] has each shard of the storage class `disk`. Only the first call counts.
    pub fn set_shard_dirs(&self, dirs: BTreeMap<ShardId, String>) {
        let _ = self.shard_dirs.set(dirs);
    }

    /// A listener, by its name.
    pub fn listener(&self, name: &str) -> Arc<Listener> {
        self.config.listeners.named(name)
    }

    /// Its id in the cluster.
    pub fn id(&self) -> BrokerId {
        self.config.id
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.local_shards.image.load().topic_count()
    }

    /// How many partitions all topics have.
    pub fn partition_count(&self) -> usize {
        self.local_shards.image.load().topics().map(|topic| topic.partitions.len()).sum()
    }

    /// How many groups of any type this broker coordinates.
    pub fn group_count(&self) -> usize {
        self.local_shards.groups().values().map(|groups| groups.image().groups.count()).sum()
    }

    /// Logs how many lines about requests were left out until now, if any. To be called now and then.
    pub fn log_left_out(&self, now: Duration) {
        self.request_log.log_left_out(now);
        self.log_repeats(now);
    }

    /// The shard of a group.
    pub(crate) fn groups_of(&self, group: &str) -> Result<GroupShard, ErrorCode> {
        let shard = self.local_shards.shard_of_group(group).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if self.local_shards.is_cut_off() {
            return Err(ErrorCode::NOT_COORDINATOR);
        }
        let groups = self.local_shards.groups().get(&shard).cloned();
        // One that was replaced still has its last state, until it is stopped.
        groups.filter(|groups| groups.shard.state() != ShardState::Replaced).ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Gives a group's coordinator an event and waits for its answer.
    pub(crate) async fn ask_group(
        &self,
        group: &str,
        event: impl FnOnce(Token) -> Event + Send + 'static,
    ) -> Result<GroupResponse, ErrorCode> {
        self.groups_of(group)?.ask(event).await
    }

    /// Groups as their coordinators know them; None for those that are not there.
    pub(crate) async fn describe_groups(
        &self,
        names: Vec<String>,
    ) -> Vec<Result<Option<ClassicGroupDescription>, ErrorCode>> {
        let mut by_shard = BTreeMap::<_, Vec<usize>>::new();
        for (number, name) in names.iter().enumerate() {
            by_shard.entry(self.local_shards.shard_of_group(name)).or_default().push(number);
        }
        let mut all: Vec<_> = names.iter().map(|_| Err(ErrorCode::NOT_COORDINATOR)).collect();
        for numbers in by_shard.into_values() {
            let asked = numbers.iter().map(|number| names[*number].clone()).collect();
            match self.groups_of(&names[numbers[0]]) {
                Ok(groups) => match groups.describe(asked).await {
                    Ok(told) => numbers.iter().zip(told).for_each(|(number, one)| all[*number] = Ok(one)),
                    Err(code) => numbers.iter().for_each(|number| all[*number] = Err(code)),
                },
                Err(code) => numbers.iter().for_each(|number| all[*number] = Err(code)),
            }
        }
        all
    }

    /// A stored or derived topic, by its id if it has one on the wire, else by its name.
    pub(crate) fn topic(&self, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        let image = self.local_shards.image.load();
        if id == Uuid::ZERO {
            return offsets_topic::topic_named(&image, name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        offsets_topic::topic(&image, TopicId(id.0)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
    }

    /// A partition of a stored topic. The derived one gets the error with which Kafka refuses writes to internal topics.
    pub(crate) fn locate(&self, topic: Arc<Topic>, index: i32) -> Result<Located, ErrorCode> {
        if topic.id == offsets_topic::ID {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let shard_id = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.shard;
        // Clients retry until the restore has ended.
        if self.local_shards.image.load().restoring_topic(topic.id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let shard = self.local_shards.shard(shard_id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(Located { id: PartitionId { topic: topic.id, index }, shard_id, shard })
    }
}

impl Located {
    /// As [`Self::view`], to say where the partition ends. One that leaves may go on elsewhere already.
    pub(crate) fn leading_view(&self, client_epoch: i32) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        let found = self.view(client_epoch)?;
        if found.0.phase() == MovePhase::Serving { Ok(found) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// The readers' side of the partition, once the client's idea of the leader epoch was found current.
    pub(crate) fn view(&self, client_epoch: i32) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        // The view first: if the shard serves after that, no load that the view may have been taken from is under way.
        let view = self.shard.view.get(self.id);
        let ShardState::Serving(epoch) = self.shard.shard.state() else {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        };
        // The metadata has it, its shard does not yet or no more. As Kafka says then: look the topic up again.
        let view = view.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        // It was here before, it is about to be here again, and this broker has old news of where it is.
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
}
