//! The response of `/api/v1/overview`.

use serde::Serialize;
use utoipa::ToSchema;

/// The cluster at one moment. Only topics and groups that the user may describe are counted, and `__consumer_offsets` is not.
#[derive(Serialize, ToSchema)]
pub(in crate::api) struct Overview {
    /// The cluster's id.
    pub(super) cluster_id: Option<String>,
    /// The id of the controller, the broker that applies metadata changes.
    pub(super) controller: i32,
    /// The id of the broker that sent this response.
    pub(super) broker: i32,
    pub(super) listener: KafkaListener,
    pub(super) health: ClusterHealth,
    /// Whether records, groups, lag and storage may be undercounted, because a broker sent no metrics or a partition is offline.
    pub(super) partial: bool,
    /// The number of topics.
    pub(super) topics: usize,
    /// The number of partitions.
    pub(super) partitions: usize,
    /// The number of partitions without a leader.
    pub(super) offline_partitions: usize,
    /// The number of partitions with a replica that is not in sync.
    pub(super) under_replicated_partitions: usize,
    /// The number of offsets between the start and the end of each partition, summed over all partitions.
    pub(super) records: u64,
    /// The number of groups of all types.
    pub(super) groups: usize,
    /// The total lag of all groups.
    pub(super) lag: u64,
    /// Up to five groups with the highest lag.
    pub(super) lagging_groups: Vec<LaggingGroup>,
    /// The upper bounds of the latency buckets, in seconds. One more bucket counts all slower requests.
    pub(super) latency_bounds_s: Vec<f64>,
    /// The registered brokers, by id.
    pub(super) brokers: Vec<BrokerOverview>,
    /// The storage classes that have partitions.
    pub(super) storage: Vec<ClassStorage>,
}

/// The first Kafka listener of the broker that sent the response.
#[derive(Serialize, ToSchema)]
pub(super) struct KafkaListener {
    /// The advertised address, or the bound address if none is advertised.
    pub(super) address: String,
    /// Whether the listener uses TLS.
    pub(super) tls: bool,
    /// Whether clients authenticate with SASL.
    pub(super) sasl: bool,
}

/// The cluster's health status, with the reasons for it.
#[derive(Serialize, ToSchema)]
pub(super) struct ClusterHealth {
    pub(super) status: HealthStatus,
    /// The current problems; empty if the cluster is healthy.
    pub(super) reasons: Vec<HealthReason>,
    /// Up to 100 topics with a partition that takes no writes.
    pub(super) affected_topics: Vec<String>,
}

/// `down` if no broker is ready or no partition takes writes; `degraded` if anything else is wrong.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum HealthStatus {
    Healthy,
    Degraded,
    Down,
}

/// A problem that affects the cluster's health.
#[derive(Serialize, ToSchema)]
pub(super) struct HealthReason {
    /// `broker_gone`, `broker_unresponsive`, `broker_unready`, `disk_nearly_full`, `disk_full`, `records_lost`, `link_down`, `disk_stalled`,
    /// `store_unavailable`, `metadata_stale`, `shard_failed`, `broker_withdrawn`, `commits_stalled`, `reads_stalled`, `offline_partitions`,
    /// `stalled_partitions`, `metadata_unavailable`, `under_replicated_partitions`, `missing_replicas` or `directory_failed`.
    pub(super) kind: &'static str,
    /// The id of the affected broker.
    pub(super) broker: Option<i32>,
    /// A human-readable description of the problem.
    pub(super) message: String,
}

/// A registered broker.
#[derive(Serialize, ToSchema)]
pub(super) struct BrokerOverview {
    /// The broker's id.
    pub(super) id: i32,
    /// The address of the broker's first listener.
    pub(super) address: String,
    /// The broker's rack.
    pub(super) rack: Option<String>,
    /// The number of partitions that the broker leads.
    pub(super) partitions: usize,
    pub(super) state: BrokerState,
    /// The reasons why the broker is not ready.
    pub(super) reasons: Vec<String>,
    /// Null unless the state is `ready` or `unready`.
    pub(super) metrics: Option<BrokerMetrics>,
}

/// A broker's state. `gone` means that it is fenced. `unknown` means that it responds without metrics, as older releases do.
#[derive(Clone, Copy, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum BrokerState {
    Ready,
    Unready,
    Unresponsive,
    Gone,
    Unknown,
}

/// A broker's metrics. Counters are cumulative since its start, but exclude the traffic of deleted topics.
#[derive(Serialize, ToSchema)]
pub(super) struct BrokerMetrics {
    /// The broker's release version.
    pub(super) version: String,
    /// The time since the broker started, on a monotonic clock.
    pub(super) uptime_ms: u64,
    /// The number of open connections from Kafka clients.
    pub(super) connections: u64,
    /// The broker's fullest disk.
    pub(super) disk: Option<DiskUsage>,
    /// The bytes of valid batches received from producers.
    pub(super) produced_bytes: u64,
    /// The number of records in valid batches received from producers.
    pub(super) produced_records: u64,
    /// The bytes of the batches that consumers fetched.
    pub(super) fetched_bytes: u64,
    /// The number of offsets that the fetched batches cover.
    pub(super) fetched_records: u64,
    /// The number of produce requests in each latency bucket; not cumulative.
    pub(super) produce_latency: Vec<u64>,
    /// The number of fetch requests in each latency bucket, excluding the time spent waiting for records.
    pub(super) fetch_latency: Vec<u64>,
}

/// The total and free space of a disk.
#[derive(Serialize, ToSchema)]
pub(super) struct DiskUsage {
    /// The disk's total size.
    pub(super) size_bytes: u64,
    /// The free space that is available to the broker.
    pub(super) free_bytes: u64,
}

/// A group that has lag.
#[derive(Serialize, ToSchema)]
pub(super) struct LaggingGroup {
    /// The group's name.
    pub(super) name: String,
    /// The number of members.
    pub(super) members: u64,
    /// The group's total lag in all partitions.
    pub(super) lag: u64,
}

/// The number and size of the partitions in one storage class.
#[derive(Serialize, ToSchema)]
pub(super) struct ClassStorage {
    /// The name of the storage class.
    pub(super) class: String,
    /// The number of partitions.
    pub(super) partitions: u64,
    /// The total size of the partitions, counting only one replica.
    pub(super) bytes: u64,
}
