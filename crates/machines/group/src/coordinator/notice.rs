//! Group events that are of interest to operators. This crate does not log; the task that drives the coordinator logs them.

use std::{fmt, sync::Arc};

use super::context::ClassicGroupHandle;
use crate::{GroupId, MemberId, Output};

/// A group event to log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The coordinator removed a member that had not requested to leave.
    MemberRemoved {
        /// The group id.
        group: GroupId,
        /// The removed member's id.
        member: MemberId,
        /// The client's id.
        client_id: Arc<str>,
        /// The client's host.
        client_host: Arc<str>,
        /// The reason for the removal.
        reason: RemovalReason,
    },
    /// A rebalance completed: the members have their assignments or, in a consumer group, their target assignments.
    Rebalanced {
        /// The group id.
        group: GroupId,
        /// The new generation, or the epoch of a consumer group.
        generation: i32,
        /// The number of members in the new generation.
        members: usize,
    },
    /// The group's last member left or was removed.
    Empty {
        /// The group id.
        group: GroupId,
        /// The generation without members.
        generation: i32,
    },
    /// An empty group was deleted, or removed because its last offsets expired.
    Dead {
        /// The group id.
        group: GroupId,
    },
}

/// The reason that the coordinator removed a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// The member sent no heartbeat within its session timeout.
    SessionTimeout,
    /// The member did not rejoin within the rebalance timeout.
    JoinTimeout,
    /// The member rejoined, but sent no SyncGroup request within the rebalance timeout.
    SyncTimeout,
    /// The member was fenced: another client joined with its `group.instance.id`.
    Fenced,
    /// The member did not revoke its partitions within the rebalance timeout.
    RevocationTimeout,
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SessionTimeout => "no heartbeat within the session timeout",
            Self::JoinTimeout => "it did not join the rebalance in time",
            Self::SyncTimeout => "it did not request its assignment in time",
            Self::RevocationTimeout => "it did not revoke its partitions in time",
            Self::Fenced => "fenced: another client joined with its group.instance.id",
        })
    }
}

impl ClassicGroupHandle<'_> {
    /// Emits the notice for a member's removal. Call it before the member is removed.
    pub(crate) fn report_removal(&mut self, member: &MemberId, reason: RemovalReason) {
        let Some(state) = self.group.members.get(member) else { return };
        let (client_id, client_host) = (Arc::clone(&state.client_id), Arc::clone(&state.client_host));
        let (group, member) = (self.id.clone(), member.clone());
        let notice = Notice::MemberRemoved { group, member, client_id, client_host, reason };
        self.context.emit(Output::Notice(notice));
    }
}
