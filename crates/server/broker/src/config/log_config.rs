//! The topic configurations that have an effect, parsed once: Kafka's `LogConfig`.

use std::borrow::Cow;

use klamm_cluster::topic_config::{CONFIGS, Configs};
use klamm_records::{BatchBuilder, BatchError, Codec, Compression, TimestampType};

use crate::{
    Setting,
    config::{
        entries::synonyms,
        schema_rule::{SchemaRule, SchemaValidation, SubjectStrategy},
    },
};

/// Kafka's default of `max.decompressed.message.bytes`, which is the maximum size of a Java array. It means no limit.
const RECORD_BYTES_UNLIMITED: usize = 2_147_483_639;

/// The settings for validating and retaining a partition's records. The broker's instance holds the defaults, which topics override.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// Whether old records are deleted by age and size (`cleanup.policy`).
    pub cleanup_delete: bool,
    /// Whether the log is compacted to the last record of each key (`cleanup.policy`).
    pub cleanup_compact: bool,
    /// The codec of stored batches, or None to keep the producer's (`compression.type`).
    pub compression: Option<Codec>,
    /// `compression.gzip.level`
    pub gzip_level: i32,
    /// `compression.lz4.level`
    pub lz4_level: i32,
    /// `compression.zstd.level`
    pub zstd_level: i32,
    /// Whether the records of compressed batches are validated (`klamm.validate.compressed`).
    pub validate_compressed: bool,
    /// The schema validation of record keys (`klamm.key.schema.validation`, `klamm.key.subject.strategy`).
    pub key_schema: SchemaRule,
    /// The schema validation of record values (`klamm.value.schema.validation`, `klamm.value.subject.strategy`).
    pub value_schema: SchemaRule,
    /// The maximum size of a batch, in bytes (`max.message.bytes`).
    pub message_bytes_max: usize,
    /// The maximum size of a record in a compressed batch, in bytes after decompression. None for no limit
    /// (`max.decompressed.message.bytes`).
    pub record_bytes_max: Option<usize>,
    /// Whether records carry the producer's timestamp or the broker's append time (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// How far a record's timestamp may be behind the broker's clock, in milliseconds (`message.timestamp.before.max.ms`).
    pub timestamp_before_max_ms: i64,
    /// How far a record's timestamp may be ahead of the broker's clock, in milliseconds (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: i64,
    /// The fraction of a partition, from 0 to 1, that must be uncompacted before compaction runs (`min.cleanable.dirty.ratio`).
    pub dirty_ratio_min: f64,
    /// Records younger than this are not compacted, in milliseconds (`min.compaction.lag.ms`).
    pub compaction_lag_min_ms: i64,
    /// Records older than this are compacted regardless of the dirty ratio, in milliseconds (`max.compaction.lag.ms`).
    pub compaction_lag_max_ms: i64,
    /// How long compaction retains tombstones, in milliseconds (`delete.retention.ms`).
    pub delete_retention_ms: i64,
    /// The minimum number of replicas that must hold a batch (`min.insync.replicas`).
    pub replicas_min: usize,
    /// How long records are retained, in milliseconds. None for no limit (`retention.ms`).
    pub retention_ms: Option<i64>,
    /// The number of bytes retained in each partition. None for no limit (`retention.bytes`).
    pub retention_bytes: Option<u64>,
    /// How long the brokers' disks retain records that are also in an object store, in milliseconds. None for as long as the object store
    /// retains them (`local.retention.ms`).
    pub local_retention_ms: Option<i64>,
    /// The number of bytes of a tiered partition that the brokers' disks retain. None for all of them (`local.retention.bytes`).
    pub local_retention_bytes: Option<u64>,
    /// Whether share groups may use the topic as their dead-letter queue (`errors.deadletterqueue.group.enable`).
    pub accepts_dead_letters: bool,
}

impl Default for LogConfig {
    /// Returns Kafka's defaults.
    fn default() -> Self {
        let mut log = Self {
            cleanup_delete: true,
            cleanup_compact: false,
            compression: None,
            gzip_level: -1,
            lz4_level: 9,
            zstd_level: 3,
            validate_compressed: true,
            key_schema: SchemaRule::default(),
            value_schema: SchemaRule::default(),
            message_bytes_max: 0,
            record_bytes_max: None,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: 0,
            timestamp_after_max_ms: 0,
            dirty_ratio_min: 0.5,
            compaction_lag_min_ms: 0,
            compaction_lag_max_ms: i64::MAX,
            delete_retention_ms: 86_400_000,
            replicas_min: 1,
            retention_ms: None,
            retention_bytes: None,
            local_retention_ms: None,
            local_retention_bytes: None,
            accepts_dead_letters: false,
        };
        CONFIGS.iter().for_each(|config| log.set(config.name, config.default));
        log
    }
}

