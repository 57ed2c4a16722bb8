//! Who may commit offsets in a consumer group. An earlier epoch is good for the partitions that the member has held since then
//! (KIP-1251), because a commit and a heartbeat can overtake each other.

use klamm_model::PartitionId;

use super::ConsumerGroup;
use crate::{GroupError, InstanceId, MemberId, NewOffset};

/// In whose name offsets of a consumer group are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerCommitter {
    pub(crate) member: MemberId,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) epoch: i32,
    /// Whether the request's version has member epochs (OffsetCommit v9, TxnOffsetCommit v6).
    pub(crate) knows_epochs: bool,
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
        let has_epochs = !member.profile.is_classic();
        if has_epochs && !is_transactional && !committer.knows_epochs {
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
        Err(if has_epochs && committer.knows_epochs {
            GroupError::StaleMemberEpoch
        } else {
            GroupError::IllegalGeneration
        })
    }

    /// Checks the member that an OffsetFetch names.
    ///
    /// # Errors
    /// If the group has no such member, or that has another epoch.
    pub fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), GroupError> {
        match self.members.get(member) {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.progress.epoch == epoch => Ok(()),
            Some(member) if member.profile.is_classic() => Err(GroupError::IllegalGeneration),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }
}
