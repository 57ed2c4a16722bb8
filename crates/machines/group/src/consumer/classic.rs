//! Members that use the classic protocol in a consumer group. Their generation is their member epoch. They reconcile when they join, and a
//! heartbeat response tells them when to rejoin. No member waits for another, and none is the leader.

use std::sync::Arc;

use super::{
    CLASSIC_PROTOCOLS_MAX, ClassicMember, ConsumerMember, MemberProfile, MemberState,
    draft::ConsumerGroupDraft, embedded, heartbeat::static_member_successor,
};
use crate::{
    CONSUMER_PROTOCOL_TYPE, GroupError, Heartbeat, InstanceId, Join, JoinErrorResponse, JoinResponse,
    LeaveResult, LeavingMember, MemberId, Protocol, Sync, SyncResponse,
};

impl ConsumerGroupDraft<'_> {
    pub(super) fn classic_join(&mut self, join: &Join) -> Result<JoinResponse, JoinErrorResponse> {
        let refused = |error| JoinErrorResponse { error, member: join.member.clone() };
        let inconsistent = || refused(GroupError::InconsistentGroupProtocol);
        let protocol =
            join.protocols.first().filter(|_| self.has_common_protocol(join)).ok_or_else(inconsistent)?;
        let subscription =
            embedded::subscription(&protocol.metadata, self.topics).ok_or_else(inconsistent)?;
        let id = if join.member.is_empty() { join.new_member_id() } else { join.member.clone() };
        let (member, replaced) = self.admit_classic_member(join, &id).map_err(refused)?;
        // A removed member that still claims partitions must be told that it lost them. Otherwise it would commit stale offsets when it
        // revokes them.
        if replaced.is_none() && !join.member.is_empty() && !subscription.owned.is_empty() {
            return Err(refused(GroupError::UnknownMemberId));
        }
        if join.member.is_empty() && join.instance.is_none() && join.needs_member_id {
            return Err(JoinErrorResponse { error: GroupError::MemberIdRequired, member: id });
        }
        let classic =
            ClassicMember { session_timeout_ms: join.session_timeout_ms, protocols: join.protocols.clone() };
        let profile = MemberProfile {
            instance: join.instance.clone(),
            rack: subscription.rack.map(Into::into),
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            topics: Arc::new(subscription.topics.into_iter().map(Into::into).collect()),
            pattern: None,
            assignor: None,
            classic: Some(classic),
        };
        self.subscribe(&id, ConsumerMember { profile: Arc::new(profile), ..member }, replaced.as_ref());
        Ok(JoinResponse {
            generation: self.reconcile(&id, Some(&subscription.owned)).epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol: Some(Arc::clone(&protocol.name)),
            leader: "".into(),
            member: id,
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Returns the initial state of a joining classic member, and the id of the member that it replaces, if any.
    fn admit_classic_member(
        &self,
        join: &Join,
        id: &MemberId,
    ) -> Result<(ConsumerMember, Option<MemberId>), GroupError> {
        let holder = join.instance.as_ref().and_then(|instance| self.group.statics.get(instance));
        match holder {
            Some(holder) if join.member.is_empty() => {
                Ok((static_member_successor(&self.group.members[holder]), Some(holder.clone())))
            }
            _ if self.group.members.contains_key(id)
                || (join.instance.is_some() && !join.member.is_empty()) =>
            {
                Ok((self.classic_member(id, join.instance.as_ref())?, Some(id.clone())))
            }
            _ => {
                self.check_capacity().map_err(|refusal| refusal.error)?;
                Ok((ConsumerMember::default(), None))
            }
        }
    }

    /// Returns true if the classic members would still have a protocol in common after this join, which a downgrade needs.
    fn has_common_protocol(&self, join: &Join) -> bool {
        let is_other = |id: &MemberId, profile: &MemberProfile| {
            *id != join.member && (join.instance.is_none() || profile.instance != join.instance)
        };
        let others = self.group.members.iter().filter(|(id, member)| is_other(id, &member.profile));
        let others: Vec<_> = others.filter_map(|(_, member)| member.profile.classic.as_ref()).collect();
        let is_common =
            |protocol: &Protocol| others.iter().all(|other| other.protocol(&protocol.name).is_some());
        &*join.protocol_type == CONSUMER_PROTOCOL_TYPE
            && join.protocols.len() <= CLASSIC_PROTOCOLS_MAX
            && join.protocols.iter().any(is_common)
    }

    fn classic_member(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
    ) -> Result<ConsumerMember, GroupError> {
        let member = self.member(id, instance).map_err(|refusal| refusal.error)?;
        if member.profile.is_classic() { Ok(member) } else { Err(GroupError::UnknownMemberId) }
    }

    pub(super) fn classic_sync(&self, sync: &Sync) -> Result<SyncResponse, GroupError> {
        let member = self.classic_member(&sync.member, sync.instance.as_ref())?;
        let progress = &member.progress;
        if sync.generation != progress.epoch {
            return Err(GroupError::IllegalGeneration);
        }
        // A member that must revoke partitions is not rejected, because it learns from this response which ones to revoke.
        if progress.epoch < self.group.header.assignment_epoch && progress.state != MemberState::Unrevoked {
            return Err(GroupError::RebalanceInProgress);
        }
        let protocol = member.profile.classic.as_ref().and_then(|classic| classic.protocols.first());
        let protocol = protocol.ok_or(GroupError::InconsistentGroupProtocol)?;
        if sync.protocol_type.as_deref().is_some_and(|kind| kind != CONSUMER_PROTOCOL_TYPE)
            || sync.protocol.as_ref().is_some_and(|name| *name != protocol.name)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(SyncResponse {
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol: Some(Arc::clone(&protocol.name)),
            assignment: embedded::encode_assignment(
                progress.assigned.keys(),
                &protocol.metadata,
                self.topics,
            ),
        })
    }

    pub(super) fn classic_heartbeat(&self, heartbeat: &Heartbeat) -> Result<(), GroupError> {
        let member = self.classic_member(&heartbeat.member, heartbeat.instance.as_ref())?;
        if heartbeat.generation != member.progress.epoch {
            return Err(GroupError::IllegalGeneration);
        }
        let must_join = member.progress.epoch < self.group.header.epoch
            || member.progress.state == MemberState::Unrevoked
            || self.has_released_partitions(&member)
            || self.topics_hash() != self.group.header.topics_hash;
        if must_join { Err(GroupError::RebalanceInProgress) } else { Ok(()) }
    }

    /// Removes members of either protocol for a LeaveGroup request. A static member may be identified by its instance id alone.
    pub(super) fn classic_leave(&mut self, leaving: &[LeavingMember]) -> Vec<LeaveResult> {
        let mut leave = |LeavingMember { member, instance }: &LeavingMember| {
            let holder = instance.as_ref().and_then(|instance| self.group.statics.get(instance));
            let id = holder.filter(|_| member.is_empty()).unwrap_or(member).clone();
            self.member(&id, instance.as_ref()).map_err(|refusal| refusal.error)?;
            self.remove(&id);
            Ok(())
        };
        let left = leaving.iter().map(&mut leave).collect();
        self.update_epoch();
        left
    }
}

impl ClassicMember {
    pub(super) fn protocol(&self, name: &str) -> Option<&Protocol> {
        self.protocols.iter().find(|protocol| &*protocol.name == name)
    }
}
