//! Moves a member one step toward its target assignment. The member first revokes the tasks that it loses, and keeps its epoch meanwhile.
//! Then it advances to the assignment epoch, and receives each new task as soon as no other member holds it in a conflicting role.
//!
//! A task that only changes its role stays assigned to the member throughout, so that the member keeps its state stores open.

use std::sync::Arc;

use klamm_model::{Bug, planted};

use super::{HeldTasks, StreamsGroup, StreamsMember, StreamsProgress, TaskAssignment, TaskId};
use crate::{MemberId, MemberState};

impl StreamsGroup {
    /// Advances a member, and returns its new progress. `owned` has the tasks that the member reports; None means that it revoked none.
    pub(super) fn reconcile(
        &mut self,
        id: &MemberId,
        owned: Option<&TaskAssignment>,
    ) -> Arc<StreamsProgress> {
        let member = self.member(id.as_str()).expect("the heartbeat has added its member").clone();
        let Some(progress) = self.next_progress(id, &member, owned) else { return member.progress };
        let progress = Arc::new(progress);
        self.set_member(id, Some(StreamsMember { progress: Arc::clone(&progress), ..member }));
        progress
    }

    /// Computes the member's next step. Returns None if nothing changes.
    fn next_progress(
        &self,
        id: &MemberId,
        member: &StreamsMember,
        owned: Option<&TaskAssignment>,
    ) -> Option<StreamsProgress> {
        let (old, target, epoch) = (&*member.progress, &*member.target, self.assignment_epoch());
        if (old.state == MemberState::Stable && old.epoch == epoch)
            || is_unrevoked(owned, &old.revoking, &old.assigned)
        {
            return None;
        }
        let (mut assigned, revoking) = split_by_target(&old.assigned, target);
        let previous_epoch = old.epoch;
        if is_unrevoked(owned, &revoking, &assigned) {
            let state = MemberState::Unrevoked;
            return Some(StreamsProgress { epoch: old.epoch, previous_epoch, state, assigned, revoking });
        }
        let is_free_in_process = |task: &TaskId| !self.is_held_in_process(task, &member.profile.process, id);
        for task in target.active.iter().filter(|task| !old.assigned.active.contains_key(task)) {
            let is_released = !self.is_active_elsewhere(task, id) || planted(Bug::AssignTaskBeforeRevoke);
            if is_released && is_free_in_process(task) {
                assigned.standby.remove(task);
                assigned.active.insert(task.clone(), epoch);
            }
        }
        let new_standbys = target.standby.difference(&old.assigned.standby);
        assigned.standby.extend(new_standbys.filter(|task| is_free_in_process(task)).cloned());
        let is_complete = assigned.active.len() == target.active.len() && assigned.standby == target.standby;
        let state = if is_complete { MemberState::Stable } else { MemberState::Unreleased };
        let next = StreamsProgress { epoch, previous_epoch, state, assigned, revoking: HeldTasks::default() };
        let is_same = (epoch, state, &next.assigned, &next.revoking)
            == (old.epoch, old.state, &old.assigned, &old.revoking);
        (!is_same).then_some(next)
    }

    /// Returns whether a member of `process` other than `except` holds the task. Two of them can't open its state directory at once.
    pub(super) fn is_held_in_process(&self, task: &TaskId, process: &str, except: &MemberId) -> bool {
        self.holders(task).any(|(id, holder)| id != except && *holder.profile.process == *process)
    }

    fn is_active_elsewhere(&self, task: &TaskId, except: &MemberId) -> bool {
        self.holders(task).any(|(id, holder)| id != except && holder.progress.active_since(task).is_some())
    }
}

/// Returns whether the member may still run a task of `revoking` in a role that it does not keep. After a lost response, that can be
/// another role than the coordinator gave it.
fn is_unrevoked(owned: Option<&TaskAssignment>, revoking: &HeldTasks, kept: &HeldTasks) -> bool {
    revoking.tasks().any(|task| {
        owned.is_none_or(|owned| {
            owned.active.contains(task) || (owned.standby.contains(task) && !kept.standby.contains(task))
        })
    })
}

/// Splits a member's tasks into those that it keeps and those that it must revoke. A task that changes its role is kept as a standby.
fn split_by_target(assigned: &HeldTasks, target: &TaskAssignment) -> (HeldTasks, HeldTasks) {
    let (mut kept, mut revoked) = (HeldTasks::default(), HeldTasks::default());
    (kept.active, revoked.active) =
        assigned.active.clone().into_iter().partition(|(task, _)| target.active.contains(task));
    (kept.standby, revoked.standby) = assigned
        .standby
        .iter()
        .cloned()
        .partition(|task| target.standby.contains(task) || target.active.contains(task));
    kept.standby.extend(revoked.active.keys().filter(|task| target.standby.contains(task)).cloned());
    (kept, revoked)
}
