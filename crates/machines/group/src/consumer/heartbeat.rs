//! ConsumerGroupHeartbeat: members join, report the partitions that they own, and leave. A static member (KIP-345) takes over the
//! partitions of its predecessor, but only after the predecessor has left.

use std::sync::Arc;

use super::{
    ConsumerHeartbeat, ConsumerMember, HeartbeatResponse, LEAVE_EPOCH, MemberProfile, MemberProgress,
    MemberState, PartitionEpochs, Partitions, STATIC_LEAVE_EPOCH, draft::ConsumerGroupDraft,
};
use crate::{MemberId, Refusal};

impl ConsumerGroupDraft<'_> {
    pub(super) fn heartbeat(&mut self, request: &ConsumerHeartbeat) -> Result<HeartbeatResponse, Refusal> {
        let id = &request.member;
        self.assignment_interval_ms = request.assignment_interval_ms;
        let (mut member, replaced) = match request.epoch {
            ..0 => return self.leave(request),
            0 => self.admit_member(request)?,
            1.. => {
                let member = self.member(id, request.instance.as_ref())?;
                check_epoch(&member.progress, request)?;
                (member, Some(id.clone()))
            }
        };
        let before = Arc::clone(&member.progress);
        let profile = updated_profile(&member.profile, request);
        let matches =
            request.matches.as_ref().filter(|(pattern, _)| profile.pattern.as_ref() == Some(pattern));
        if *member.profile != profile {
            member.profile = Arc::new(profile);
        }
        self.subscribe(id, member, replaced.as_ref());
        if let Some((pattern, names)) = matches {
            self.set_matches(pattern, names);
        }
        let after = self.reconcile(id, request.owned.as_ref());
        // Clients send all fields after an error or a timeout. They may have missed a response, so the assignment is sent again.
        let is_full = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        let has_changed = request.epoch != before.epoch || !before.assigned.keys().eq(after.assigned.keys());
        let assigned = (is_full || has_changed).then(|| after.assigned.keys().copied().collect());
        Ok(HeartbeatResponse { epoch: after.epoch, assigned })
    }

    /// Returns the initial state of a joining member, and the id of the member that it replaces, if any. An existing member replaces
    /// itself: it rejoins after it was fenced, or if it missed the response.
    fn admit_member(
        &self,
        request: &ConsumerHeartbeat,
    ) -> Result<(ConsumerMember, Option<MemberId>), Refusal> {
        let id = &request.member;
        let holder = request
            .instance
            .as_ref()
            .and_then(|instance| Some((instance, self.group.statics.get(instance)?)));
        if let Some((instance, holder)) = holder.filter(|(_, holder)| *holder != id) {
            let predecessor = &self.group.members[holder];
            let has_left =
                predecessor.progress.epoch == STATIC_LEAVE_EPOCH || predecessor.profile.is_classic();
            if !has_left || self.group.members.contains_key(id) {
                return Err(Refusal::unreleased_instance(id, instance, holder));
            }
            return Ok((static_member_successor(predecessor), Some(holder.clone())));
        }
        match self.group.members.get(id) {
            Some(existing) if existing.progress.epoch == STATIC_LEAVE_EPOCH => {
                Ok((static_member_successor(existing), Some(id.clone())))
            }
            Some(existing) => Ok((existing.clone(), Some(id.clone()))),
            None => self.check_capacity().map(|()| (ConsumerMember::default(), None)),
        }
    }

    fn leave(&mut self, request: &ConsumerHeartbeat) -> Result<HeartbeatResponse, Refusal> {
        let member = self.member(&request.member, request.instance.as_ref())?;
        if request.epoch == LEAVE_EPOCH {
            self.remove(&request.member);
            self.update_epoch();
        } else {
            let progress = MemberProgress {
                epoch: STATIC_LEAVE_EPOCH,
                previous_epoch: STATIC_LEAVE_EPOCH,
                state: MemberState::Stable,
                assigned: member.progress.assigned.clone(),
                revoking: PartitionEpochs::new(),
            };
            self.put(&request.member, Some(ConsumerMember { progress: Arc::new(progress), ..member }));
        }
        Ok(HeartbeatResponse { epoch: request.epoch, assigned: None })
    }
}

/// Returns the initial state of a static member that replaces `predecessor`: the same partitions, but epoch 0.
pub(super) fn static_member_successor(predecessor: &ConsumerMember) -> ConsumerMember {
    let progress =
        MemberProgress { epoch: 0, previous_epoch: 0, ..MemberProgress::clone(&predecessor.progress) };
    ConsumerMember { progress: Arc::new(progress), ..predecessor.clone() }
}

/// Checks the member epoch of a heartbeat. The previous epoch is accepted if all partitions that the member owns are still assigned to it,
/// because then it only missed a response.
fn check_epoch(progress: &MemberProgress, request: &ConsumerHeartbeat) -> Result<(), Refusal> {
    let (sent, known) = (request.epoch, progress.epoch);
    let is_assigned = |owned: &Partitions| owned.iter().all(|id| progress.assigned.contains_key(id));
    if sent == known || (sent == progress.previous_epoch && request.owned.as_ref().is_some_and(is_assigned)) {
        return Ok(());
    }
    Err(Refusal::fenced_epoch("consumer", sent, known))
}

/// Applies a heartbeat to the member's profile. A join (epoch 0) replaces all fields; later heartbeats carry only the changed ones.
fn updated_profile(profile: &MemberProfile, request: &ConsumerHeartbeat) -> MemberProfile {
    let old = if request.epoch == 0 { MemberProfile::default() } else { profile.clone() };
    MemberProfile {
        instance: request.instance.clone().or(old.instance),
        rack: request.rack.clone().or(old.rack),
        client_id: Arc::clone(&request.client_id),
        client_host: Arc::clone(&request.client_host),
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        topics: request.topics.clone().unwrap_or(old.topics),
        pattern: request.pattern.clone().unwrap_or(old.pattern),
        assignor: request.assignor.or(old.assignor),
        classic: None,
    }
}
