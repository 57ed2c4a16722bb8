//! Heartbeat, LeaveGroup and session expiry in classic groups.

use super::{
    context::ClassicGroupHandle,
    event::{Heartbeat, LeavingMember},
    group::GroupState,
    output::LeaveResult,
};
use crate::{GroupError, MemberId, RemovalReason};

impl ClassicGroupHandle<'_> {
    pub(crate) fn heartbeat(&mut self, heartbeat: &Heartbeat) -> Result<(), GroupError> {
        self.group.check_member(&heartbeat.member, heartbeat.instance.as_ref())?;
        if heartbeat.generation != self.group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.renew_session(&heartbeat.member);
        match self.group.state {
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Handles LeaveGroup, which may remove several members (KIP-345). A static member may be identified by its instance id alone.
    pub(crate) fn leave(&mut self, leaving: &[LeavingMember]) -> Vec<LeaveResult> {
        let results: Vec<LeaveResult> = leaving.iter().map(|leaving| self.leave_member(leaving)).collect();
        if results.iter().any(Result::is_ok) {
            match self.group.state {
                GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(),
                GroupState::PreparingRebalance => self.maybe_complete_join(),
                _ => {}
            }
        }
        results
    }

    fn leave_member(&mut self, leaving: &LeavingMember) -> LeaveResult {
        let member = if leaving.member.is_empty() {
            let holder =
                leaving.instance.as_ref().and_then(|instance| self.group.statics.get(instance).cloned());
            holder.ok_or(GroupError::UnknownMemberId)?
        } else {
            if !self.group.pending_join.contains(&leaving.member) {
                self.group.check_member(&leaving.member, leaving.instance.as_ref())?;
            }
            leaving.member.clone()
        };
        self.remove(&member);
        Ok(())
    }

    /// Handles an expired session timer: a member sent no heartbeat in time, or a pending member never rejoined with its id.
    pub(crate) fn on_session_timeout(&mut self, member: &MemberId) {
        let known = self.group.members.get(member);
        if known.is_some_and(|known| known.is_exempt_from_timeout())
            || (known.is_none() && !self.group.pending_join.contains(member))
        {
            return;
        }
        let was_member = known.is_some();
        self.report_removal(member, RemovalReason::SessionTimeout);
        self.remove(member);
        match self.group.state {
            GroupState::Stable | GroupState::CompletingRebalance if was_member => self.prepare_rebalance(),
            GroupState::PreparingRebalance if self.group.all_joined() => self.complete_join(),
            _ => {}
        }
    }
}
