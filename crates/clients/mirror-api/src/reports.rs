//! What the calls return.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Part;

/// What a mirror would do, or does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPlan)]
pub struct Plan {
    /// The source's cluster id.
    pub source_cluster_id: String,
    /// The topics that are copied.
    pub topics: Vec<PlannedTopic>,
    /// How many groups have offsets in them.
    pub groups: u64,
    /// How many ACLs are copied.
    pub acls: u64,
    /// How many quotas are copied.
    pub quotas: u64,
    /// How many versions of schemas are copied.
    pub schemas: u64,
    /// What does not carry over, and why.
    pub warnings: Vec<String>,
}

/// A topic to copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPlannedTopic)]
pub struct PlannedTopic {
    /// Its name, on both sides.
    pub name: String,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many offsets it has at the source. Null if the source did not say.
    pub offsets: Option<u64>,
}

/// Whether a mirror follows its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorState)]
pub enum MirrorState {
    /// It does.
    Running,
    /// It was stopped, and has forgotten its secrets. Its topics stay read-only until it is started again, or they are promoted.
    Stopped,
    /// All its topics were promoted. It copies nothing any more.
    Promoted,
}

/// A mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Mirror)]
pub struct MirrorStatus {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: MirrorState,
    /// The source's bootstrap addresses.
    pub source: Vec<String>,
    /// The source's cluster id.
    pub source_cluster_id: String,
    /// Kafka's `security.protocol` towards the source, such as `SASL_SSL`.
    pub security_protocol: String,
    /// The patterns of the topics to copy.
    pub include_topics: Vec<String>,
    /// The patterns of the topics to leave out.
    pub exclude_topics: Vec<String>,
    /// What is not copied.
    pub skip: Vec<Part>,
    /// The most bytes per second.
    pub throttle: Option<u64>,
    /// The offsets that are still to be copied. Null until the end of each partition is known.
    pub lag: Option<u64>,
    /// Bytes copied per second, lately.
    pub bytes_per_second: u64,
    /// The time until the lag is zero. Null if the lag does not shrink.
    pub seconds_left: Option<u64>,
    /// When the last complete comparison of topics, offsets, ACLs and quotas began, in milliseconds since 1970.
    pub synced_at_ms: Option<i64>,
    /// Why the last comparison failed.
    pub error: Option<String>,
    /// What does not carry over, and why.
    pub warnings: Vec<String>,
    /// Its topics, by name.
    pub topics: Vec<TopicStatus>,
}

/// What becomes of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorTopicState)]
pub enum TopicState {
    /// It is read-only, and follows the source while the mirror runs.
    Mirroring,
    /// It is read-only, and no longer follows the source, which differs from it.
    Failed,
    /// It is about to be writable.
    Promoting,
    /// It is a topic like any other.
    Promoted,
}

/// A topic of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorTopic)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: TopicState,
    /// How many partitions it has here.
    pub partitions: u32,
    /// The offsets that are still to be copied, as last heard of. Null unless it is being copied and all ends are known.
    pub lag: Option<u64>,
    /// The brokers that copy it.
    pub brokers: Vec<i32>,
    /// Why it failed, or what holds it up.
    pub error: Option<String>,
}

/// A comparison of both sides, batch by batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorVerification)]
pub struct Verification {
    /// Whether it goes on.
    pub is_running: bool,
    /// When it began, in milliseconds since 1970.
    pub started_at_ms: i64,
    /// How many partitions it is about.
    pub partitions: u64,
    /// How many of them were compared.
    pub compared_partitions: u64,
    /// How many records were compared.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The offsets that were not copied yet, and so were not compared.
    pub lag: u64,
    /// The first difference of each partition. A partition that could not be read counts as one.
    pub differences: Vec<Difference>,
    /// What else differs, or was not compared.
    pub warnings: Vec<String>,
}

/// Where the two sides differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorDifference)]
pub struct Difference {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// What differs, and at which offset.
    pub reason: String,
}

/// What came of a promotion. Either all its topics were promoted, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MirrorPromotion)]
pub struct Promotion {
    /// The topics that are writable.
    pub promoted: Vec<String>,
    /// Why none was promoted, and what to do.
    pub obstacles: Vec<String>,
    /// The partitions that lack records of the source's, or may.
    pub missing: Vec<Gap>,
    /// What else is missing or differs.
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
    /// The source's end, as last heard of. Null if it is not known.
    pub source_end: Option<i64>,
}
