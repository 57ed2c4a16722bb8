//! The response of `/api/v1/overview`.

use serde::Serialize;
use utoipa::ToSchema;

/// The cluster at one moment. Only topics and groups that the user may describe count, and `__consumer_offsets` does not.
#[derive(Serialize, ToSchema)]
pub(in crate::api) struct Overview {
    /// The cluster's id.
    pub(super) cluster_id: Option<String>,
    /// The broker that changes the cluster.
    pub(super) controller: i32,
    /// The broker that made this response.
    pub(super) broker: i32,
    pub(super) listener: KafkaListener,
    pub(super) health: ClusterHealth,
    /// Whether records, groups, lag and storage may be too low, since a broker sent no metrics or a partition is offline.
    pub(super) partial: bool,
    /// The count of topics.
    pub(super) topics: usize,
    /// The count of partitions.
    pub(super) partitions: usize,
    /// How many of them have no leader.
    pub(super) offline_partitions: usize,
    /// How many of them have a replica that is not in sync.
    pub(super) under_replicated_partitions: usize,
    /// The count of offsets between the start and the end of all partitions.
    pub(super) records: u64,
    /// The count of groups of all types.
    pub(super) groups: usize,
    /// The lag of all groups.
    pub(super) lag: u64,
    /// The groups with most lag, at most five.
    pub(super) lagging_groups: Vec<LaggingGroup>,
    /// The upper bounds of the latency buckets, in seconds. One more bucket counts all slower requests.
    pub(super) latency_bounds_s: Vec<f64>,
    /// The registered brokers, by id.
    pub(super) brokers: Vec<BrokerOverview>,
    /// The storage classes that have partitions.
    pub(super) storage: Vec<ClassStorage>,
}

/// The first Kafka listener of the broker that made the response.
#[derive(Serialize, ToSchema)]
pub(super) struct KafkaListener {
    /// What it advertises, or else where it listens.
    pub(super) address: String,
    /// Whether it uses TLS.
    pub(super) tls: bool,
    /// Whether clients log in by SASL.
    pub(super) sasl: bool,
}

/// Whether the cluster does its work.
#[derive(Serialize, ToSchema)]
pub(super) struct ClusterHealth {
    pub(super) status: HealthStatus,
    /// What is wrong; nothing if it is healthy.
    pub(super) reasons: Vec<HealthReason>,
}

/// `down` if no broker is ready or all partitions are offline; `degraded` if anything else is wrong.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum HealthStatus {
    Healthy,
    Degraded,
    Down,
}

/// Something that is wrong.
#[derive(Serialize, ToSchema)]
pub(super) struct HealthReason {
    /// `broker_gone`, `broker_unresponsive`, `broker_unready`, `disk_nearly_full`, `disk_full`, `records_lost`,
    /// `offline_partitions` or `under_replicated_partitions`.
    pub(super) kind: &'static str,
    /// The broker that it is about.
    pub(super) broker: Option<i32>,
    /// The same in words.
    pub(super) message: String,
}

/// A registered broker.
#[derive(Serialize, ToSchema)]
pub(super) struct BrokerOverview {
    /// Its id.
    pub(super) id: i32,
    /// The address of its first listener.
    pub(super) address: String,
    /// Its rack.
    pub(super) rack: Option<String>,
    /// How many partitions it leads.
    pub(super) partitions: usize,
    pub(super) state: BrokerState,
    /// Why it is not ready.
    pub(super) reasons: Vec<String>,
    /// Null unless it is `ready` or `unready`.
    pub(super) metrics: Option<BrokerMetrics>,
}

/// `gone`: fenced. `unknown`: it responds without metrics, as older releases do.
#[derive(Clone, Copy, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum BrokerState {
    Ready,
    Unready,
    Unresponsive,
    Gone,
    Unknown,
}

/// A broker's metrics. Counters count from its start; the traffic of a deleted topic leaves them.
#[derive(Serialize, ToSchema)]
pub(super) struct BrokerMetrics {
    /// Its release.
    pub(super) version: String,
    /// The time since its start, by a monotonic clock.
    pub(super) uptime_ms: u64,
    /// Open connections of Kafka clients.
    pub(super) connections: u64,
    /// The fullest of its disks.
    pub(super) disk: Option<DiskUsage>,
    /// Bytes of valid batches from producers.
    pub(super) produced_bytes: u64,
    /// Their records.
    pub(super) produced_records: u64,
    /// Bytes of fetched batches.
    pub(super) fetched_bytes: u64,
    /// The offsets that these cover.
    pub(super) fetched_records: u64,
    /// Produce requests in each latency bucket; not cumulative.
    pub(super) produce_latency: Vec<u64>,
    /// Fetch requests likewise, without their waits for records.
    pub(super) fetch_latency: Vec<u64>,
}

/// The space of a disk.
#[derive(Serialize, ToSchema)]
pub(super) struct DiskUsage {
    /// Its size.
    pub(super) size_bytes: u64,
    /// What is free for the broker.
    pub(super) free_bytes: u64,
}

/// A group that is behind.
#[derive(Serialize, ToSchema)]
pub(super) struct LaggingGroup {
    /// Its name.
    pub(super) name: String,
    /// The count of its members.
    pub(super) members: u64,
    /// Its lag in all partitions.
    pub(super) lag: u64,
}

/// What a storage class holds.
#[derive(Serialize, ToSchema)]
pub(super) struct ClassStorage {
    /// Its name.
    pub(super) class: String,
    /// The count of its partitions.
    pub(super) partitions: u64,
    /// Their size, without replicas.
    pub(super) bytes: u64,
}
