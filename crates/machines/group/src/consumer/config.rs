//! The settings of consumer groups, which correspond to Kafka's `group.consumer.*` configurations.

use super::Assignor;

/// Settings of consumer groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// The session timeout of members, unless their group overrides it (`group.consumer.session.timeout.ms`).
    pub session_timeout_ms: i32,
    /// The maximum session timeout of any group (`group.consumer.max.session.timeout.ms`). It applies to members after a failover.
    pub session_timeout_max_ms: i32,
    /// The heartbeat interval of members, unless their group overrides it (`group.consumer.heartbeat.interval.ms`).
    pub heartbeat_interval_ms: i32,
    /// The maximum number of members in a group (`group.consumer.max.size`).
    pub members_max: usize,
    /// The assignors that members may request; the first is the default (`group.consumer.assignors`).
    pub assignors: Vec<Assignor>,
    /// The directions in which a non-empty group may change its protocol (`group.consumer.migration.policy`).
    pub migration: MigrationPolicy,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            session_timeout_max_ms: 60_000,
            heartbeat_interval_ms: 5_000,
            members_max: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::Bidirectional,
        }
    }
}

/// The directions in which a non-empty group may change between the classic and the consumer protocol. An empty group always may.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// A non-empty group can't change its protocol.
    Disabled,
    /// A consumer group becomes a classic group when only classic members are left.
    Downgrade,
    /// A classic group becomes a consumer group when a member that uses the consumer protocol joins.
    Upgrade,
    /// Both upgrades and downgrades are allowed.
    Bidirectional,
}

impl MigrationPolicy {
    /// Parses Kafka's name of a policy, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        match name.trim().to_ascii_lowercase().as_str() {
            "disabled" => Some(Self::Disabled),
            "downgrade" => Some(Self::Downgrade),
            "upgrade" => Some(Self::Upgrade),
            "bidirectional" => Some(Self::Bidirectional),
            _ => None,
        }
    }

    pub(crate) fn allows_upgrade(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub(crate) fn allows_downgrade(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}
