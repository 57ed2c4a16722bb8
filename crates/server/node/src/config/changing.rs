//! Which keys can change while the broker runs, and the configuration after such changes.

use super::{Config, KEYS, Key, Setting, Source, overrides};

/// The keys that take effect at once when a client sets them or when the configuration is read again. All others need a restart.
const DYNAMIC: &[&str] = &[
    "auto.leader.rebalance.enable",
    "klamm.balance.interval.ms",
    "klamm.balance.min.bytes",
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
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "producer.id.expiration.ms",
    "fetch.max.bytes",
    "max.connections",
    "max.connections.per.ip",
    "klamm.log",
];

impl Key {
    /// Whether it can change while the broker runs.
    pub fn is_dynamic(&self) -> bool {
        DYNAMIC.contains(&self.name)
    }
}

impl Config {
    /// Whether a client may set a key while the broker runs.
    ///
    /// # Errors
    /// Why it may not, for a person.
    pub fn check_change(name: &str, value: &str) -> Result<(), String> {
        if Key::named(name).is_some_and(|key| !key.is_dynamic()) || overrides::split(name).is_some() {
            return Err(format!(
                "Cannot update these configs dynamically: {name}; set it where the broker is started, and start it again"
            ));
        }
        Self::default().change(name, value).map_err(|error| error.to_string())
    }

    /// Takes over what can change while the broker runs. Gives the other keys that are different.
    pub(crate) fn reload(&mut self, new: &Self) -> Vec<&'static str> {
        let mut left_out = Vec::new();
        for key in KEYS {
            if (key.get)(self) == (key.get)(new) {
                continue;
            }
            let before = self.clone();
            // It must fit what stays as it was.
            if key.is_dynamic() && (key.set)(self, (key.get)(new)) && self.check().is_ok() {
                self.sources.0.insert(key.name, new.sources.of(key.name).clone());
            } else {
                *self = before;
                left_out.push(key.name);
            }
        }
        if !self.overrides.same_as(&new.overrides) {
            left_out.push("listener.name.*");
        }
        left_out
    }

    /// Sets a key, if it has a value that fits the others.
    pub(crate) fn change(&mut self, name: &str, value: &str) -> Result<(), super::ConfigError> {
        let mut changed = self.clone();
        changed.set(Setting { key: name.to_owned(), value: value.to_owned(), source: Source::Client })?;
        changed.check()?;
        *self = changed;
        Ok(())
    }
}
