//! The messages of the private snapshot API. Brokers of different releases exchange them, so a field's tag must never change its meaning.

use std::ops::Range;

use prost::Message;

/// One broker's metrics at one moment. Counters are cumulative since the broker started.
#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// The broker's release version.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The time since the broker started, on the monotonic clock.
    #[prost(uint64, tag = "2")]
    pub uptime_ms: u64,
    /// The reasons why the broker is not ready. Empty if it is ready.
    #[prost(string, repeated, tag = "3")]
    pub unready: Vec<String>,
    /// The number of open connections from Kafka clients.
    #[prost(uint64, tag = "4")]
    pub connections: u64,
    /// The broker's disk with the smallest fraction of free space.
    #[prost(message, optional, tag = "5")]
    pub disk: Option<DiskSpace>,
    /// The bytes of valid batches received from producers.
    #[prost(uint64, tag = "6")]
    pub produced_bytes: u64,
    /// The number of records in valid batches received from producers.
    #[prost(uint64, tag = "7")]
    pub produced_records: u64,
    /// The bytes of the batches that consumers fetched.
    #[prost(uint64, tag = "8")]
    pub fetched_bytes: u64,
    /// The number of offsets that the fetched batches cover.
    #[prost(uint64, tag = "9")]
    pub fetched_records: u64,
    /// A latency histogram of produce requests, with the buckets of [`klamm_env::LATENCY_BUCKET_BOUNDS_S`] and one overflow bucket.
    #[prost(uint64, repeated, tag = "10")]
    pub produce_latency: Vec<u64>,
    /// A latency histogram of fetch requests, with the same buckets. It excludes the time spent waiting for records.
    #[prost(uint64, repeated, tag = "11")]
    pub fetch_latency: Vec<u64>,
    /// The partitions that the broker leads, summed by storage class.
    #[prost(message, repeated, tag = "12")]
    pub storage: Vec<StorageClassUsage>,
    /// The offset ranges of the partitions that the broker leads, by topic.
    #[prost(message, repeated, tag = "13")]
    pub topics: Vec<TopicOffsetRanges>,
    /// The groups that the broker coordinates.
    #[prost(message, repeated, tag = "14")]
    pub groups: Vec<GroupOffsets>,
    /// Whether the broker rejects records for lack of disk space.
    #[prost(bool, tag = "15")]
    pub is_disk_full: bool,
    /// Descriptions of some partitions that the broker leads and that have lost records, each with its first missing offsets.
    #[prost(string, repeated, tag = "16")]
    pub lost_records: Vec<String>,
    /// Set only in the response to a usage request, which has no other field.
    #[prost(message, optional, tag = "17")]
    pub usage: Option<BrokerUsage>,
    /// The shards that the broker leads, and whose writes do not commit.
    #[prost(uint32, repeated, tag = "18")]
    pub stalled_shards: Vec<u32>,
}

/// One broker's input to the cost estimate. Rates are averages over the window.
#[derive(Clone, PartialEq, Message)]
pub struct BrokerUsage {
    /// The window's length. While it is zero, the rates are unknown and reported as zero.
    #[prost(uint64, tag = "1")]
    pub window_ms: u64,
    /// Puts, gets, lists, deletes and copies per second. Empty if the broker has no object store.
    #[prost(double, repeated, tag = "2")]
    pub requests: Vec<f64>,
    /// Requests per second that the put budget limits.
    #[prost(double, tag = "3")]
    pub small_writes: f64,
    /// Bytes per second to and from clients and brokers in other zones, without replication.
    #[prost(double, tag = "4")]
    pub cross_zone_bytes: f64,
    /// Bytes per second to and from clients that name no zone.
    #[prost(double, tag = "5")]
    pub unknown_zone_bytes: f64,
    /// Journal bytes per second, counted once for each live replica in another zone.
    #[prost(double, tag = "6")]
    pub replicated_bytes: f64,
    /// The number of distinct racks among the live brokers.
    #[prost(uint32, tag = "7")]
    pub zones: u32,
    /// The number of the cluster's partitions in object stores that the caller may describe.
    #[prost(uint64, tag = "8")]
    pub cluster_partitions: u64,
    /// The number of those partitions that this broker leads.
    #[prost(uint64, tag = "9")]
    pub led_partitions: u64,
    /// The size of the led partitions.
    #[prost(uint64, tag = "10")]
    pub stored_bytes: u64,
    /// True unless the caller may describe every topic.
    #[prost(bool, tag = "11")]
    pub is_restricted: bool,
    /// Whether the cluster has partitions in the class `object`, whose writes a put budget limits.
    #[prost(bool, tag = "12")]
    pub has_object_journals: bool,
    /// The put budget's interval. Zero if the budget is off.
    #[prost(uint64, tag = "13")]
    pub put_interval_ms: u64,
    /// The broker's current prices.
    #[prost(message, required, tag = "15")]
    pub prices: Prices,
    /// The share of the window in which the put budget delayed a client that it held back.
    #[prost(double, tag = "16")]
    pub limited_share: f64,
    /// The client id, transactional id or share group that was held back most often lately.
    #[prost(string, tag = "17")]
    pub held_client: String,
    /// The budget's ceiling, in puts a second. Zero if the budget is off.
    #[prost(double, tag = "18")]
    pub puts_per_second_max: f64,
}