impl LogConfig {
    /// Builds the topic defaults from a broker's settings.
    pub fn from_settings(settings: &[Setting]) -> Self {
        let mut log = Self::default();
        for config in CONFIGS {
            let key = config.broker_key.into_iter();
            let value = key.flat_map(|key| synonyms(settings, key)).next().and_then(|(_, value, _)| value);
            if let Some(value) = value {
                log.set(config.name, &value);
            }
        }
        // As in Kafka, the first of these keys that has a value applies.
        for (key, unit_ms) in
            [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]
        {
            let setting = settings.iter().find(|setting| setting.name == key);
            let number = setting.and_then(|setting| setting.value().as_ref()?.parse::<i64>().ok());
            if let Some(number) = number {
                log.retention_ms = (number >= 0).then_some(number.saturating_mul(unit_ms));
                break;
            }
        }
        log
    }

    /// Returns this configuration with a topic's overrides applied.
    pub fn with(&self, overrides: &Configs) -> Cow<'_, Self> {
        if overrides.is_empty() {
            return Cow::Borrowed(self);
        }
        let mut log = self.clone();
        overrides.iter().for_each(|(name, value)| log.set(name, value));
        Cow::Owned(log)
    }

    /// Whether keys or values are validated at this level or a stricter one.
    pub(crate) fn validates(&self, level: SchemaValidation) -> bool {
        self.key_schema.validation.max(self.value_schema.validation) >= level
    }

    /// Returns the codec with its configured level.
    pub(crate) fn compression_for(&self, codec: Codec) -> Result<Compression, BatchError> {
        match codec {
            Codec::None | Codec::Snappy => Ok(Compression::of(codec)),
            Codec::Gzip => Compression::with_level(codec, self.gzip_level),
            Codec::Lz4 => Compression::with_level(codec, self.lz4_level),
            Codec::Zstd => Compression::with_level(codec, self.zstd_level),
        }
    }

    /// Starts a batch that the broker itself appends at `now_ms`, with the topic's compression and timestamp type.
    pub(crate) fn batch_builder(&self, now_ms: i64) -> Result<BatchBuilder, BatchError> {
        let builder = BatchBuilder::new(self.compression_for(self.compression.unwrap_or(Codec::None))?);
        Ok(match self.timestamp_type {
            TimestampType::CreateTime => builder,
            TimestampType::LogAppendTime => builder.append_time(now_ms),
        })
    }

    /// Applies one key. Values were validated when they were set, so a value that can't be parsed is ignored.
    fn set(&mut self, name: &str, value: &str) {
        fn read<T>(into: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *into = value;
            }
        }
        let value = value.trim();
        let int = || value.parse::<i32>().ok();
        let long = || value.parse::<i64>().ok();
        match name {
            "cleanup.policy" => {
                let has = |policy: &str| value.split(',').any(|word| word.trim() == policy);
                (self.cleanup_delete, self.cleanup_compact) = (has("delete"), has("compact"));
            }
            "min.cleanable.dirty.ratio" => read(&mut self.dirty_ratio_min, value.parse().ok()),
            "min.compaction.lag.ms" => read(&mut self.compaction_lag_min_ms, long()),
            "max.compaction.lag.ms" => read(&mut self.compaction_lag_max_ms, long()),
            "delete.retention.ms" => read(&mut self.delete_retention_ms, long()),
            "min.insync.replicas" => read(&mut self.replicas_min, value.parse().ok()),
            "compression.type" => self.compression = value.parse().ok(),
            "compression.gzip.level" => read(&mut self.gzip_level, int()),
            "compression.lz4.level" => read(&mut self.lz4_level, int()),
            "compression.zstd.level" => read(&mut self.zstd_level, int()),
            "klamm.validate.compressed" => read(&mut self.validate_compressed, value.parse().ok()),
            "klamm.key.schema.validation" => {
                read(&mut self.key_schema.validation, SchemaValidation::parse(value))
            }
            "klamm.key.subject.strategy" => {
                read(&mut self.key_schema.strategy, SubjectStrategy::parse(value))
            }
            "klamm.value.schema.validation" => {
                read(&mut self.value_schema.validation, SchemaValidation::parse(value))
            }
            "klamm.value.subject.strategy" => {
                read(&mut self.value_schema.strategy, SubjectStrategy::parse(value))
            }
            "max.message.bytes" => read(&mut self.message_bytes_max, value.parse().ok()),
            "max.decompressed.message.bytes" => {
                let limit = |bytes: usize| (bytes < RECORD_BYTES_UNLIMITED).then_some(bytes);
                read(&mut self.record_bytes_max, value.parse::<usize>().ok().map(limit));
            }
            "errors.deadletterqueue.group.enable" => read(&mut self.accepts_dead_letters, value.parse().ok()),
            "message.timestamp.type" => {
                self.timestamp_type = match value {
                    "LogAppendTime" => TimestampType::LogAppendTime,
                    _ => TimestampType::CreateTime,
                };
            }
            "message.timestamp.before.max.ms" => read(&mut self.timestamp_before_max_ms, long()),
            "message.timestamp.after.max.ms" => read(&mut self.timestamp_after_max_ms, long()),
            "retention.ms" => read(&mut self.retention_ms, long().map(|ms| (ms >= 0).then_some(ms))),
            "retention.bytes" => {
                read(&mut self.retention_bytes, long().map(|bytes| u64::try_from(bytes).ok()))
            }
            "local.retention.ms" => {
                read(&mut self.local_retention_ms, long().map(|ms| (ms >= 0).then_some(ms)));
            }
            "local.retention.bytes" => {
                read(&mut self.local_retention_bytes, long().map(|bytes| u64::try_from(bytes).ok()));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigSource, ConfigType};

    #[test]
    fn topic_overrides_apply_over_defaults() {
        let log = LogConfig::default();
        assert_eq!((log.message_bytes_max, log.timestamp_after_max_ms), (1_048_588, 3_600_000));
        assert_eq!((log.retention_ms, log.retention_bytes, log.compression), (Some(604_800_000), None, None));
        let configs =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let overrides = configs(&[
            ("retention.ms", " -1 "),
            ("retention.bytes", "7"),
            ("cleanup.policy", "compact, delete"),
        ]);
        let log = log.with(&overrides).into_owned();
        assert_eq!((log.retention_ms, log.retention_bytes), (None, Some(7)));
        assert_eq!((log.cleanup_delete, log.cleanup_compact), (true, true));
        let log =
            log.with(&configs(&[("compression.type", "uncompressed"), ("cleanup.policy", "")])).into_owned();
        assert_eq!((log.compression, log.cleanup_delete), (Some(Codec::None), false));
        assert_eq!(log.with(&configs(&[("compression.type", "producer")])).compression, None);
        assert_eq!((log.record_bytes_max, log.accepts_dead_letters), (None, false));
        let overrides = configs(&[
            ("max.decompressed.message.bytes", "9"),
            ("errors.deadletterqueue.group.enable", "true"),
        ]);
        let log = log.with(&overrides).into_owned();
        assert_eq!((log.record_bytes_max, log.accepts_dead_letters), (Some(9), true));
    }

    #[test]
    fn retention_key_with_finest_unit_wins() {
        let setting = |name, value: &str| Setting {
            name,
            values: vec![(ConfigSource::Static, Some(value.to_owned()).filter(|value| !value.is_empty()))],
            default: None,
            is_dynamic: true,
            has_effect: true,
            kind: ConfigType::Long,
            doc: "",
            sensitive: false,
        };
        let retention_ms = |ms, minutes, hours| {
            let settings = [
                setting("log.retention.ms", ms),
                setting("log.retention.minutes", minutes),
                setting("log.retention.hours", hours),
            ];
            LogConfig::from_settings(&settings).retention_ms
        };
        assert_eq!(retention_ms("", "", "168"), Some(604_800_000));
        assert_eq!(retention_ms("", "5", "168"), Some(300_000));
        assert_eq!(retention_ms("77", "5", "168"), Some(77));
        assert_eq!(retention_ms("-1", "5", "168"), None);
        assert_eq!(retention_ms("", "-1", "168"), None);
        let log = LogConfig::from_settings(&[
            setting("message.max.bytes", "99"),
            setting("log.cleanup.policy", "compact"),
        ]);
        assert_eq!((log.message_bytes_max, log.cleanup_delete), (99, false));
    }
}
