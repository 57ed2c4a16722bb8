//! Moves a member one step toward its target assignment. The member first revokes the partitions that it loses, and keeps its epoch
//! meanwhile. Then it advances to the assignment epoch, and receives each new partition as soon as no other member holds it.

use std::{borrow::Cow, sync::Arc};

use klamm_model::{Bug, PartitionId, planted};

use super::{
    ConsumerMember, MemberProgress, MemberState, PartitionEpochs, Partitions, draft::ConsumerGroupDraft,
};
use crate::MemberId;

impl ConsumerGroupDraft<'_> {
    /// Updates the group epoch and the target assignments, then advances the member and returns its new progress. `owned` lists the
    /// partitions that the member reports as owned; None means that it has not revoked any.
    pub(super) fn reconcile(&mut self, id: &MemberId, owned: Option<&Partitions>) -> Arc<MemberProgress> {
        self.update_epoch();
        self.update_target_assignments();
        let member = self.group.members[id].clone();
        let Some(progress) = self.next_progress(&member, owned) else { return member.progress };
        let progress = Arc::new(progress);
        self.put(id, Some(ConsumerMember { progress: Arc::clone(&progress), ..member }));
        progress
    }

    /// Computes the member's next reconciliation step. Returns None if nothing changes.
    fn next_progress(&self, member: &ConsumerMember, owned: Option<&Partitions>) -> Option<MemberProgress> {
        let (old, epoch) = (&*member.progress, self.group.header.assignment_epoch);
        let owns_any =
            |held: &PartitionEpochs| held.keys().any(|id| owned.is_none_or(|owned| owned.contains(id)));
        let is_current =
            old.state == MemberState::Stable && old.epoch == epoch && epoch == self.group.header.epoch;
        if is_current || owns_any(&old.revoking) {
            return None;
        }
        let target = self.subscribed_target(member);
        let held = old.assigned.iter().map(|(id, since)| (*id, *since));
        let (mut assigned, revoking): (PartitionEpochs, PartitionEpochs) =
            held.partition(|(id, _)| target.contains(id));
        let previous_epoch = old.epoch;
        if owns_any(&revoking) {
            let state = MemberState::Unrevoked;
            return Some(MemberProgress { epoch: old.epoch, previous_epoch, state, assigned, revoking });
        }
        let mut state = MemberState::Stable;
        for id in target.iter().filter(|id| !old.assigned.contains_key(id)) {
            if self.is_held_by_another(id, old) && !planted(Bug::AssignBeforeRevoke) {
                state = MemberState::Unreleased;
            } else {
                assigned.insert(*id, epoch);
            }
        }
        let is_same = (epoch, state) == (old.epoch, old.state) && assigned == old.assigned;
        (!is_same).then(|| MemberProgress {
            epoch,
            previous_epoch,
            state,
            assigned,
            revoking: PartitionEpochs::new(),
        })
    }

    /// Returns the member's target assignment without the topics that it no longer subscribes to. The target may contain such topics while
    /// the assignment epoch is behind the group epoch.
    fn subscribed_target<'m>(&self, member: &'m ConsumerMember) -> Cow<'m, Partitions> {
        if self.group.header.assignment_epoch == self.group.header.epoch {
            return Cow::Borrowed(&member.target);
        }
        let is_subscribed = |id: &PartitionId| {
            self.topics
                .name_of(id.topic)
                .is_some_and(|name| self.group.subscribes(&member.profile, name.as_str()))
        };
        Cow::Owned(member.target.iter().copied().filter(is_subscribed).collect())
    }

    fn is_held_by_another(&self, id: &PartitionId, own: &MemberProgress) -> bool {
        self.group.holders.get(id).copied().unwrap_or(0) > u32::from(own.revoking.contains_key(id))
    }

    /// Returns whether another member has released a partition that this member is waiting for.
    pub(super) fn has_released_partitions(&self, member: &ConsumerMember) -> bool {
        let own = &member.progress;
        own.state == MemberState::Unreleased
            && member
                .target
                .iter()
                .any(|id| !own.assigned.contains_key(id) && !self.is_held_by_another(id, own))
    }
}
