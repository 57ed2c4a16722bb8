//! A broker's metrics for monitoring. Requests are counted as they complete; all other metrics are computed on demand.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::{Counted, LatencyHistogram};
use klamm_group::{Group, GroupState, GroupType};
use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_protocol::{ApiKey, Uuid};
use klamm_shard::{ShardProgress, ShardState};

use crate::{MonitoringService, request::apis::served};

const NO_OFFSET: i64 = -1;

/// The error count and the latency histogram of one API.
#[derive(Debug, Default)]
struct ApiCounters {
    errors: AtomicU64,
    latency: LatencyHistogram,
}

/// The request counters of each served API, in the order of `served()`.
pub(crate) struct RequestCounters(Vec<ApiCounters>);

/// The metrics of one API's requests since the broker started.
#[derive(Debug, Clone)]
pub struct RequestMetrics {
    /// The Kafka API that the requests belong to.
    pub api: ApiKey,
    /// The number of requests whose response had an error.
    pub errors: u64,
    /// The histogram of request latencies, excluding time spent waiting for records or for other group members.
    pub latency: Counted,
}

impl RequestCounters {
    pub(crate) fn new() -> Self {
        Self(served().iter().map(|_| ApiCounters::default()).collect())
    }

    pub(crate) fn count(&self, api: ApiKey, took: Duration, is_error: bool) {
        let Ok(index) = served().binary_search_by_key(&api.key(), |served| served.key.key()) else { return };
        let counters = &self.0[index];
        counters.latency.count(took);
        counters.errors.fetch_add(is_error.into(), Relaxed);
    }
}

/// The metrics of a partition that this broker leads.
#[derive(Debug, Clone)]
pub struct PartitionMetrics {
    /// The partition's index in its topic.
    pub index: i32,
    /// The partition's leader, which is always this broker.
    pub leader: BrokerId,
    /// The log start offset.
    pub log_start: i64,
    /// The high watermark, which is the offset after the last record.
    pub high_watermark: i64,
    /// The last stable offset. `read_committed` consumers get no records at or above it.
    pub last_stable_offset: i64,
    /// The partition's size in its store.
    pub bytes: u64,
    /// The number of brokers that hold a replica of the partition or can lead it.
    pub replicas: usize,
    /// The number of replicas that have all acknowledged records.
    pub in_sync: usize,
}

/// The metrics of a topic.
#[derive(Debug, Clone)]
pub struct TopicMetrics {
    /// The topic's name.
    pub name: String,
    /// The topic's total number of partitions, on all brokers.
    pub partition_count: usize,
    /// The metrics of the partitions that this broker leads.
    pub partitions: Vec<PartitionMetrics>,
}

/// The metrics of a classic, consumer or streams group that this broker coordinates.
#[derive(Debug, Clone)]
pub struct GroupMetrics {
    /// The group id.
    pub name: String,
    /// The group's type, as ListGroups reports it.
    pub group_type: &'static str,
    /// The group's state, as ListGroups names it. For a classic group, this is the result of its last completed rebalance.
    pub state: &'static str,
    /// The number of members in the group.
    pub members: usize,
    /// The topic, partition, committed offset and lag of each partition that the group reads. Without a commit, the offset is -1, and all
    /// records count as lag. The lag is None unless this broker leads the partition.
    pub offsets: Vec<(String, i32, i64, Option<i64>)>,
}

fn type_and_state(group: &Group) -> (GroupType, GroupState) {
    if let Some(streams) = group.streams() {
        return (GroupType::Streams, streams.state());
    }
    match group.consumer() {
        Some(consumer) => (GroupType::Consumer, consumer.state()),
        None if group.has_members() => (GroupType::Classic, GroupState::Stable),
        None => (GroupType::Classic, GroupState::Empty),
    }
}

impl MonitoringService {
    /// Returns the request metrics of each served API.
    pub fn request_metrics(&self) -> Vec<RequestMetrics> {
        let metrics = |(counters, served): (&ApiCounters, &crate::ServedApi)| RequestMetrics {
            api: served.key,
            errors: counters.errors.load(Relaxed),
            latency: counters.latency.read(),
        };
        self.requests.counters.0.iter().zip(served()).map(metrics).collect()
    }

    /// Returns the metrics of all topics, ordered by name.
    pub fn topic_metrics(&self) -> Vec<TopicMetrics> {
        self.topic_metrics_where(|_, _| true)
    }

    /// Like [`Self::topic_metrics`], for the topics that `is_wanted` selects by their name and the number of their partitions on this broker.
    pub fn topic_metrics_where(&self, mut is_wanted: impl FnMut(&str, usize) -> bool) -> Vec<TopicMetrics> {
        let (image, shards) = (self.local_shards.image.load(), self.local_shards.shards());
        let led_here = |topic: &klamm_cluster::Topic| {
            topic.partitions.iter().filter(|one| shards.contains_key(&one.shard)).count()
        };
        let topic = |topic: &Arc<klamm_cluster::Topic>| {
            let partition = |(index, assignment): (i32, &klamm_cluster::TopicPartition)| {
                let id = PartitionId { topic: topic.id, index };
                let view = shards.get(&assignment.shard)?.view.get(id)?;
                let (marks, led) = (view.watermarks(), self.metadata.leadership(id, assignment));
                Some(PartitionMetrics {
                    index,
                    leader: self.config.id,
                    log_start: marks.log_start,
                    high_watermark: marks.high_watermark,
                    last_stable_offset: marks.last_stable_offset,
                    bytes: view.bytes(),
                    replicas: led.replicas.len(),
                    in_sync: led.in_sync.len(),
                })
            };
            TopicMetrics {
                name: topic.name.to_string(),
                partition_count: topic.partitions.len(),
                partitions: (0..).zip(&topic.partitions).filter_map(partition).collect(),
            }
        };
        image.topics().filter(|one| is_wanted(one.name.as_str(), led_here(one))).map(topic).collect()
    }

