//! What an operator wants to know of groups. The shell logs it: this crate does not.

use std::{fmt, sync::Arc};

use super::context::Turn;
use crate::{GroupId, MemberId, Output};

/// A line for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A member was removed, though it did not ask for it.
    MemberRemoved {
        /// The group.
        group: GroupId,
        /// The member.
        member: MemberId,
        /// The client's id.
        client_id: Arc<str>,
        /// The client's host.
        client_host: Arc<str>,
        /// Why.
        why: Removal,
    },
    /// A rebalance is complete: the members have their assignments; in a consumer group, their targets.
    Rebalanced {
        /// The group.
        group: GroupId,
        /// The new generation.
        generation: i32,
        /// How many members it has.
        members: usize,
    },
    /// The last member is gone.
    Empty {
        /// The group.
        group: GroupId,
        /// The generation without members.
        generation: i32,
    },
    /// The group had no members, and its last offsets expired.
    Dead {
        /// The group.
        group: GroupId,
    },
}

/// Why a member was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// No heartbeat came within its session timeout.
    SessionTimeout,
    /// It did not join a rebalance within the rebalance timeout.
    JoinTimeout,
    /// It joined a rebalance, but did not ask for its assignment within the rebalance timeout.
    SyncTimeout,
    /// It was fenced: another client joined with its `group.instance.id`.
    Fenced,
    /// It did not revoke partitions within the rebalance timeout.
    RevocationTimeout,
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SessionTimeout => "no heartbeat within the session timeout",
            Self::JoinTimeout => "it did not join the rebalance in time",
            Self::SyncTimeout => "it did not ask for its assignment in time",
            Self::RevocationTimeout => "it did not revoke its partitions in time",
            Self::Fenced => "fenced: another client joined with its group.instance.id",
        })
    }
}

impl Turn<'_> {
    /// Notes that a member is being removed.
    pub(crate) fn note_removal(&mut self, member: &MemberId, why: Removal) {
        let Some(known) = self.group.members.get(member) else { return };
        let (client_id, client_host) = (Arc::clone(&known.client_id), Arc::clone(&known.client_host));
        let (group, member) = (self.id.clone(), member.clone());
        let notice = Notice::MemberRemoved { group, member, client_id, client_host, why };
        self.context.give(Output::Notice(notice));
    }
}
