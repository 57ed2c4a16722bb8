//! The messages of the private API. Brokers of different releases exchange them: a tag keeps its meaning.

use prost::Message;

/// One broker at one moment. Counters count from its start.
#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// Its release.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The time since its start, by a monotonic clock.
    #[prost(uint64, tag = "2")]
    pub uptime_ms: u64,
    /// Why it is not ready.
    #[prost(string, repeated, tag = "3")]
    pub unready: Vec<String>,
    /// Open connections of Kafka clients.
    #[prost(uint64, tag = "4")]
    pub connections: u64,
    /// The fullest of its disks.
    #[prost(message, optional, tag = "5")]
    pub disk: Option<DiskSpace>,
    /// Bytes of valid batches from producers.
    #[prost(uint64, tag = "6")]
    pub produced_bytes: u64,
    /// Their records.
    #[prost(uint64, tag = "7")]
    pub produced_records: u64,
    /// Bytes of fetched batches.
    #[prost(uint64, tag = "8")]
    pub fetched_bytes: u64,
    /// The offsets that these cover.
    #[prost(uint64, tag = "9")]
    pub fetched_records: u64,
    /// Produce requests by latency, in the buckets of [`klamm_env::LATENCY_BOUNDS_S`] and one beyond.
    #[prost(uint64, repeated, tag = "10")]
    pub produce_latency: Vec<u64>,
    /// Fetch requests likewise, without their waits for records.
    #[prost(uint64, repeated, tag = "11")]
    pub fetch_latency: Vec<u64>,
    /// The partitions that it leads, by storage class.
    #[prost(message, repeated, tag = "12")]
    pub storage: Vec<ClassUsage>,
    /// The partitions that it leads, by topic.
    #[prost(message, repeated, tag = "13")]
    pub topics: Vec<TopicRanges>,
    /// The groups that it coordinates.
    #[prost(message, repeated, tag = "14")]
    pub groups: Vec<GroupOffsets>,
    /// Whether it refuses records for lack of disk space.
    #[prost(bool, tag = "15")]
    pub is_disk_full: bool,
    /// Some of the partitions that it leads and that have lost records, each with the first offsets that are missing.
    #[prost(string, repeated, tag = "16")]
    pub lost_records: Vec<String>,
}

/// The space of a disk.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct DiskSpace {
    /// Its size.
    #[prost(uint64, tag = "1")]
    pub total: u64,
    /// What is free for the broker.
    #[prost(uint64, tag = "2")]
    pub usable: u64,
}

/// What a storage class holds.
#[derive(Clone, PartialEq, Message)]
pub struct ClassUsage {
    /// Its name.
    #[prost(string, tag = "1")]
    pub class: String,
    /// The count of its partitions.
    #[prost(uint64, tag = "2")]
    pub partitions: u64,
    /// Their size, without replicas.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// The offsets of some partitions of a topic. The lists have the same length.
#[derive(Clone, PartialEq, Message)]
pub struct TopicRanges {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The partitions.
    #[prost(int32, repeated, tag = "2")]
    pub indexes: Vec<i32>,
    /// Their log start offsets.
    #[prost(int64, repeated, tag = "3")]
    pub starts: Vec<i64>,
    /// Their high watermarks.
    #[prost(int64, repeated, tag = "4")]
    pub ends: Vec<i64>,
}

/// How far a group has come.
#[derive(Clone, PartialEq, Message)]
pub struct GroupOffsets {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The count of its members.
    #[prost(uint64, tag = "2")]
    pub members: u64,
    /// Its lag in the partitions that its coordinator leads.
    #[prost(uint64, tag = "3")]
    pub local_lag: u64,
    /// Its positions in all other partitions.
    #[prost(message, repeated, tag = "4")]
    pub remote: Vec<Position>,
}

/// A group's position in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct Position {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition.
    #[prost(int32, tag = "2")]
    pub index: i32,
    /// The committed offset, or a share group's start offset.
    #[prost(int64, tag = "3")]
    pub offset: i64,
    /// Of a share group: how many later offsets are done.
    #[prost(int64, optional, tag = "4")]
    pub done: Option<i64>,
}
