//! Figures about a broker, for those who watch it. Requests are counted as they are answered; everything else is looked up when
//! somebody asks.

use std::{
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
use klamm_shard::{Progress, ShardState};

use crate::{Broker, request::apis::served};

/// Counts of the requests of an API.
#[derive(Debug, Default)]
struct OfApi {
    errors: AtomicU64,
    times: LatencyHistogram,
}

/// Counts of all requests.
pub(crate) struct Requests(Vec<OfApi>);

/// The requests of an API since the broker started.
#[derive(Debug, Clone)]
pub struct RequestFigures {
    /// The API.
    pub api: ApiKey,
    /// How many were answered with an error.
    pub errors: u64,
    /// How long they took, without waiting for records or for other members.
    pub times: Counted,
}

impl Requests {
    pub(crate) fn new() -> Self {
        Self(served().iter().map(|_| OfApi::default()).collect())
    }

    pub(crate) fn count(&self, api: ApiKey, took: Duration, is_error: bool) {
        let Ok(at) = served().binary_search_by_key(&api.key(), |served| served.key.key()) else { return };
        let of_api = &self.0[at];
        of_api.times.count(took);
        of_api.errors.fetch_add(is_error.into(), Relaxed);
    }
}

/// A partition that this broker leads.
#[derive(Debug, Clone)]
pub struct PartitionFigures {
    /// Its index.
    pub index: i32,
    /// This broker.
    pub leader: BrokerId,
    /// Its first offset.
    pub begin: i64,
    /// The offset after its last record.
    pub end: i64,
    /// The last stable offset: readers of committed records get nothing from here on.
    pub stable: i64,
    /// What it takes in its store.
    pub bytes: u64,
    /// How many brokers have a copy or can lead it.
    pub replicas: usize,
    /// How many of them have all that was acknowledged.
    pub in_sync: usize,
}

/// A topic.
#[derive(Debug, Clone)]
pub struct TopicFigures {
    /// Its name.
    pub name: String,
    /// How many partitions it has.
    pub partition_count: usize,
    /// Those that this broker leads.
    pub partitions: Vec<PartitionFigures>,
}

/// A classic group or a consumer group that this broker coordinates.
#[derive(Debug, Clone)]
pub struct GroupFigures {
    /// Its name.
    pub name: String,
    /// Its type, as ListGroups names it.
    pub group_type: &'static str,
    /// Its state, likewise. That of a classic group is the result of its last completed rebalance.
    pub state: &'static str,
    /// How many members it has.
    pub members: usize,
    /// Topic, partition, committed offset, and by how much the partition's end is above it, if this broker leads the partition.
    pub offsets: Vec<(String, i32, i64, Option<i64>)>,
}

fn type_and_state(group: &Group) -> (GroupType, GroupState) {
    match group.consumer() {
        Some(consumer) => (GroupType::Consumer, consumer.state()),
        None if group.has_members() => (GroupType::Classic, GroupState::Stable),
        None => (GroupType::Classic, GroupState::Empty),
    }
}

impl Broker {
    /// The requests that were answered, by API.
    pub fn request_figures(&self) -> Vec<RequestFigures> {
        let figures = |(of_api, served): (&OfApi, &crate::Served)| RequestFigures {
            api: served.key,
            errors: of_api.errors.load(Relaxed),
            times: of_api.times.read(),
        };
        self.requests.0.iter().zip(served()).map(figures).collect()
    }

    /// The topics, by name.
    pub fn topic_figures(&self) -> Vec<TopicFigures> {
        let image = self.local_shards.image.load();
        let topic = |topic: &Arc<klamm_cluster::Topic>| {
            let partition = |(index, place): (i32, &klamm_cluster::TopicPartition)| {
                let id = PartitionId { topic: topic.id, index };
                let view = self.local_shards.shard(place.shard)?.view.get(id)?;
                let (marks, led) = (view.watermarks(), self.led(id, place));
                Some(PartitionFigures {
                    index,
                    leader: self.config.id,
                    begin: marks.log_start,
                    end: marks.high_watermark,
                    stable: marks.last_stable_offset,
                    bytes: view.bytes(),
                    replicas: led.replicas.len(),
                    in_sync: led.in_sync.len(),
                })
            };
            TopicFigures {
                name: topic.name.to_string(),
                partition_count: topic.partitions.len(),
                partitions: (0..).zip(&topic.partitions).filter_map(partition).collect(),
            }
        };
        image.topics().map(topic).collect()
    }

    /// How the shards that are served here write: the metadata's if this broker is the controller, then the others.
    pub fn shard_figures(&self) -> Vec<(ShardId, Arc<Progress>)> {
        let cluster = self.local_shards.cluster().ok().map(|cluster| (ShardId::CLUSTER, cluster.progress()));
        let (partitions, groups) = (self.local_shards.shards(), self.local_shards.groups());
        let partitions = partitions.iter().map(|(id, shard)| (*id, shard.shard.progress()));
        cluster
            .into_iter()
            .chain(partitions)
            .chain(groups.iter().map(|(id, of)| (*id, of.shard.progress())))
            .collect()
    }

    /// The classic groups and consumer groups, by shard and name.
    pub fn group_figures(&self) -> Vec<GroupFigures> {
        let mut all = Vec::new();
        for shard in self.local_shards.groups().values() {
            let image = shard.image();
            for (name, group) in image.groups.iter() {
                let offsets = image.groups.offsets(name.as_str()).map(|(topic, partition, committed)| {
                    let end = self.end_of(topic.as_str(), partition);
                    (
                        topic.to_string(),
                        partition,
                        committed.offset,
                        end.map(|end| (end - committed.offset).max(0)),
                    )
                });
                let (group_type, state) = type_and_state(group);
                all.push(GroupFigures {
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

    /// Where a partition ends that this broker leads.
    fn end_of(&self, topic: &str, partition: i32) -> Option<i64> {
        let located = self.locate(self.topic(topic, Uuid::ZERO).ok()?, partition).ok()?;
        Some(located.shard.view.get(located.id)?.watermarks().high_watermark)
    }

    /// The brokers that are live, and the controller.
    pub fn broker_figures(&self) -> (usize, BrokerId) {
        (
            self.local_shards.image.load().brokers().filter(|broker| broker.is_live()).count().max(1),
            self.controller_id(),
        )
    }

    /// What keeps this broker from its work; nothing if it does all of it.
    pub fn unready(&self) -> Vec<String> {
        let mut why = Vec::new();
        if self.local_shards.is_cut_off() {
            why.push("the controller gets no heartbeats from this broker".to_owned());
        }
        let (image, groups) = (self.local_shards.image.load(), self.local_shards.groups());
        let is_served = |shard| {
            let serves_groups =
                groups.get(&shard).is_some_and(|of| matches!(of.shard.state(), ShardState::Serving(_)));
            self.local_shards.serves(shard) || serves_groups
        };
        let own = image.shards().filter(|(_, shard)| shard.owner == Some(self.config.id));
        why.extend(
            own.filter(|(id, _)| !is_served(*id)).map(|(id, _)| format!("shard {} is not served yet", id.0)),
        );
        why.extend(crate::request::restoring::unfinished(self));
        let behind = self.local_shards.catching_up().into_iter();
        why.extend(behind.map(|id| format!("the replica of shard {} has not caught up yet", id.0)));
        why
    }
}