impl BrokerUsage {
    /// The remedies for a client that the put budget limits.
    pub const PUT_LIMIT_REMEDY: &str = "raise the ceiling with `klamm config set klamm.put.max.per.second=N` or klamm.put.max.dollars, \
        give the client larger batches (batch.size, linger.ms), or start the brokers with --journal";
}

/// The values of the `klamm.price.*` keys, in dollars.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Prices {
    /// The price of a million puts, lists or copies in the object store.
    #[prost(double, tag = "1")]
    pub million_writes: f64,
    /// The price of a million gets from the object store.
    #[prost(double, tag = "2")]
    pub million_reads: f64,
    /// The price of keeping one GB in the object store for a month.
    #[prost(double, tag = "3")]
    pub gb_month: f64,
    /// The price of one GB of traffic between zones.
    #[prost(double, tag = "4")]
    pub gb_cross_zone: f64,
}

impl Prices {
    /// The configuration keys, in the order of the fields.
    pub const KEYS: [&str; 4] = [
        "klamm.price.million.writes",
        "klamm.price.million.reads",
        "klamm.price.gb.month",
        "klamm.price.gb.cross.zone",
    ];
}

/// The total and free space of a disk.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct DiskSpace {
    /// The disk's size in bytes.
    #[prost(uint64, tag = "1")]
    pub total: u64,
    /// The free bytes that are available to the broker.
    #[prost(uint64, tag = "2")]
    pub usable: u64,
}

/// The number and size of the partitions in one storage class.
#[derive(Clone, PartialEq, Message)]
pub struct StorageClassUsage {
    /// The name of the storage class.
    #[prost(string, tag = "1")]
    pub class: String,
    /// The number of partitions.
    #[prost(uint64, tag = "2")]
    pub partitions: u64,
    /// The total size of the partitions, counting only one replica.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// The offset ranges of some partitions of a topic, as parallel lists of equal length.
#[derive(Clone, PartialEq, Message)]
pub struct TopicOffsetRanges {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The partition indexes.
    #[prost(int32, repeated, tag = "2")]
    pub indexes: Vec<i32>,
    /// The log start offset of each partition.
    #[prost(int64, repeated, tag = "3")]
    pub starts: Vec<i64>,
    /// The high watermark of each partition.
    #[prost(int64, repeated, tag = "4")]
    pub ends: Vec<i64>,
    /// The size of each partition in bytes.
    #[prost(uint64, repeated, tag = "5")]
    pub sizes: Vec<u64>,
}

/// A group's progress, as its lag or its offsets.
#[derive(Clone, PartialEq, Message)]
pub struct GroupOffsets {
    /// The group id.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of members.
    #[prost(uint64, tag = "2")]
    pub members: u64,
    /// The group's total lag in the partitions whose leader is also the group's coordinator.
    #[prost(uint64, tag = "3")]
    pub local_lag: u64,
    /// The group's positions in all other partitions, where the coordinator cannot compute the lag.
    #[prost(message, repeated, tag = "4")]
    pub remote: Vec<Position>,
}

/// A group's position in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct Position {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition index.
    #[prost(int32, tag = "2")]
    pub index: i32,
    /// The committed offset, or a share group's start offset.
    #[prost(int64, tag = "3")]
    pub offset: i64,
    /// For a share group, the number of offsets after the start offset that are already completed.
    #[prost(int64, optional, tag = "4")]
    pub done: Option<i64>,
}

impl Position {
    /// Returns the lag in a partition whose log has these offsets.
    pub fn lag(&self, log: &Range<i64>) -> u64 {
        let reached = self.offset.saturating_add(self.done.unwrap_or(0)).max(log.start);
        u64::try_from(log.end.saturating_sub(reached)).unwrap_or(0)
    }
}
