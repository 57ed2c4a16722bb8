//! Builds a snapshot, in time linear in the number of partitions and committed offsets.

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Duration};

use klamm_cluster::Endpoint;
use klamm_env::Space;
use klamm_model::{PartitionId, StorageClass};
use klamm_protocol::ApiKey;

use super::messages::{DiskSpace, GroupOffsets, Position, Snapshot, StorageClassUsage, TopicOffsetRanges};
use crate::{MonitoringService, Operation, Principal, Resource};

/// The maximum number of partitions with lost records that a snapshot lists.
const PARTITIONS_WITH_LOST_RECORDS_MAX: usize = 10;

/// Data for a snapshot that only the process hosting the broker can provide.
#[derive(Debug, Default)]
pub struct HostInfo {
    /// The number of open connections from Kafka clients.
    pub connections: u64,
    /// The total and free space of the disk that holds the data directory.
    pub space: Option<Space>,
    /// The broker's first listener.
    pub listener: FirstListener,
    /// The name of each listener, in the order of `listen`, with the host and port at which other machines reach it.
    pub endpoints: Vec<Endpoint>,
    /// The counters of the broker's object stores. None if it has no object store.
    pub object_stores: Option<StoreCounters>,
}

/// A broker's requests to its object stores since it started, and their budget.
#[derive(Debug, Clone, Copy, Default)]
pub struct StoreCounters {
    /// The number of puts, gets, lists, deletes and copies.
    pub requests: [u64; 5],
    /// The number of requests that the put budget limits.
    pub small_writes: u64,
    /// The put budget's interval. Zero if the budget is off.
    pub put_interval: Duration,
    /// Its interval while it holds a client back.
    pub shortest_put_interval: Duration,
    /// The total time for which it has delayed such clients.
    pub limited_time: Duration,
}

/// How clients reach a broker's first listener.
#[derive(Debug, Clone, Default)]
pub struct FirstListener {
    /// The advertised address as `host:port`, or the bound address if none is advertised.
    pub address: String,
    /// Whether the listener uses TLS.
    pub has_tls: bool,
    /// Whether clients authenticate with SASL.
    pub has_sasl: bool,
}

