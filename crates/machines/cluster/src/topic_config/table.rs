//! The table of topic configurations.

use klamm_model::StorageClass;

use super::form::Form::{self, Bool, Gzip, Int, Level, Long, OneOf, Ratio, Replicas, SomeOf, Text};

/// A topic configuration.
#[derive(Debug)]
pub struct Config {
    /// Its name.
    pub name: &'static str,
    /// Its value where neither the topic nor the broker sets one.
    pub default: &'static str,
    /// The form of its values.
    pub form: Form,
    /// The broker's configuration that is the default of all topics.
    pub broker: Option<&'static str>,
    /// What it does, in a line.
    pub doc: &'static str,
}

/// The number of replicas of a topic on the brokers' own disks.
pub const REPLICATION_FACTOR: &str = "klamm.replication.factor";
/// The storage class of a topic.
pub const STORAGE_CLASS: &str = "klamm.storage.class";

const SCHEMA_VALIDATION: Form = OneOf(&["off", "id", "payload"]);
const SUBJECT_STRATEGY: Form = OneOf(&["topic", "record", "topic-record"]);

macro_rules! configs {
    ($($(#[doc = $doc:literal])+ $name:literal = $default:literal, $form:expr, $broker:expr;)*) => {
        /// All topic configurations, by name.
        pub const CONFIGS: &[Config] = &[$(Config {
            name: $name,
            default: $default,
            form: $form,
            broker: $broker,
            doc: concat!($($doc),+),
        },)*];
    };
}

configs! {
    /// What happens to old records: delete removes them by age and size; compact keeps the last one of each key.
    "cleanup.policy" = "delete", SomeOf(&["compact", "delete"]), Some("log.cleanup.policy");
    /// The level of gzip, if compression.type is gzip.
    "compression.gzip.level" = "-1", Gzip, Some("compression.gzip.level");
    /// The level of lz4, if compression.type is lz4. Without effect here.
    "compression.lz4.level" = "9", Level(1, 17), Some("compression.lz4.level");
    /// How records are compressed; producer leaves them as they come.
    "compression.type" = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        Some("compression.type");
    /// The level of zstd, if compression.type is zstd.
    "compression.zstd.level" = "3", Level(-131_072, 22), Some("compression.zstd.level");
    /// How long compaction keeps the marker of a deleted key, in milliseconds.
    "delete.retention.ms" = "86400000", Long(0), Some("log.cleaner.delete.retention.ms");
    /// Whether share groups may use the topic as their dead-letter queue.
    "errors.deadletterqueue.group.enable" = "false", Bool, None;
    /// How long a file stays after its records went, in milliseconds.
    "file.delete.delay.ms" = "60000", Long(0), Some("log.segment.delete.delay.ms");
    /// After how many records the disk is synced.
    "flush.messages" = "9223372036854775807", Long(1), Some("log.flush.interval.messages");
    /// After which time the disk is synced, in milliseconds.
    "flush.ms" = "9223372036854775807", Long(0), None;
    /// Which followers' replication is throttled: partition:broker, or * for all.
    "follower.replication.throttled.replicas" = "", Replicas, None;
    /// How many bytes lie between two entries of the index of offsets.
    "index.interval.bytes" = "4096", Int(0), Some("log.index.interval.bytes");
    /// What is checked of a record's key: id, that it names a schema of its subject; payload, also that it fits the schema.
    "klamm.key.schema.validation" = "off", SCHEMA_VALIDATION, None;
    /// The subject of a record's key: topic is TOPIC-key, record is the full name of its type, and topic-record is TOPIC-NAME.
    "klamm.key.subject.strategy" = "topic", SUBJECT_STRATEGY, None;
    /// How many replicas each partition has on the brokers' own disks; 2 gives three. If it changes, the topic is copied.
    "klamm.replication.factor" = "3", Level(1, 9), None;
    /// How SQL reads the topic's values. With auto, it looks at the newest ones.
    "klamm.sql.format" = "auto", OneOf(&["auto", "json", "csv", "avro", "avro-confluent", "text", "bytes"]), None;
    /// The topic's columns in SQL, such as "id BIGINT, name TEXT", or its Avro schema.
    "klamm.sql.schema" = "", Text, None;
    /// Where the topic is kept: disk, memory, object, postgres or redis. If it changes, the topic moves there with all records.
    "klamm.storage.class" = "", OneOf(&StorageClass::NAMES), Some("klamm.storage.class");
    /// Whether compressed batches are validated before they are appended. Without it, one bad batch can block all consumers.
    "klamm.validate.compressed" = "true", Bool, None;
    /// What is checked of a record's value: id, that it names a schema of its subject; payload, also that it fits the schema.
    "klamm.value.schema.validation" = "off", SCHEMA_VALIDATION, None;
    /// The subject of a record's value: topic is TOPIC-value, record is the full name of its type, and topic-record is TOPIC-NAME.
    "klamm.value.subject.strategy" = "topic", SUBJECT_STRATEGY, None;
    /// Which leaders' replication is throttled: partition:broker, or * for all.
    "leader.replication.throttled.replicas" = "", Replicas, None;
    /// With tiered storage, how many bytes of a partition stay local; -2 is retention.bytes.
    "local.retention.bytes" = "-2", Long(-2), Some("log.local.retention.bytes");
    /// With tiered storage, how long records stay local, in milliseconds; -2 is retention.ms.
    "local.retention.ms" = "-2", Long(-2), Some("log.local.retention.ms");
    /// How long a record may wait for compaction, in milliseconds.
    "max.compaction.lag.ms" = "9223372036854775807", Long(1), Some("log.cleaner.max.compaction.lag.ms");
    /// The largest record of a compressed batch, in bytes after decompression.
    "max.decompressed.message.bytes" = "2147483639", Level(1, 2_147_483_639), Some("max.decompressed.message.bytes");
    /// The largest record batch, in bytes as it is sent.
    "max.message.bytes" = "1048588", Int(0), Some("message.max.bytes");
    /// How far a record's time may be ahead of the broker's, in milliseconds.
    "message.timestamp.after.max.ms" = "3600000", Long(0), Some("log.message.timestamp.after.max.ms");
    /// How far a record's time may be behind the broker's, in milliseconds.
    "message.timestamp.before.max.ms" = "9223372036854775807", Long(0), Some("log.message.timestamp.before.max.ms");
    /// Whose time records have: CreateTime is the producer's, LogAppendTime the broker's.
    "message.timestamp.type" = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Some("log.message.timestamp.type");
    /// The share of a log that may wait for compaction.
    "min.cleanable.dirty.ratio" = "0.5", Ratio, Some("log.cleaner.min.cleanable.ratio");
    /// How long a record is kept from compaction at least, in milliseconds.
    "min.compaction.lag.ms" = "0", Long(0), Some("log.cleaner.min.compaction.lag.ms");
    /// How many replicas must have a batch before an acks=all answer.
    "min.insync.replicas" = "1", Int(1), Some("min.insync.replicas");
    /// Whether files get their whole size at once.
    "preallocate" = "false", Bool, Some("log.preallocate");
    /// With tiered storage, how many newer bytes a segment waits for before it is copied. Without effect here.
    "remote.copy.lag.bytes" = "-1", Long(-1), Some("log.remote.copy.lag.bytes");
    /// With tiered storage, how long a segment waits before it is copied, in milliseconds. Without effect here.
    "remote.copy.lag.ms" = "0", Long(-1), Some("log.remote.copy.lag.ms");
    /// With tiered storage, whether nothing more is copied to the remote tier.
    "remote.log.copy.disable" = "false", Bool, None;
    /// Whether remote data is deleted when tiered storage is switched off.
    "remote.log.delete.on.disable" = "false", Bool, None;
    /// Whether the topic uses tiered storage.
    "remote.storage.enable" = "false", Bool, None;
    /// How many bytes of a partition are kept; -1 for no limit.
    "retention.bytes" = "-1", Long(i64::MIN), Some("log.retention.bytes");
    /// How long records are kept, in milliseconds; -1 for no limit.
    "retention.ms" = "604800000", Long(-1), Some("log.retention.ms");
    /// The size of a segment of a partition's log.
    "segment.bytes" = "1073741824", Int(1 << 20), Some("log.segment.bytes");
    /// The size of a segment's index.
    "segment.index.bytes" = "10485760", Int(4), Some("log.index.size.max.bytes");
    /// The random part of segment.ms, in milliseconds.
    "segment.jitter.ms" = "0", Long(0), None;
    /// After which time a new segment begins, in milliseconds.
    "segment.ms" = "604800000", Long(1), None;
    /// Whether a replica that lacks records may lead when no other is left.
    "unclean.leader.election.enable" = "false", Bool, Some("unclean.leader.election.enable");
}