    /// Returns the write progress of each shard that this broker serves: shard 0 first if this broker is the controller, then the others.
    pub fn shard_metrics(&self) -> Vec<(ShardId, Arc<ShardProgress>)> {
        let cluster = self.local_shards.cluster().ok().map(|cluster| (ShardId::CLUSTER, cluster.progress()));
        let (partitions, groups) = (self.local_shards.shards(), self.local_shards.groups());
        let partitions = partitions.iter().map(|(id, shard)| (*id, shard.shard.progress()));
        cluster
            .into_iter()
            .chain(partitions)
            .chain(groups.iter().map(|(id, group_shard)| (*id, group_shard.shard.progress())))
            .collect()
    }

    /// Returns the metrics of the classic groups and consumer groups that this broker coordinates, ordered by shard and name.
    pub fn group_metrics(&self) -> Vec<GroupMetrics> {
        let mut all = Vec::new();
        for shard in self.local_shards.groups().values() {
            let image = shard.image();
            for (name, group) in image.groups.iter() {
                let mut offsets = BTreeMap::new();
                let consumed = group.consumed_topics();
                for topic in consumed.iter().filter_map(|name| self.metadata.topic(name, Uuid::ZERO).ok()) {
                    let indexes = (0..).take(topic.partitions.len());
                    offsets.extend(indexes.map(|index| ((topic.name.to_string(), index), NO_OFFSET)));
                }
                let committed = image.groups.offsets(name.as_str()).filter(|(.., one)| one.offset >= 0);
                offsets.extend(committed.map(|(topic, index, one)| ((topic.to_string(), index), one.offset)));
                let offsets = offsets.into_iter().map(|((topic, partition), offset)| {
                    let log = self.log_range_of(&topic, partition);
                    (topic, partition, offset, log.map(|log| (log.end - offset.max(log.start)).max(0)))
                });
                let (group_type, state) = type_and_state(group);
                all.push(GroupMetrics {
                    name: name.as_str().to_owned(),
                    group_type: group_type.name(),
                    state: state.name(),
                    members: group.member_count(),
                    offsets: offsets.collect(),
                });
            }
        }
        all
    }

    /// Returns a partition's log start offset and high watermark, if this broker leads the partition.
    fn log_range_of(&self, topic: &str, partition: i32) -> Option<Range<i64>> {
        let located = self.metadata.locate(self.metadata.topic(topic, Uuid::ZERO).ok()?, partition).ok()?;
        let marks = located.shard.view.get(located.id)?.watermarks();
        Some(marks.log_start..marks.high_watermark)
    }

    /// Returns the cluster's id, as clients see it.
    pub fn cluster_id(&self) -> Option<String> {
        self.local_shards.image.load().id().map(|id| Uuid(id).to_string())
    }

    /// Returns the number of live brokers, and the controller's id.
    pub fn live_broker_count_and_controller(&self) -> (usize, BrokerId) {
        (
            self.local_shards.image.load().brokers().filter(|broker| broker.is_live()).count().max(1),
            self.metadata.controller_id(),
        )
    }

    /// Returns the reasons why this broker is not ready. The list is empty if it is ready.
    pub fn unready_reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        let (image, groups) = (self.local_shards.image.load(), self.local_shards.groups());
        let is_served = |shard| {
            let of_partitions = self.local_shards.shard(shard).map(|local| local.shard.state());
            let state = of_partitions.or_else(|| groups.get(&shard).map(|local| local.shard.state()));
            matches!(state, Some(ShardState::Serving(_)))
        };
        let owned = image.shards().filter(|(_, shard)| shard.owner == Some(self.config.id));
        let (served, unserved): (Vec<_>, Vec<_>) = owned.map(|(id, _)| id).partition(|id| is_served(*id));
        // While the bucket behind a journal store is down, no broker can take over a shard or the controller's role. Clients still need
        // the shards that are served.
        let condition = self.local_shards.condition();
        let lacks_store = |broker| condition.has_fault(broker, crate::FaultKind::StoreUnavailable);
        let waits_for_store = image.has_journal_store() && !served.is_empty() && lacks_store(self.config.id);
        // Another broker's report shows that this one is not isolated.
        let is_shared = image.live_brokers_from(0).any(|other| other != self.config.id && lacks_store(other));
        if self.local_shards.is_cut_off() && !(waits_for_store && is_shared) {
            reasons.push("the controller gets no heartbeats from this broker".to_owned());
        }
        if !waits_for_store {
            reasons.extend(unserved.iter().map(|id| format!("shard {} is not served yet", id.0)));
        }
        reasons.extend(crate::request::restoring::unfinished_restore_message(&self.requests));
        let behind = self.local_shards.catching_up_shards().into_iter();
        reasons.extend(behind.map(|id| format!("the replica of shard {} has not caught up yet", id.0)));
        reasons
    }
}