/// A predicate that returns whether the caller may describe a resource.
pub(crate) type CanDescribe<'a> = &'a (dyn Fn(Resource<'_>) -> bool + Sync);

impl MonitoringService {
    /// Returns a snapshot of this broker's metrics. The caller must already be authorized to describe the cluster.
    #[klamm_env::boxed]
    pub async fn snapshot(&self, principal: &Principal, from: IpAddr) -> Snapshot {
        let host = self.process.host_info().unwrap_or_default();
        let disk = self.fullest_disk(host.space).await;
        let can_describe: CanDescribe<'_> =
            &|resource| self.access.may(principal, from, Operation::Describe, resource);
        let requests = self.request_metrics();
        let latency = |api| requests.iter().find(|of| of.api == api).map(|of| of.latency.steps.clone());
        let (storage, topics, lost_records) = self.led_partitions(can_describe);
        let mut snapshot = Snapshot {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: self.env.clock.monotonic().saturating_sub(self.started).as_millis() as u64,
            unready: self.unready_reasons(),
            connections: host.connections,
            disk,
            produce_latency: latency(ApiKey::Produce).unwrap_or_default(),
            fetch_latency: latency(ApiKey::Fetch).unwrap_or_default(),
            storage,
            topics,
            groups: self.group_offsets(can_describe),
            is_disk_full: self.metadata.is_disk_full(),
            lost_records,
            stalled_shards: self.stalled_shards(),
            ..Snapshot::default()
        };
        for traffic in self.traffic_metrics() {
            if traffic.is_overflow() || can_describe(Resource::Topic(&traffic.topic)) {
                snapshot.produced_bytes += traffic.bytes_in;
                snapshot.produced_records += traffic.records_in;
                snapshot.fetched_bytes += traffic.bytes_out;
                snapshot.fetched_records += traffic.records_out;
            }
        }
        snapshot
    }

    /// Returns the part of a snapshot that concerns the health, which is cheap to collect.
    pub fn condition_snapshot(&self, principal: &Principal, from: IpAddr) -> Snapshot {
        let (_, _, lost_records) =
            self.led_partitions(&|resource| self.access.may(principal, from, Operation::Describe, resource));
        Snapshot {
            unready: self.unready_reasons(),
            is_disk_full: self.metadata.is_disk_full(),
            lost_records,
            stalled_shards: self.stalled_shards(),
            ..Snapshot::default()
        }
    }

    fn stalled_shards(&self) -> Vec<u32> {
        const STALLED_AFTER: std::time::Duration = std::time::Duration::from_secs(3);
        let (now, partitions, groups) =
            (self.env.clock.monotonic(), self.local_shards.shards(), self.local_shards.groups());
        let states = partitions
            .iter()
            .map(|(id, one)| (id, one.shard.state()))
            .chain(groups.iter().map(|(id, one)| (id, one.shard.state())));
        let reloading =
            states.filter(|(_, state)| *state == klamm_shard::ShardState::Loading).map(|(id, _)| id.0);
        let waiting =
            self.local_shards.commit_waits().into_iter().filter(|(_, since)| now > *since + STALLED_AFTER);
        waiting.map(|(id, _)| id.0).chain(reloading).collect()
    }

    async fn fullest_disk(&self, data_dir_space: Option<Space>) -> Option<DiskSpace> {
        let mut all = Vec::from_iter(data_dir_space);
        for (class, name) in &self.config.log_dirs {
            if *class == StorageClass::Disk {
                all.extend(self.env.disk.space(Path::new(name)).await.ok());
            }
        }
        let free = |space: &Space| space.usable as f64 / space.total as f64;
        let fullest =
            all.into_iter().filter(|space| space.total > 0).min_by(|a, b| free(a).total_cmp(&free(b)))?;
        Some(DiskSpace { total: fullest.total, usable: fullest.usable })
    }

    fn led_partitions(
        &self,
        can_describe: CanDescribe<'_>,
    ) -> (Vec<StorageClassUsage>, Vec<TopicOffsetRanges>, Vec<String>) {
        let (image, mut lost_records) = (self.local_shards.image.load(), Vec::new());
        let (mut classes, mut topics) = (BTreeMap::<_, (u64, u64)>::new(), Vec::new());
        for topic in image.topics() {
            let name = topic.name.as_str();
            if !can_describe(Resource::Topic(name)) {
                continue;
            }
            let mut ranges = TopicOffsetRanges { name: name.to_owned(), ..TopicOffsetRanges::default() };
            for (index, location) in (0..).zip(&topic.partitions) {
                let id = PartitionId { topic: topic.id, index };
                let Some(view) = self.local_shards.shard(location.shard).and_then(|shard| shard.view.get(id))
                else {
                    continue;
                };
                let marks = view.watermarks();
                ranges.indexes.push(index);
                ranges.starts.push(marks.log_start);
                ranges.ends.push(marks.high_watermark);
                ranges.sizes.push(view.bytes());
                if lost_records.len() < PARTITIONS_WITH_LOST_RECORDS_MAX {
                    let lost = view.lost_offsets(0).map(|offsets| ("lost the offsets", offsets));
                    let damaged = || view.damaged_offsets().map(|offsets| ("damage in the offsets", offsets));
                    if let Some((problem, offsets)) = lost.or_else(damaged) {
                        lost_records.push(format!(
                            "{name}[{index}] has {problem} {} to {}",
                            offsets.start,
                            offsets.end - 1
                        ));
                    }
                }
                let class = image.class_of(location.shard).unwrap_or(topic.class);
                let (partitions, bytes) = classes.entry(class.name()).or_default();
                *partitions += 1;
                *bytes += view.bytes();
            }
            if !ranges.indexes.is_empty() {
                topics.push(ranges);
            }
        }
        let usage = |(class, (partitions, bytes)): (&str, _)| StorageClassUsage {
            class: class.to_owned(),
            partitions,
            bytes,
        };
        (classes.into_iter().map(usage).collect(), topics, lost_records)
    }

    pub(crate) fn group_offsets(&self, can_describe: CanDescribe<'_>) -> Vec<GroupOffsets> {
        let mut all = Vec::new();
        let mut add =
            |name: String, members: usize, positions: &mut dyn Iterator<Item = (Position, Option<u64>)>| {
                if !can_describe(Resource::Group(&name)) {
                    return;
                }
                let mut group = GroupOffsets { name, members: members as u64, ..GroupOffsets::default() };
                for (position, lag) in
                    positions.filter(|(position, _)| can_describe(Resource::Topic(&position.topic)))
                {
                    match lag {
                        Some(lag) => group.local_lag = group.local_lag.saturating_add(lag),
                        None => group.remote.push(position),
                    }
                }
                all.push(group);
            };
        for group in self.group_metrics() {
            let mut positions = group.offsets.into_iter().map(|(topic, index, offset, lag)| {
                (Position { topic, index, offset, done: None }, lag.map(i64::unsigned_abs))
            });
            add(group.name, group.members, &mut positions);
        }
        for group in self.share_group_metrics() {
            let mut positions = group.partitions.into_iter().map(|one| {
                (
                    Position { topic: one.topic, index: one.index, offset: one.start, done: Some(one.done) },
                    one.lag,
                )
            });
            add(group.name, group.members, &mut positions);
        }
        all
    }
}
