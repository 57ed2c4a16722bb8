//! Validates the constraints between the keys `group.consumer.*` (KIP-848) and `group.share.*` (KIP-932). The rules are Kafka's.

use super::{Config, ConfigError};

/// The name of a numeric key, and its value.
type NumericSetting = (&'static str, i32);

/// Builds the `[default, min, max]` keys and values of a setting that each group can override within bounds.
macro_rules! bounded {
    ($kind:literal, $name:literal, $values:expr) => {{
        let [value, min, max] = $values;
        [
            (concat!("group.", $kind, ".", $name), value),
            (concat!("group.", $kind, ".min.", $name), min),
            (concat!("group.", $kind, ".max.", $name), max),
        ]
    }};
}
pub(super) use bounded;

impl Config {
    pub(super) fn check_consumer_groups(&self) -> Result<(), ConfigError> {
        let all = [
            bounded!(
                "consumer",
                "heartbeat.interval.ms",
                [
                    self.group_consumer_heartbeat_interval_ms,
                    self.group_consumer_min_heartbeat_interval_ms,
                    self.group_consumer_max_heartbeat_interval_ms
                ]
            ),
            bounded!(
                "consumer",
                "session.timeout.ms",
                [
                    self.group_consumer_session_timeout_ms,
                    self.group_consumer_min_session_timeout_ms,
                    self.group_consumer_max_session_timeout_ms
                ]
            ),
            bounded!(
                "share",
                "heartbeat.interval.ms",
                [
                    self.group_share_heartbeat_interval_ms,
                    self.group_share_min_heartbeat_interval_ms,
                    self.group_share_max_heartbeat_interval_ms
                ]
            ),
            bounded!(
                "share",
                "session.timeout.ms",
                [
                    self.group_share_session_timeout_ms,
                    self.group_share_min_session_timeout_ms,
                    self.group_share_max_session_timeout_ms
                ]
            ),
            bounded!(
                "consumer",
                "assignment.interval.ms",
                [
                    self.group_consumer_assignment_interval_ms,
                    self.group_consumer_min_assignment_interval_ms,
                    self.group_consumer_max_assignment_interval_ms
                ]
            ),
            bounded!(
                "share",
                "record.lock.duration.ms",
                [
                    self.group_share_record_lock_duration_ms,
                    self.group_share_min_record_lock_duration_ms,
                    self.group_share_max_record_lock_duration_ms
                ]
            ),
            bounded!(
                "share",
                "delivery.count.limit",
                [
                    self.group_share_delivery_count_limit,
                    self.group_share_min_delivery_count_limit,
                    self.group_share_max_delivery_count_limit
                ]
            ),
            bounded!(
                "share",
                "partition.max.record.locks",
                [
                    self.group_share_partition_max_record_locks,
                    self.group_share_min_partition_max_record_locks,
                    self.group_share_max_partition_max_record_locks
                ]
            ),
        ];
        all.into_iter().try_for_each(|[value, min, max]| self.check_setting_in_range(value, min, max))?;
        let [
            [consumer_heartbeat, ..],
            [consumer_session, ..],
            [share_heartbeat, ..],
            [share_session, ..],
            ..,
        ] = all;
        for (heartbeat, session) in [(consumer_heartbeat, consumer_session), (share_heartbeat, share_session)]
        {
            if heartbeat.1 >= session.1 {
                let problem = "members would expire between two heartbeats: it must be below";
                return Err(self.conflict(heartbeat.0, problem, session.0));
            }
        }
        if self.group_consumer_assignors.is_empty() {
            let key = "group.consumer.assignors";
            let (expected, source) = ("uniform, range or both".to_owned(), self.sources.of(key).clone());
            return Err(ConfigError::BadValue { key, value: String::new(), expected, source });
        }
        Ok(())
    }

    pub(super) fn check_setting_in_range(
        &self,
        value: NumericSetting,
        min: NumericSetting,
        max: NumericSetting,
    ) -> Result<(), ConfigError> {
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
