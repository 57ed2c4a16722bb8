//! The effective settings of a streams group, from its own configuration and the broker's.

use klamm_group::StreamsConfig;

use super::group_keys::{
    STREAMS_ASSIGNMENT_INTERVAL, STREAMS_HEARTBEAT_INTERVAL, STREAMS_INITIAL_DELAY, STREAMS_MEMBERS_MAX,
    STREAMS_RACK_AWARE_TAGS, STREAMS_RECOVERY_LAG, STREAMS_SESSION_TIMEOUT, STREAMS_STANDBY_REPLICAS,
    STREAMS_TASK_OFFSET_INTERVAL, list_items, setting,
};
use crate::ConfigService;

impl ConfigService {
    /// Returns a streams group's settings. The group's own values may predate a change of the broker's defaults, so a heartbeat interval
    /// that is not below the session timeout is replaced with a third of that timeout.
    pub(crate) fn streams_config(&self, group: &str) -> StreamsConfig {
        let values = self.group_config_values(group);
        let session_timeout_ms = values.number(&STREAMS_SESSION_TIMEOUT);
        let interval_ms = values.number(&STREAMS_HEARTBEAT_INTERVAL);
        let tags = list_items(values.text(&STREAMS_RACK_AWARE_TAGS));
        StreamsConfig {
            session_timeout_ms,
            heartbeat_interval_ms: if interval_ms < session_timeout_ms {
                interval_ms
            } else {
                session_timeout_ms / 3
            },
            members_max: STREAMS_MEMBERS_MAX.value(&values.tunables.settings).unsigned_abs() as usize,
            standby_replicas: values.number(&STREAMS_STANDBY_REPLICAS).unsigned_abs() as usize,
            initial_rebalance_delay_ms: values.number(&STREAMS_INITIAL_DELAY),
            assignment_interval_ms: self.assignment_interval_ms(values.number(&STREAMS_ASSIGNMENT_INTERVAL)),
            task_offset_interval_ms: values.number(&STREAMS_TASK_OFFSET_INTERVAL),
            acceptable_recovery_lag: values.text(&STREAMS_RECOVERY_LAG).parse().unwrap_or_default(),
            rack_aware_tags: tags.into_iter().map(str::to_owned).collect(),
        }
    }

    /// Returns the time that a group waits between two assignments. While the clock is unconfirmed, a shard's time may stand still, and
    /// the configured interval would never end.
    pub(crate) fn assignment_interval_ms(&self, configured_ms: i32) -> i32 {
        if self.env.clock.may_expire() { configured_ms } else { 0 }
    }

    /// Returns the level of `streams.version` that this broker serves: the finalized level, or 0 if `group.coordinator.rebalance.protocols`
    /// lacks `streams`.
    pub(crate) fn streams_version(&self) -> i16 {
        let tunables = self.tunables();
        let protocols = setting(&tunables.settings, "group.coordinator.rebalance.protocols");
        let is_enabled = protocols.is_none_or(|protocols| list_items(protocols).contains(&"streams"));
        if is_enabled { self.finalized_streams_version() } else { 0 }
    }
}
