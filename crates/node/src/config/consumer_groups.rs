//! The rules between the keys `group.consumer.*` (KIP-848). They are Kafka's.

use super::{Config, ConfigError};

/// A key and its value in milliseconds.
type Timing = (&'static str, i32);

impl Config {
    pub(super) fn check_consumer_groups(&self) -> Result<(), ConfigError> {
        let session = ("group.consumer.session.timeout.ms", self.group_consumer_session_timeout_ms);
        let heartbeat = ("group.consumer.heartbeat.interval.ms", self.group_consumer_heartbeat_interval_ms);
        self.check_within(
            heartbeat,
            ("group.consumer.min.heartbeat.interval.ms", self.group_consumer_min_heartbeat_interval_ms),
            ("group.consumer.max.heartbeat.interval.ms", self.group_consumer_max_heartbeat_interval_ms),
        )?;
        self.check_within(
            session,
            ("group.consumer.min.session.timeout.ms", self.group_consumer_min_session_timeout_ms),
            ("group.consumer.max.session.timeout.ms", self.group_consumer_max_session_timeout_ms),
        )?;
        if heartbeat.1 >= session.1 {
            let problem = "members would expire between two heartbeats: it must be below";
            return Err(self.conflict(heartbeat.0, problem, session.0));
        }
        if self.group_consumer_assignors.is_empty() {
            let key = "group.consumer.assignors";
            let (expected, source) = ("uniform, range or both".to_owned(), self.sources.of(key).clone());
            return Err(ConfigError::BadValue { key, value: String::new(), expected, source });
        }
        Ok(())
    }

    fn check_within(&self, value: Timing, min: Timing, max: Timing) -> Result<(), ConfigError> {
        if min.1 > max.1 {
            return Err(self.conflict(min.0, "it must not be above", max.0));
        }
        if value.1 < min.1 {
            return Err(self.conflict(value.0, "it must not be below", min.0));
        }
        if value.1 > max.1 {
            return Err(self.conflict(value.0, "it must not be above", max.0));
        }
        Ok(())
    }

    pub(super) fn conflict(
        &self,
        key: &'static str,
        problem: &'static str,
        other: &'static str,
    ) -> ConfigError {
        let (source, other_source) = (self.sources.of(key).clone(), self.sources.of(other).clone());
        ConfigError::Conflict { key, source, problem, other, other_source }
    }
}
