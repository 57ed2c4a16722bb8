//! Validates the keys `group.streams.*` (KIP-1071) by Kafka's rules, and the list of protocols that enables streams groups.

use std::collections::BTreeSet;

use super::{Config, ConfigError, consumer_groups::bounded};

impl Config {
    pub(super) fn check_streams_groups(&self) -> Result<(), ConfigError> {
        let all = [
            bounded!(
                "streams",
                "heartbeat.interval.ms",
                [
                    self.group_streams_heartbeat_interval_ms,
                    self.group_streams_min_heartbeat_interval_ms,
                    self.group_streams_max_heartbeat_interval_ms
                ]
            ),
            bounded!(
                "streams",
                "session.timeout.ms",
                [
                    self.group_streams_session_timeout_ms,
                    self.group_streams_min_session_timeout_ms,
                    self.group_streams_max_session_timeout_ms
                ]
            ),
            bounded!(
                "streams",
                "assignment.interval.ms",
                [
                    self.group_streams_assignment_interval_ms,
                    self.group_streams_min_assignment_interval_ms,
                    self.group_streams_max_assignment_interval_ms
                ]
            ),
        ];
        all.into_iter().try_for_each(|[value, min, max]| self.check_setting_in_range(value, min, max))?;
        let [[heartbeat, ..], [session, ..], _] = all;
        if heartbeat.1 >= session.1 {
            let problem = "members would expire between two heartbeats: it must be below";
            return Err(self.conflict(heartbeat.0, problem, session.0));
        }
        if self.group_streams_num_standby_replicas > self.group_streams_max_standby_replicas {
            let (key, max) = ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas");
            return Err(self.conflict(key, "it must not be above", max));
        }
        if self.group_streams_task_offset_interval_ms < self.group_streams_min_task_offset_interval_ms {
            let (key, min) =
                ("group.streams.task.offset.interval.ms", "group.streams.min.task.offset.interval.ms");
            return Err(self.conflict(key, "it must not be below", min));
        }
        self.check_streams_lists()
    }

    fn check_streams_lists(&self) -> Result<(), ConfigError> {
        let bad_value = |key: &'static str, value: &str, expected: &str| ConfigError::BadValue {
            key,
            value: value.to_owned(),
            expected: expected.to_owned(),
            source: self.sources.of(key).clone(),
        };
        if self.group_streams_assignors.is_empty() {
            return Err(bad_value("group.streams.assignors", "", "sticky"));
        }
        let tags = self.group_streams_rack_aware_assignment_tags.as_str();
        let mut seen = BTreeSet::new();
        if !tags.is_empty() && tags.split(',').map(str::trim).any(|tag| tag.is_empty() || !seen.insert(tag)) {
            return Err(bad_value(
                "group.streams.rack.aware.assignment.tags",
                tags,
                "distinct tag keys, separated by commas",
            ));
        }
        let protocols = self.group_coordinator_rebalance_protocols.as_str();
        let is_listed = |name: &str| protocols.split(',').any(|protocol| protocol.trim() == name);
        if !is_listed("classic") || !is_listed("consumer") {
            let expected = "a list with classic and consumer; the feature group.version turns the latter off";
            return Err(bad_value("group.coordinator.rebalance.protocols", protocols, expected));
        }
        Ok(())
    }
}

#[test]
fn inconsistent_values_are_refused() {
    for (key, value, expected) in [
        ("group.streams.session.timeout.ms", "44999", "group.streams.min.session.timeout.ms"),
        ("group.streams.heartbeat.interval.ms", "15001", "group.streams.max.heartbeat.interval.ms"),
        ("group.streams.assignment.interval.ms", "15001", "group.streams.max.assignment.interval.ms"),
        ("group.streams.num.standby.replicas", "3", "group.streams.max.standby.replicas"),
        ("group.streams.task.offset.interval.ms", "14999", "group.streams.min.task.offset.interval.ms"),
        ("group.streams.assignors", "", "sticky"),
        ("group.streams.rack.aware.assignment.tags", "zone, zone", "distinct tag keys"),
        ("group.streams.rack.aware.assignment.tags", "zone,", "distinct tag keys"),
        ("group.coordinator.rebalance.protocols", "classic,streams", "classic and consumer"),
    ] {
        let message = Config::default().change(key, value).unwrap_err().to_string();
        assert!(message.contains(expected), "{key}={value}: {message}");
    }
}
