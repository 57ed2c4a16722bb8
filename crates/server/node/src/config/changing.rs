//! Dynamic configuration: the keys that can change while the broker runs, and how such changes are applied.

use super::{Config, ConfigError, KEYS, Key, Setting, Source, kafka::inert::InertKey, overrides};

/// The keys that take effect immediately when a client sets them or the configuration is reloaded. All others need a restart.
const DYNAMIC_KEYS: &[&str] = &[
    "auto.leader.rebalance.enable",
    "klamm.balance.interval.ms",
    "klamm.balance.min.bytes",
    "klamm.maintenance",
    "klamm.placement.bytes.per.second",
    "klamm.repair.after.ms",
    "klamm.put.interval.ms",
    "klamm.put.max.per.second",
    "klamm.put.max.dollars",
    "klamm.consolidate.bytes",
    "klamm.write.interval.ms",
    "klamm.price.million.writes",
    "klamm.price.million.reads",
    "klamm.price.gb.month",
    "klamm.price.gb.cross.zone",
    "auto.create.topics.enable",
    "num.partitions",
    "default.replication.factor",
    "message.max.bytes",
    "compression.type",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "log.cleanup.policy",
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.local.retention.ms",
    "log.local.retention.bytes",
    "log.message.timestamp.type",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.after.max.ms",
    "min.insync.replicas",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "producer.id.expiration.ms",
    "group.consumer.assignment.interval.ms",
    "group.streams.assignment.interval.ms",
    "errors.deadletterqueue.topic.name.prefix",
    "fetch.max.bytes",
    "max.connections",
    "max.connections.per.ip",
    "klamm.log",
];

impl Key {
    /// Whether the key can change while the broker runs.
    pub fn is_dynamic(&self) -> bool {
        DYNAMIC_KEYS.contains(&self.name)
    }
}

impl Config {
    /// Checks that a client may set a key to `value` on a running broker whose other keys have their defaults.
    ///
    /// # Errors
    /// A human-readable reason why the change is not allowed.
    pub fn check_change(name: &str, value: &str) -> Result<(), String> {
        Self::check_dynamic_value(name, value)?;
        if InertKey::named(name).is_some() {
            return Ok(());
        }
        Self::default().change(name, value).map_err(|error| error.to_string())
    }

    /// Checks that a key is dynamic, and that `value` has its type and range. Other keys play no part. The error is a message for the
    /// client.
    pub(crate) fn check_dynamic_value(name: &str, value: &str) -> Result<(), String> {
        if let Some(key) = InertKey::named(name) {
            return key.check(value).map(drop).map_err(|error| error.to_string());
        }
        if Key::named(name).is_some_and(|key| !key.is_dynamic()) || overrides::split(name).is_some() {
            return Err(format!(
                "Cannot update these configs dynamically: {name}; set it where the broker is started, and start it again"
            ));
        }
        Self::default().set_by_client(name, value).map_err(|error| error.to_string())
    }

    /// Copies the dynamic keys from `new`. Returns the keys that differ but were not applied, because they need a restart or conflict with
    /// other keys.
    pub(crate) fn reload(&mut self, new: &Self) -> Vec<&'static str> {
        let mut not_applied = Vec::new();
        for key in KEYS {
            if (key.get)(self) == (key.get)(new) {
                continue;
            }
            let before = self.clone();
            // The new value must be consistent with the keys that keep their old values.
            if key.is_dynamic() && (key.set)(self, (key.get)(new)) && self.check().is_ok() {
                self.sources.0.insert(key.name, new.sources.of(key.name).clone());
            } else {
                *self = before;
                not_applied.push(key.name);
            }
        }
        if !self.overrides.has_same_values(&new.overrides) {
            not_applied.push("listener.name.*");
        }
        not_applied
    }

    /// Sets a key on behalf of a client. Changes nothing if the value is invalid or conflicts with other keys.
    pub(crate) fn change(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        let mut changed = self.clone();
        changed.set_by_client(name, value)?;
        changed.check()?;
        *self = changed;
        Ok(())
    }

    /// Sets a key on behalf of a client, without checking it against other keys.
    pub(crate) fn set_by_client(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        self.set(Setting { key: name.to_owned(), value: value.to_owned(), source: Source::Client })
    }

    /// Whether the configuration would be valid after all of `overrides` are set, in their order.
    pub(crate) fn is_valid_with<'a>(
        &self,
        overrides: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> bool {
        let mut changed = self.clone();
        let mut effective = overrides.filter(|(name, _)| InertKey::named(name).is_none());
        effective.all(|(name, value)| changed.set_by_client(name, value).is_ok()) && changed.check().is_ok()
    }
}
