//! The group coordinator's settings, with the Kafka configuration key for each.

use crate::ConsumerConfig;

/// The settings of the group coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// The minimum session timeout (`group.min.session.timeout.ms`).
    pub session_timeout_min_ms: i32,
    /// The maximum session timeout (`group.max.session.timeout.ms`).
    pub session_timeout_max_ms: i32,
    /// How long the first rebalance of a group waits for more members (`group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay_ms: u64,
    /// The maximum number of members of a classic group (`group.max.size`).
    pub members_max: usize,
    /// How long a new member may wait for its JoinGroup response. It replaces the session timeout, because the member has no id to
    /// heartbeat with yet.
    pub new_member_join_timeout_ms: u64,
    /// The maximum length of a committed offset's metadata, in UTF-16 code units (`offset.metadata.max.bytes`).
    pub offset_metadata_max: usize,
    /// How long committed offsets are retained (`offsets.retention.minutes`).
    pub offsets_retention_ms: i64,
    /// The interval between scans for expired offsets (`offsets.retention.check.interval.ms`).
    pub offsets_check_interval_ms: u64,
    /// The settings of consumer groups.
    pub consumer: ConsumerConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 30 * 60_000,
            initial_rebalance_delay_ms: 3_000,
            members_max: i32::MAX as usize,
            new_member_join_timeout_ms: 5 * 60_000,
            offset_metadata_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60_000,
            offsets_check_interval_ms: 10 * 60_000,
            consumer: ConsumerConfig::default(),
        }
    }
}
