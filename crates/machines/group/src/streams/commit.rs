//! Validates the member and the epoch of offset commits and fetches in a streams group. A commit may have an earlier epoch for the tasks
//! that the member has held since that epoch, because a transaction's commit and a heartbeat can overtake each other.

use std::sync::Arc;

use super::{StreamsGroup, TaskId};
use crate::{ConsumerCommitter, GroupError, NewOffset};

impl StreamsGroup {
    pub(crate) fn check_commit(
        &self,
        committer: &ConsumerCommitter,
        is_transactional: bool,
        offsets: &[NewOffset],
    ) -> Result<(), GroupError> {
        if committer.needs_no_member(self.member_count(), is_transactional) {
            return Ok(());
        }
        let progress = &self.member(committer.member.as_str()).ok_or(GroupError::UnknownMemberId)?.progress;
        if !is_transactional && !committer.supports_member_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        let held_since = |offset: &NewOffset| {
            let subtopology = Arc::clone(self.reader_of(offset.topic.as_str())?);
            progress.active_since(&TaskId { subtopology, partition: offset.partition })
        };
        match committer.has_valid_epoch(progress.epoch, offsets.iter().map(held_since)) {
            true => Ok(()),
            false if committer.supports_member_epochs => Err(GroupError::StaleMemberEpoch),
            false => Err(GroupError::IllegalGeneration),
        }
    }

    pub(crate) fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), GroupError> {
        match self.member(member) {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.progress.epoch == epoch => Ok(()),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }
}
