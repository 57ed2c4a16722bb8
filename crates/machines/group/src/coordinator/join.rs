//! JoinGroup: admits members to a classic group, and starts a rebalance if necessary.

use std::sync::Arc;

use super::{
    Coordinator,
    context::ClassicGroupHandle,
    event::{Join, RequestToken},
    group::{ClassicGroup, GroupState, Member},
    output::{GroupResponse, JoinResponse, JoinedMember},
    timers::Timer,
};
use crate::{GroupError, MemberId, consumer::Operation, streams::StreamsOperation};

impl Coordinator {
    pub(crate) fn join(&mut self, token: RequestToken, mut join: Join) {
        let sessions =
            self.context.config.session_timeout_min_ms..=self.context.config.session_timeout_max_ms;
        if join.group.is_empty() {
            return self.context.refuse_join(token, GroupError::InvalidGroupId, &join.member);
        }
        if !sessions.contains(&join.session_timeout_ms) {
            return self.context.refuse_join(token, GroupError::InvalidSessionTimeout, &join.member);
        }
        if self.shares.contains_key(&join.group) {
            return self.context.refuse_join(token, GroupError::InconsistentGroupProtocol, &join.member);
        }
        let mut seen = std::collections::BTreeSet::<Arc<str>>::new();
        join.protocols.retain(|protocol| seen.insert(Arc::clone(&protocol.name)));
        if self.consumers.contains_key(&join.group) {
            return self.forward_to_machine(&join.group.clone(), token, Operation::ClassicJoin(join));
        }
        if self.streams.contains_key(&join.group) {
            return self.submit_streams_request(
                &join.group.clone(),
                Some(token),
                StreamsOperation::ClassicJoin(join),
            );
        }
        if join.member.is_empty() {
            self.groups.entry(join.group.clone()).or_default();
        }
        let id = join.group.clone();
        match self.classic_group_handle(&id) {
            Err(error) => self.context.refuse_join(token, error, &join.member),
            Ok(mut handle) => handle.join(token, join),
        }
        self.drop_if_unused(&id);
    }
}

impl ClassicGroup {
    /// Returns whether the group's size limit admits the joining member (KIP-389). During a rebalance, only members that have already
    /// rejoined count. So the last to arrive are rejected, which also shrinks a group whose limit was lowered.
    fn has_capacity_for(&self, member: &MemberId, members_max: usize) -> bool {
        let existing = self.members.get(member);
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                existing.is_some_and(|existing| existing.join.is_some())
                    || self.parked_join_count() < members_max
            }
            _ => existing.is_some() || self.members.len() < members_max,
        }
    }

    /// Builds a member's JoinGroup response for the current generation. Only the leader receives the member list.
    pub(crate) fn join_response(&self, member: &MemberId) -> JoinResponse {
        let to_joined_member = |member: &Member| JoinedMember {
            id: member.id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(self.protocol.as_deref()),
        };
        let is_leader = self.is_leader(member);
        JoinResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_else(|| "".into()),
            member: member.clone(),
            skip_assignment: false,
            members: if is_leader {
                self.members.values().map(to_joined_member).collect()
            } else {
                Vec::new()
            },
        }
    }
}

impl ClassicGroupHandle<'_> {
    fn join(&mut self, token: RequestToken, join: Join) {
        let refusal = if !self.group.has_capacity_for(&join.member, self.context.config.members_max) {
            self.remove(&join.member);
            GroupError::GroupMaxSizeReached
        } else if !self.group.supports_protocols_of(&join) {
            GroupError::InconsistentGroupProtocol
        } else if join.member.is_empty() {
            return self.join_without_member_id(token, &join);
        } else if self.group.pending_join.contains(&join.member) && join.instance.is_none() {
            return self.add(token, join.member.clone(), &join);
        } else if let Err(error) = self.group.check_member(&join.member, join.instance.as_ref()) {
            error
        } else {
            return self.rejoin(token, &join);
        };
        let response_member =
            if refusal == GroupError::GroupMaxSizeReached { "".into() } else { join.member };
        self.context.refuse_join(token, refusal, &response_member);
    }

    /// Handles a JoinGroup request without a member id.
    fn join_without_member_id(&mut self, token: RequestToken, join: &Join) {
        let member = join.new_member_id();
        let predecessor =
            join.instance.as_ref().and_then(|instance| self.group.statics.get(instance).cloned());
        if let Some(before) = predecessor {
            self.replace_static_member(token, &before, member, join);
        } else if join.instance.is_none() && join.needs_member_id {
            let session_ms = u64::try_from(join.session_timeout_ms).unwrap_or(0);
            self.context.set_timer(Timer::Session(self.id.clone(), member.clone()), session_ms);
            self.context.refuse_join(token, GroupError::MemberIdRequired, &member);
            self.group.pending_join.insert(member);
        } else {
            self.add(token, member, join);
        }
    }

    fn add(&mut self, token: RequestToken, member: MemberId, join: &Join) {
        if self.group.is(GroupState::PreparingRebalance) && self.group.previous_state == GroupState::Empty {
            self.group.new_member_added = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(Arc::clone(&join.protocol_type));
        }
        self.group.insert(Member::new(member.clone(), join));
        self.group.park_join(&member, token);
        // A new member can't heartbeat until it knows its id. A separate timeout still removes it if its client has disappeared.
        let timeout_ms = self.context.config.new_member_join_timeout_ms;
        self.context.set_timer(Timer::Session(self.id.clone(), member), timeout_ms);
        self.rebalance_or_complete_join();
    }

    /// Handles a JoinGroup request from an existing member.
    fn rejoin(&mut self, token: RequestToken, join: &Join) {
        let unchanged = self.group.members[&join.member].protocols == join.protocols;
        match self.group.state {
            // The leader always triggers a rebalance: it may know of changes that its metadata does not show, such as new partitions.
            GroupState::Stable if !unchanged || self.group.is_leader(&join.member) => {}
            // The member missed its response, or only wants the current generation, so no rebalance is needed.
            GroupState::CompletingRebalance | GroupState::Stable if unchanged => {
                return self
                    .context
                    .respond(token, GroupResponse::Join(Ok(self.group.join_response(&join.member))));
            }
            GroupState::Empty => unreachable!("an empty group has no members"),
            _ => {}
        }
        self.group.update(&join.member, join);
        if let Some(superseded) = self.group.park_join(&join.member, token) {
            self.context.refuse_join(superseded, GroupError::RebalanceInProgress, &join.member);
        }
        self.rebalance_or_complete_join();
    }
}
