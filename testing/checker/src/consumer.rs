//! The events that members of consumer groups (KIP-848) report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Part;

/// The partitions of the topics that each member subscribes to, by member id.
pub type Subscriptions = BTreeMap<String, Vec<Part>>;

/// An event of a consumer group. A member has one heartbeat in flight at a time. The group is never deleted, so its epoch only grows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "consumer", rename_all = "snake_case")]
pub enum ConsumerEvent {
    /// A heartbeat is sent. A member that dies is recorded as one that leaves.
    HeartbeatInvoke {
        /// The group.
        group: String,
        /// The member's id.
        member: String,
        /// The member epoch. 0 (a join) and below (a leave) end the membership before it.
        epoch: i32,
        /// The partitions that the member still owns, whether or not the request repeats them. Empty in a join or a leave.
        owned: Vec<Part>,
    },
    /// A heartbeat that was no leave succeeded.
    HeartbeatOk {
        /// The group.
        group: String,
        /// The member's id.
        member: String,
        /// The member epoch in the response.
        epoch: i32,
        /// The assignment in the response; empty if it has none.
        assigned: Vec<Part>,
    },
    /// The group has had its time since the last fault: each subscribed partition has one owner, which subscribes to it.
    Settled {
        /// The group.
        group: String,
        /// Those of all its members.
        subscriptions: Subscriptions,
    },
}

impl ConsumerEvent {
    pub(crate) fn group(&self) -> &str {
        match self {
            Self::HeartbeatInvoke { group, .. }
            | Self::HeartbeatOk { group, .. }
            | Self::Settled { group, .. } => group,
        }
    }
}
