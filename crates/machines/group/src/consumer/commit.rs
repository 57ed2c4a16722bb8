//! Validates the member and the epoch of an offset commit in a consumer group. An earlier epoch is accepted for the partitions that the
//! member has held since that epoch (KIP-1251), because a commit and a heartbeat can overtake each other.

use klamm_model::PartitionId;

use super::ConsumerGroup;
use crate::{GroupError, InstanceId, MemberId, NewOffset};

/// The member and the epoch under which offsets of a consumer group are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerCommitter {
    pub(crate) member: MemberId,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) epoch: i32,
    /// Whether the request's version has member epochs (OffsetCommit v9, TxnOffsetCommit v6).
    pub(crate) supports_member_epochs: bool,
}

impl ConsumerGroup {
    pub(crate) fn check_commit(
        &self,
        committer: &ConsumerCommitter,
        is_transactional: bool,
        offsets: &[NewOffset],
    ) -> Result<(), GroupError> {
        let epoch = committer.epoch;
        let is_anonymous = committer.member.is_empty() && committer.instance.is_none();
        if epoch < 0 && (self.members.is_empty() || (is_transactional && is_anonymous)) {
            return Ok(());
        }
        let member = self.members.get(&committer.member).ok_or(GroupError::UnknownMemberId)?;
        let uses_member_epochs = !member.profile.is_classic();
        if uses_member_epochs && !is_transactional && !committer.supports_member_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        let progress = &member.progress;
        let was_held = |offset: &NewOffset| {
            let id = PartitionId { topic: offset.topic_id, index: offset.partition };
            progress.assigned.get(&id).or(progress.revoking.get(&id)).is_some_and(|since| *since <= epoch)
        };
        if epoch >= 0 && (epoch == progress.epoch || (epoch < progress.epoch && offsets.iter().all(was_held)))
        {
            return Ok(());
        }
        Err(if uses_member_epochs && committer.supports_member_epochs {
            GroupError::StaleMemberEpoch
        } else {
            GroupError::IllegalGeneration
        })
    }

    /// Validates the member id and the epoch of an OffsetFetch request.
    ///
    /// # Errors
    /// If the group has no such member, or the member has a different epoch.
    pub fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), GroupError> {
        match self.members.get(member) {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.progress.epoch == epoch => Ok(()),
            Some(member) if member.profile.is_classic() => Err(GroupError::IllegalGeneration),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }
}
