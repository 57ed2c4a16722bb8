//! What a backup holds beside records and files. This is a persisted format: no tag is ever changed or used again.

use std::collections::BTreeMap;

use prost::Message;

/// A partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct PartitionKey {
    /// Its topic's id, 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    /// Its index.
    #[prost(int32, tag = "2")]
    pub index: i32,
}

/// A topic.
#[derive(Clone, PartialEq, Message)]
pub struct Topic {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its id, 16 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub id: Vec<u8>,
    /// How many partitions it has.
    #[prost(int32, tag = "3")]
    pub partitions: i32,
    /// The configurations that it sets itself.
    #[prost(btree_map = "string, string", tag = "4")]
    pub configs: BTreeMap<String, String>,
    /// The configurations that decide which records are deleted, as they hold with the broker's defaults.
    #[prost(btree_map = "string, string", tag = "5")]
    pub retention: BTreeMap<String, String>,
}

/// A subscription to the metrics of clients (KIP-714).
#[derive(Clone, PartialEq, Message)]
pub struct Subscription {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its configurations.
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

/// The configuration of a group (KIP-848). The group need not exist.
#[derive(Clone, PartialEq, Message)]
pub struct GroupConfigs {
    /// The group's id.
    #[prost(string, tag = "1")]
    pub group: String,
    /// The configurations that it sets itself.
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

/// The cluster's metadata.
#[derive(Clone, PartialEq, Message)]
pub struct Catalog {
    /// The cluster's id, as Metadata has it.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The topics, by name.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<Topic>,
    /// The dynamic configurations of all brokers.
    #[prost(btree_map = "string, string", tag = "3")]
    pub broker_configs: BTreeMap<String, String>,
    /// The subscriptions to the metrics of clients.
    #[prost(message, repeated, tag = "4")]
    pub subscriptions: Vec<Subscription>,
    /// SCRAM credentials, ACLs and quotas, each in the persisted form of shard 0.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub security: Vec<Vec<u8>>,
    /// No producer had an id from here on.
    #[prost(int64, tag = "6")]
    pub next_producer_id: i64,
    /// What else the cluster has, which no backup holds; for a person.
    #[prost(string, repeated, tag = "7")]
    pub omitted: Vec<String>,
    /// The configurations of groups.
    #[prost(message, repeated, tag = "8")]
    pub group_configs: Vec<GroupConfigs>,
}

/// A transaction that is open in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct Open {
    /// Its producer.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// The producer's epoch.
    #[prost(int32, tag = "2")]
    pub producer_epoch: i32,
    /// Its first record.
    #[prost(int64, tag = "3")]
    pub first_offset: i64,
}

/// A transaction that was aborted in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct Aborted {
    /// Its producer.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// Its first record.
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    /// Its marker.
    #[prost(int64, tag = "3")]
    pub last_offset: i64,
}

/// Where a partition begins and ends at some moment.
#[derive(Clone, PartialEq, Message)]
pub struct LogEnd {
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
    pub open: Vec<Open>,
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
    /// The offset.
    #[prost(int64, tag = "4")]
    pub offset: i64,
    /// The client's metadata.
    #[prost(string, tag = "5")]
    pub metadata: String,
}

/// Neighbouring offsets.
#[derive(Clone, PartialEq, Message)]
pub struct OffsetRange {
    /// The first.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The one after the last.
    #[prost(int64, tag = "2")]
    pub end: i64,
}

/// How far a share group has come in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct SharePartition {
    /// The partition's index.
    #[prost(int32, tag = "1")]
    pub index: i32,
    /// The start offset: all records below it are done.
    #[prost(int64, tag = "2")]
    pub start: i64,
    /// The records behind it that are done, ascending.
    #[prost(message, repeated, tag = "3")]
    pub done: Vec<OffsetRange>,
}

/// A topic of a share group (KIP-932).
#[derive(Clone, PartialEq, Message)]
pub struct ShareTopic {
    /// The topic's id, 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    /// How many partitions it had when the group first subscribed.
    #[prost(int32, tag = "2")]
    pub first_count: i32,
    /// The partitions that have a start offset.
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<SharePartition>,
}

/// A group. It has committed offsets, or is a share group.
#[derive(Clone, PartialEq, Message)]
pub struct Group {
    /// Its id.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its committed offsets.
    #[prost(message, repeated, tag = "2")]
    pub offsets: Vec<GroupOffset>,
    /// Its topics as a share group.
    #[prost(message, repeated, tag = "3")]
    pub share_topics: Vec<ShareTopic>,
    /// Whether it uses the consumer protocol (KIP-848). Earlier releases restore it as a classic group.
    #[prost(bool, tag = "4")]
    pub is_consumer: bool,
}
