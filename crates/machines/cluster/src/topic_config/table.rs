//! The table of topic configurations.

use klamm_model::StorageClass;

use super::form::ValueType::{
    self, Bool, GzipLevel, Int, IntRange, ListOf, Long, OneOf, Ratio, Replicas, Text,
};

/// The definition of a topic configuration.
#[derive(Debug)]
pub struct Config {
    /// The configuration's name.
    pub name: &'static str,
    /// The value that applies if neither the topic nor the broker sets one.
    pub default: &'static str,
    /// The type of the configuration's values.
    pub value_type: ValueType,
    /// The name of the broker configuration that sets the default for all topics, if there is one.
    pub broker_key: Option<&'static str>,
    /// A one-line description for users.
    pub doc: &'static str,
}

impl Config {
    /// False for a configuration of Kafka that Klamm only validates, stores and describes.
    pub fn has_effect(&self) -> bool {
        !WITHOUT_EFFECT.contains(&self.name)
    }
}

const WITHOUT_EFFECT: [&str; 17] = [
    "compression.lz4.level",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "preallocate",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "unclean.leader.election.enable",
];

/// The name of the configuration that exports a topic as an Iceberg table.
pub const ICEBERG_MODE: &str = "klamm.iceberg.mode";
/// The name of the configuration that sets a topic's number of replicas on the brokers' own disks.
pub const REPLICATION_FACTOR: &str = "klamm.replication.factor";
/// The name of the configuration that sets a topic's storage class.
pub const STORAGE_CLASS: &str = "klamm.storage.class";

const SCHEMA_VALIDATION_TYPE: ValueType = OneOf(&["off", "id", "payload"]);
const SUBJECT_STRATEGY_TYPE: ValueType = OneOf(&["topic", "record", "topic-record"]);

