//! Validates the member and the epoch of an offset commit in a consumer group. An earlier epoch is accepted for the partitions that the
//! member has held since that epoch (KIP-1251), because a commit and a heartbeat can overtake each other.

use klamm_model::PartitionId;

use super::ConsumerGroup;
use crate::{GroupError, InstanceId, MemberId, NewOffset};

/// The member and the epoch under which offsets of a consumer group or streams group are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerCommitter {
    pub(crate) member: MemberId,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) epoch: i32,
    /// Whether the request's version has member epochs (OffsetCommit v9, TxnOffsetCommit v6).
    pub(crate) supports_member_epochs: bool,
}

impl ConsumerCommitter {
    /// Returns whether the commit is allowed without membership: in an empty group, or by a producer that names no member.
    pub(crate) fn needs_no_member(&self, member_count: usize, is_transactional: bool) -> bool {
        let is_anonymous = self.member.is_empty() && self.instance.is_none();
        self.epoch < 0 && (member_count == 0 || (is_transactional && is_anonymous))
    }

    /// Returns whether the commit has the member's epoch, or an earlier one in which the member already held each partition. `held_since`
    /// has the epoch in which the member received each partition of the commit, or None if it does not hold it.
    pub(crate) fn has_valid_epoch(
        &self,
        member_epoch: i32,
        mut held_since: impl Iterator<Item = Option<i32>>,
    ) -> bool {
        let was_held = |since: Option<i32>| since.is_some_and(|since| since <= self.epoch);
        (0..=member_epoch).contains(&self.epoch) && (self.epoch == member_epoch || held_since.all(was_held))
    }
}

impl ConsumerGroup {
    pub(crate) fn check_commit(
        &self,
        committer: &ConsumerCommitter,
        is_transactional: bool,
        offsets: &[NewOffset],
    ) -> Result<(), GroupError> {
        if committer.needs_no_member(self.members.len(), is_transactional) {
            return Ok(());
        }
        let member = self.members.get(&committer.member).ok_or(GroupError::UnknownMemberId)?;
        let uses_member_epochs = !member.profile.is_classic();
        if uses_member_epochs && !is_transactional && !committer.supports_member_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        let progress = &member.progress;
        let held_since = |offset: &NewOffset| {
            let id = PartitionId { topic: offset.topic_id, index: offset.partition };
            progress.assigned.get(&id).or(progress.revoking.get(&id)).copied()
        };
        if committer.has_valid_epoch(progress.epoch, offsets.iter().map(held_since)) {
            return Ok(());
        }
        Err(if uses_member_epochs && committer.supports_member_epochs {
            GroupError::StaleMemberEpoch
        } else {
            GroupError::IllegalGeneration
        })
    }

    pub(crate) fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), GroupError> {
        match self.members.get(member) {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.progress.epoch == epoch => Ok(()),
            Some(member) if member.profile.is_classic() => Err(GroupError::IllegalGeneration),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }
}
