//! The responses of the mirror API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Part;

/// The data that a mirror copies, or would copy in a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPlan)]
pub struct Plan {
    /// The source's cluster id.
    pub source_cluster_id: String,
    /// The topics that are copied.
    pub topics: Vec<PlannedTopic>,
    /// The number of groups that have offsets in these topics.
    pub groups: u64,
    /// The number of ACLs that are copied.
    pub acls: u64,
    /// The number of quotas that are copied.
    pub quotas: u64,
    /// The number of schema versions that are copied.
    pub schemas: u64,
    /// Warnings about data that is not copied, each with the reason.
    pub warnings: Vec<String>,
}

/// A topic to copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPlannedTopic)]
pub struct PlannedTopic {
    /// The topic's name, which is the same in both clusters.
    pub name: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of offsets that the topic has at the source. Null if the source did not report it.
    pub offsets: Option<u64>,
}

/// Whether a mirror follows its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorState)]
pub enum MirrorState {
    /// The mirror is copying from its source.
    Running,
    /// The mirror was stopped, and its secrets were deleted. Its topics stay read-only until it is restarted, or they are promoted.
    Stopped,
    /// All topics of the mirror were promoted. It no longer copies anything.
    Promoted,
}

/// The settings and progress of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Mirror)]
pub struct MirrorStatus {
    /// The mirror's name.
    pub name: String,
    /// The mirror's state.
    pub state: MirrorState,
    /// The source's bootstrap addresses.
    pub source: Vec<String>,
    /// The source's cluster id.
    pub source_cluster_id: String,
    /// Kafka's `security.protocol` for connections to the source, such as `SASL_SSL`.
    pub security_protocol: String,
    /// The patterns of the topics to copy.
    pub include_topics: Vec<String>,
    /// The patterns of the topics to exclude.
    pub exclude_topics: Vec<String>,
    /// The kinds of metadata that are not copied.
    pub skip: Vec<Part>,
    /// The limit on the bytes copied per second.
    pub throttle: Option<u64>,
    /// The number of offsets that are still to be copied. Null until the end offset of every partition is known.
    pub lag: Option<u64>,
    /// The recent copy rate, in bytes per second.
    pub bytes_per_second: u64,
    /// The estimated time until the lag is zero. Null if the lag is not shrinking.
    pub seconds_left: Option<u64>,
    /// The start time of the last complete synchronization of topics, offsets, ACLs and quotas, in milliseconds since 1970.
    pub synced_at_ms: Option<i64>,
    /// The progress of the import of schemas, as a message. Null unless this cluster is waiting for schemas of the source.
    #[serde(default)]
    pub schema_progress: Option<String>,
    /// The error of the last synchronization, if it failed.
    pub error: Option<String>,
    /// Warnings about data that is not copied, each with the reason.
    pub warnings: Vec<String>,
    /// The mirror's topics, sorted by name.
    pub topics: Vec<TopicStatus>,
    /// The topics of the source that the patterns select, and of which this cluster has no copy.
    #[serde(default)]
    pub missing_topics: Vec<String>,
}

/// The state of a mirrored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorTopicState)]
pub enum TopicState {
    /// The topic is read-only, and follows the source while the mirror runs.
    Mirroring,
    /// The topic is read-only, and no longer follows the source, because the two have diverged.
    Failed,
    /// The topic is being promoted, and is about to become writable.
    Promoting,
    /// The topic is an ordinary, writable topic.
    Promoted,
}

/// The state and progress of a mirrored topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorTopic)]
pub struct TopicStatus {
    /// The topic's name.
    pub name: String,
    /// The topic's state.
    pub state: TopicState,
    /// The number of partitions that the topic has in this cluster.
    pub partitions: u32,
    /// The number of offsets that are still to be copied, as last reported. Null unless the topic is being copied and all end offsets are
    /// known.
    pub lag: Option<u64>,
    /// The brokers that copy the topic.
    pub brokers: Vec<i32>,
    /// The reason why the topic failed or is blocked.
    pub error: Option<String>,
}

/// A comparison of the records and the metadata with the source's. It has passed if it has ended without `differences` and `discrepancies`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorVerification)]
pub struct Verification {
    /// Whether the verification is still running.
    pub is_running: bool,
    /// The start time, in milliseconds since 1970.
    pub started_at_ms: i64,
    /// The total number of partitions to compare.
    pub partitions: u64,
    /// The number of partitions that were compared so far.
    pub compared_partitions: u64,
    /// The number of records that were compared.
    pub records: u64,
    /// The size of the compared records, in bytes.
    pub bytes: u64,
    /// The number of offsets that were not copied yet, and so were not compared.
    pub lag: u64,
    /// The first difference of each partition. A partition that could not be read counts as one.
    pub differences: Vec<Difference>,
    /// The differences in topics, configurations, groups, ACLs, quotas and schemas that were not accepted.
    #[serde(default)]
    pub discrepancies: Vec<Discrepancy>,
    /// The differences that were accepted.
    #[serde(default)]
    pub accepted: Vec<Discrepancy>,
    /// Warnings about other differences, and about data that was not compared.
    pub warnings: Vec<String>,
}

/// A partition that differs between the source and this cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorDifference)]
pub struct Difference {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// A description of the difference, with its offset.
    pub reason: String,
}

/// A difference between the two clusters that the mirror does not resolve by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorDiscrepancy)]
pub struct Discrepancy {
    /// The name by which it is accepted, such as `topic:orders` or `group:billing`.
    pub name: String,
    /// A description of the difference.
    pub reason: String,
}

/// The result of a promotion. Either all requested topics were promoted, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPromotion)]
pub struct Promotion {
    /// The topics that are now writable.
    pub promoted: Vec<String>,
    /// The reasons why no topic was promoted, each with a remedy.
    pub obstacles: Vec<String>,
    /// Those of the obstacles that can be accepted by name.
    #[serde(default)]
    pub discrepancies: Vec<Discrepancy>,
    /// The differences that were accepted.
    #[serde(default)]
    pub accepted: Vec<Discrepancy>,
    /// The partitions that lack, or may lack, records of the source.
    pub missing: Vec<Gap>,
    /// Warnings about other data that is missing or differs.
    pub warnings: Vec<String>,
}

/// The offsets that a promoted partition lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorGap)]
pub struct Gap {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset that was not copied.
    pub from: i64,
    /// The source's end offset, as last reported. Null if it is not known.
    pub source_end: Option<i64>,
}
