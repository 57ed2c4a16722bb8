//! The settings of consumer groups, under Kafka's names.

use super::Assignor;

/// Settings of consumer groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// How long a member may be silent, unless its group has its own value (`group.consumer.session.timeout.ms`).
    pub session_timeout_ms: i32,
    /// The longest session of any group (`group.consumer.max.session.timeout.ms`). Members get it after a failover.
    pub session_timeout_max_ms: i32,
    /// How often members send heartbeats, unless their group has its own value (`group.consumer.heartbeat.interval.ms`).
    pub heartbeat_interval_ms: i32,
    /// How many members a group may have (`group.consumer.max.size`).
    pub members_max: usize,
    /// The assignors that members may ask for; the first is the default (`group.consumer.assignors`).
    pub assignors: Vec<Assignor>,
    /// Which groups with members may change their protocol (`group.consumer.migration.policy`).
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

/// Which groups with members may change their protocol. An empty group always may.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// None.
    Disabled,
    /// Consumer groups, when only classic members are left.
    Downgrade,
    /// Classic groups, when a member of the consumer protocol joins.
    Upgrade,
    /// Both.
    Bidirectional,
}

impl MigrationPolicy {
    /// Reads Kafka's name of a policy, in any case.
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