macro_rules! configs {
    ($($(#[doc = $doc:literal])+ $name:literal = $default:literal, $form:expr, $broker:expr;)*) => {
        /// All topic configurations, sorted by name.
        pub const CONFIGS: &[Config] = &[$(Config {
            name: $name,
            default: $default,
            value_type: $form,
            broker_key: $broker,
            doc: concat!($($doc),+),
        },)*];
    };
}

configs! {
    /// How old records are cleaned up: delete removes them by age and size; compact keeps the latest record of each key.
    "cleanup.policy" = "delete", ListOf(&["compact", "delete"]), Some("log.cleanup.policy");
    /// The gzip compression level, if compression.type is gzip.
    "compression.gzip.level" = "-1", GzipLevel, Some("compression.gzip.level");
    /// No effect: the lz4 library has one compression level.
    "compression.lz4.level" = "9", IntRange(1, 17), Some("compression.lz4.level");
    /// The compression codec of stored records; producer keeps the codec that the producer used.
    "compression.type" = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        Some("compression.type");
    /// The zstd compression level, if compression.type is zstd.
    "compression.zstd.level" = "3", IntRange(-131_072, 22), Some("compression.zstd.level");
    /// How long compaction keeps the tombstone of a deleted key, in milliseconds.
    "delete.retention.ms" = "86400000", Long(0), Some("log.cleaner.delete.retention.ms");
    /// Whether share groups may use the topic as their dead-letter queue.
    "errors.deadletterqueue.group.enable" = "false", Bool, None;
    /// No effect: partitions share files, which are deleted when none of their records is retained.
    "file.delete.delay.ms" = "60000", Long(0), Some("log.segment.delete.delay.ms");
    /// No effect: the log is always synced before the response to an acks=all request is sent.
    "flush.messages" = "9223372036854775807", Long(1), Some("log.flush.interval.messages");
    /// No effect: the log is always synced before the response to an acks=all request is sent.
    "flush.ms" = "9223372036854775807", Long(0), None;
    /// No effect: the broker's follower.replication.throttled.rate applies to all topics.
    "follower.replication.throttled.replicas" = "", Replicas, None;
    /// No effect: partitions share files, which have Klamm's own index.
    "index.interval.bytes" = "4096", Int(0), Some("log.index.interval.bytes");
    /// How often new records are committed to the topic's Iceberg table, in milliseconds.
    "klamm.iceberg.commit.interval.ms" = "10000", IntRange(100, 3_600_000), None;
    /// A higher number starts a new Iceberg table from the topic's records. The earlier table stays in its folder.
    "klamm.iceberg.generation" = "0", Int(0), None;
    /// What happens if a record does not fit its Iceberg table, or lacks values: pause the export, add-column, or reject the record.
    "klamm.iceberg.incompatible.schema" = "pause", OneOf(&["pause", "add-column", "reject"]), None;
    /// Exports the topic as an Iceberg table: append gives a row for each record, and upsert the latest row of each key.
    "klamm.iceberg.mode" = "off", OneOf(&["off", "append", "upsert"]), None;
    /// The namespace of the Iceberg table. Empty: topics, or iceberg.catalog.namespace in an outside catalog.
    "klamm.iceberg.namespace" = "", Text, None;
    /// The column by which new files of the Iceberg table are partitioned. Empty: the records' timestamps.
    "klamm.iceberg.partition.column" = "", Text, None;
    /// The unit of time by which new Iceberg files are partitioned. Upserts have none unless this or a column is set.
    "klamm.iceberg.partitioning" = "day", OneOf(&["none", "hour", "day", "month", "year"]), None;
    /// How long a replaced or deleted row may stay in the Iceberg table's current files, in milliseconds.
    "klamm.iceberg.purge.interval.ms" = "86400000", Long(0), None;
    /// How long retention and compaction wait for a record's export to the Iceberg table, in milliseconds. Unless it is set, compaction waits a day.
    "klamm.iceberg.retention.wait.ms" = "9223372036854775807", Long(0), None;
    /// How long a replaced snapshot of the Iceberg table stays readable, in milliseconds.
    "klamm.iceberg.snapshot.retention.ms" = "3600000", Long(0), None;
    /// The name of the Iceberg table. Empty: the topic's name.
    "klamm.iceberg.table" = "", Text, None;
    /// Schema validation of record keys: id checks that a key names a schema of its subject; payload also checks that it matches the
    /// schema.
    "klamm.key.schema.validation" = "off", SCHEMA_VALIDATION_TYPE, None;
    /// The subject of a record's key: topic is TOPIC-key, record is the full name of its type, and topic-record is TOPIC-NAME.
    "klamm.key.subject.strategy" = "topic", SUBJECT_STRATEGY_TYPE, None;
    /// The number of replicas of each partition on the brokers' own disks; 2 gives three. Changing it copies the topic.
    "klamm.replication.factor" = "3", IntRange(1, 9), None;
    /// The format in which SQL reads the topic's values. With auto, it is inferred from the newest values.
    "klamm.sql.format" = "auto", OneOf(&["auto", "json", "csv", "avro", "avro-confluent", "text", "bytes"]), None;
    /// The topic's columns in SQL, such as "id BIGINT, name TEXT", or its Avro schema.
    "klamm.sql.schema" = "", Text, None;
    /// Where the topic is stored, such as disk, memory, object, postgres or redis. Changing it moves the topic there with all its records.
    "klamm.storage.class" = "", OneOf(&StorageClass::NAMES), Some("klamm.storage.class");
    /// Whether compressed batches are validated before they are appended. Without validation, one corrupt batch can block all consumers.
    "klamm.validate.compressed" = "true", Bool, None;
    /// Schema validation of record values: id checks that a value names a schema of its subject; payload also checks that it matches the
    /// schema.
    "klamm.value.schema.validation" = "off", SCHEMA_VALIDATION_TYPE, None;
    /// The subject of a record's value: topic is TOPIC-value, record is the full name of its type, and topic-record is TOPIC-NAME.
    "klamm.value.subject.strategy" = "topic", SUBJECT_STRATEGY_TYPE, None;
    /// No effect: the broker's leader.replication.throttled.rate applies to all topics.
    "leader.replication.throttled.replicas" = "", Replicas, None;
    /// In the storage class tiered, the number of bytes of a partition that stay local; -2 means the value of retention.bytes.
    "local.retention.bytes" = "-2", Long(-2), Some("log.local.retention.bytes");
    /// In the storage class tiered, how long records stay local, in milliseconds; -2 means the value of retention.ms.
    "local.retention.ms" = "-2", Long(-2), Some("log.local.retention.ms");
    /// The maximum time that a record stays uncompacted, in milliseconds.
    "max.compaction.lag.ms" = "9223372036854775807", Long(1), Some("log.cleaner.max.compaction.lag.ms");
    /// The maximum size of a record in a compressed batch, in bytes after decompression.
    "max.decompressed.message.bytes" = "2147483639", IntRange(1, 2_147_483_639), Some("max.decompressed.message.bytes");
    /// The maximum size of a record batch, in bytes as it is sent.
    "max.message.bytes" = "1048588", Int(0), Some("message.max.bytes");
    /// How far a record's timestamp may be ahead of the broker's clock, in milliseconds.
    "message.timestamp.after.max.ms" = "3600000", Long(0), Some("log.message.timestamp.after.max.ms");
    /// How far a record's timestamp may be behind the broker's clock, in milliseconds.
    "message.timestamp.before.max.ms" = "9223372036854775807", Long(0), Some("log.message.timestamp.before.max.ms");
    /// The source of record timestamps: CreateTime uses the producer's time, and LogAppendTime the broker's.
    "message.timestamp.type" = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Some("log.message.timestamp.type");
    /// The fraction of a log that must be uncompacted before the log is compacted.
    "min.cleanable.dirty.ratio" = "0.5", Ratio, Some("log.cleaner.min.cleanable.ratio");
    /// The minimum time that a record stays uncompacted, in milliseconds.
    "min.compaction.lag.ms" = "0", Long(0), Some("log.cleaner.min.compaction.lag.ms");
    /// The number of replicas that must have a batch before the response to an acks=all request is sent.
    "min.insync.replicas" = "1", Int(1), Some("min.insync.replicas");
    /// No effect: partitions share files, which Klamm preallocates by itself.
    "preallocate" = "false", Bool, Some("log.preallocate");
    /// No effect: the storage class tiered copies each segment once it is complete.
    "remote.copy.lag.bytes" = "-1", Long(-1), Some("log.remote.copy.lag.bytes");
    /// No effect: the storage class tiered copies each segment once it is complete.
    "remote.copy.lag.ms" = "0", Long(-1), Some("log.remote.copy.lag.ms");
    /// No effect: a topic uses tiered storage for as long as its klamm.storage.class is tiered.
    "remote.log.copy.disable" = "false", Bool, None;
    /// No effect: a topic that leaves the storage class tiered moves with all its records.
    "remote.log.delete.on.disable" = "false", Bool, None;
    /// No effect, and true is refused: for tiered storage, set klamm.storage.class to tiered.
    "remote.storage.enable" = "false", Bool, None;
    /// The maximum number of bytes that a partition retains; -1 for no limit.
    "retention.bytes" = "-1", Long(i64::MIN), Some("log.retention.bytes");
    /// How long records are kept, in milliseconds; -1 for no limit.
    "retention.ms" = "604800000", Long(-1), Some("log.retention.ms");
    /// No effect: partitions share files, whose size the broker's klamm.journal.file.bytes sets.
    "segment.bytes" = "1073741824", Int(1 << 20), Some("log.segment.bytes");
    /// No effect: partitions share files, which have Klamm's own index.
    "segment.index.bytes" = "10485760", Int(4), Some("log.index.size.max.bytes");
    /// No effect: partitions share files, so they do not start segments of their own.
    "segment.jitter.ms" = "0", Long(0), None;
    /// In a compacted topic, the time after which the newest records can be compacted, in milliseconds. Other topics ignore it.
    "segment.ms" = "604800000", Long(1), None;
    /// No effect: a replica that lacks records never becomes the leader.
    "unclean.leader.election.enable" = "false", Bool, Some("unclean.leader.election.enable");
}

#[cfg(test)]
#[test]
fn configs_without_effect_say_so() {
    let documented = CONFIGS.iter().filter(|config| config.doc.starts_with(" No effect"));
    assert_eq!(documented.map(|config| config.name).collect::<Vec<_>>(), WITHOUT_EFFECT);
}
