//! The metadata that a backup stores in addition to records and files. This is a persisted format: a protobuf tag is never changed or
//! reused.

use std::collections::BTreeMap;

use prost::Message;

/// Identifies a partition by topic id and index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct PartitionKey {
    /// The topic's id, 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    /// The partition's index.
    #[prost(int32, tag = "2")]
    pub index: i32,
}

/// A topic's metadata in a backup.
#[derive(Clone, PartialEq, Message)]
pub struct Topic {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The topic's id, 16 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub id: Vec<u8>,
    /// The number of partitions.
    #[prost(int32, tag = "3")]
    pub partitions: i32,
    /// The configuration overrides that are set on the topic itself.
    #[prost(btree_map = "string, string", tag = "4")]
    pub configs: BTreeMap<String, String>,
    /// The effective values, including broker defaults, of the configurations that determine which records are deleted.
    #[prost(btree_map = "string, string", tag = "5")]
    pub retention: BTreeMap<String, String>,
}

/// A client metrics subscription (KIP-714).
#[derive(Clone, PartialEq, Message)]
pub struct Subscription {
    /// The subscription's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The subscription's configurations.
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

/// The configuration of a group (KIP-848). The group need not exist.
#[derive(Clone, PartialEq, Message)]
pub struct GroupConfigs {
    /// The group's id.
    #[prost(string, tag = "1")]
    pub group: String,
    /// The configuration overrides that are set on the group itself.
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

/// The cluster's metadata.
#[derive(Clone, PartialEq, Message)]
pub struct Catalog {
    /// The cluster's id, as the Metadata API reports it.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The topics, sorted by name.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<Topic>,
    /// The cluster-wide dynamic broker configurations.
    #[prost(btree_map = "string, string", tag = "3")]
    pub broker_configs: BTreeMap<String, String>,
    /// The client metrics subscriptions.
    #[prost(message, repeated, tag = "4")]
    pub subscriptions: Vec<Subscription>,
    /// SCRAM credentials, ACLs and quotas, each in the persisted form of shard 0.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub security: Vec<Vec<u8>>,
    /// The lowest producer id that has not been allocated: all ids in use are below it.
    #[prost(int64, tag = "6")]
    pub next_producer_id: i64,
    /// Human-readable descriptions of the cluster state that backups do not include.
    #[prost(string, repeated, tag = "7")]
    pub omitted: Vec<String>,
    /// The configurations of groups.
    #[prost(message, repeated, tag = "8")]
    pub group_configs: Vec<GroupConfigs>,
}

/// A transaction that is open in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct OpenTransaction {
    /// The id of the transaction's producer.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// The producer's epoch.
    #[prost(int32, tag = "2")]
    pub producer_epoch: i32,
    /// The offset of the transaction's first record.
    #[prost(int64, tag = "3")]
    pub first_offset: i64,
}

/// A transaction that was aborted in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct AbortedTransaction {
    /// The id of the transaction's producer.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    /// The offset of the transaction's abort marker.
    #[prost(int64, tag = "3")]
    pub last_offset: i64,
}

/// A partition's start and end offsets and its open transactions, at one point in time.
#[derive(Clone, PartialEq, Message)]
pub struct LogBounds {
    /// The partition.
    #[prost(message, required, tag = "1")]
    pub partition: PartitionKey,
    /// The log start offset.
    #[prost(int64, tag = "2")]
    pub start: i64,
    /// The last stable offset.
    #[prost(int64, tag = "3")]
    pub stable: i64,
    /// The high watermark.
    #[prost(int64, tag = "4")]
    pub end: i64,
    /// The transactions that are open at the high watermark.
    #[prost(message, repeated, tag = "5")]
    pub open: Vec<OpenTransaction>,
}

/// A committed offset.
#[derive(Clone, PartialEq, Message)]
pub struct GroupOffset {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The topic's id; zeros if the group does not know it.
    #[prost(bytes = "vec", tag = "2")]
    pub topic_id: Vec<u8>,
    /// The partition's index.
    #[prost(int32, tag = "3")]
    pub partition: i32,
    /// The committed offset.
    #[prost(int64, tag = "4")]
    pub offset: i64,
    /// The metadata string that the client committed with the offset.
    #[prost(string, tag = "5")]
    pub metadata: String,
}

/// A half-open range of consecutive offsets.
#[derive(Clone, PartialEq, Message)]
pub struct OffsetRange {
    /// The first offset.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The offset after the last one.
    #[prost(int64, tag = "2")]
    pub end: i64,
}

/// A share group's progress in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct SharePartition {
    /// The partition's index.
    #[prost(int32, tag = "1")]
    pub index: i32,
    /// The start offset: all records below it are done.
    #[prost(int64, tag = "2")]
    pub start: i64,
    /// The ranges after the start offset whose records are done, in ascending order.
    #[prost(message, repeated, tag = "3")]
    pub done: Vec<OffsetRange>,
}

/// A topic of a share group (KIP-932).
#[derive(Clone, PartialEq, Message)]
pub struct ShareTopic {
    /// The topic's id, 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    /// The number of partitions that the topic had when the group first subscribed to it.
    #[prost(int32, tag = "2")]
    pub first_count: i32,
    /// The partitions that have a start offset.
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<SharePartition>,
}

/// A group in a backup: either a group with committed offsets, or a share group.
#[derive(Clone, PartialEq, Message)]
pub struct Group {
    /// The group's id.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The group's committed offsets.
    #[prost(message, repeated, tag = "2")]
    pub offsets: Vec<GroupOffset>,
    /// The progress in each topic, if this is a share group.
    #[prost(message, repeated, tag = "3")]
    pub share_topics: Vec<ShareTopic>,
    /// Whether the group uses the consumer protocol (KIP-848). Earlier releases restore it as a classic group.
    #[prost(bool, tag = "4")]
    pub is_consumer: bool,
}
