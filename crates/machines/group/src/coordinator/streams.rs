//! The coordinator's role in streams groups: it forwards their requests to the state machine, and runs their timers.
//!
//! Invariant: an id in `streams` is in none of the coordinator's other maps. It is added when a join is submitted. It is removed when the
//! reply to the last join, or to a later request, shows that it is not a streams group.

use std::sync::Arc;

use super::{
    Coordinator,
    context::{PendingAction, PendingStreamsRequest},
    event::{CommandId, RequestToken},
    output::{GroupResponse, Output},
    rebalance::WRITE_RETRY_BACKOFF_MS,
    timers::{MemberTimeoutKind, Timer},
};
use crate::{
    Group, GroupError, GroupId, GroupState, MemberId, MemberState, Notice, Refusal, RemovalReason, Request,
    StreamsGroup, StreamsHeartbeat, StreamsMember, StreamsReply, StreamsRequest,
    streams::{StreamsOperation, StreamsOutcome},
};

/// The coordinator's copy of a streams group, as of the state machine's latest reply.
#[derive(Debug, Default)]
pub(crate) struct StreamsGroupEntry {
    /// The group's state; None until a join has succeeded.
    pub(crate) group: Option<Arc<StreamsGroup>>,
    /// The ticket of the latest join, which creates the group if it does not exist.
    pub(crate) last_join: CommandId,
    /// The time at which the initial rebalance delay ends.
    initial_delay_end_ms: u64,
    /// Whether the first join took the place of a classic group.
    replaces_classic: bool,
}

impl Coordinator {
    pub(super) fn load_streams(&mut self, id: &GroupId, group: &Arc<StreamsGroup>) {
        self.streams.entry(id.clone()).or_default().group = Some(Arc::clone(group));
        group.members().for_each(|(member, _)| self.update_streams_timers(id, member, group, None));
    }

    pub(super) fn streams_heartbeat(&mut self, token: RequestToken, heartbeat: Box<StreamsHeartbeat>) {
        let id = heartbeat.group.clone();
        if !self.streams.contains_key(&id) {
            if let Err(refusal) = self.check_streams_creation(&heartbeat) {
                return self.context.respond(token, GroupResponse::StreamsHeartbeat(Err(refusal)));
            }
            self.streams.entry(id.clone()).or_default().replaces_classic = self.groups.contains_key(&id);
            self.drop_classic_group(&id);
        }
        let (entry, now_ms) = (self.streams.entry(id.clone()).or_default(), self.context.now_ms);
        let is_empty = entry.group.as_ref().is_none_or(|group| group.member_count() == 0);
        if heartbeat.epoch == 0 && is_empty && entry.initial_delay_end_ms <= now_ms {
            let delay_ms = u64::try_from(heartbeat.config.initial_rebalance_delay_ms).unwrap_or(0);
            entry.initial_delay_end_ms = now_ms + delay_ms;
        }
        // Renew the session when the request arrives, so that a slow or refused journal write does not expire the member.
        if let Some(member) = entry.group.as_ref().and_then(|group| group.member(heartbeat.member.as_str()))
            && [member.progress.epoch, member.progress.previous_epoch].contains(&heartbeat.epoch)
        {
            let timeout_ms = Some(heartbeat.config.session_timeout_ms);
            self.set_member_timer(&id, &heartbeat.member, MemberTimeoutKind::Session, timeout_ms);
        }
        self.submit_streams_request(&id, Some(token), StreamsOperation::Heartbeat(heartbeat));
    }

    /// Checks that a heartbeat may create its group: it is a join, and the id is free or belongs to an empty classic group.
    fn check_streams_creation(&self, heartbeat: &StreamsHeartbeat) -> Result<(), Refusal> {
        let id = &heartbeat.group;
        let is_replaceable =
            |group: &super::ClassicGroup| heartbeat.epoch == 0 && group.is(GroupState::Empty);
        let has_other_type = self.consumers.contains_key(id)
            || self.shares.contains_key(id)
            || !self.groups.get(id).is_none_or(is_replaceable);
        let message = match heartbeat.epoch {
            _ if has_other_type => format!("Group {id} is not a streams group."),
            ..0 => format!("Group {id} not found."),
            0 => return Ok(()),
            1.. => format!("Streams group {id} not found."),
        };
        Err(Refusal::new(GroupError::GroupIdNotFound, message))
    }

    /// Forwards a request to the state machine. The group must be in `streams`.
    pub(super) fn submit_streams_request(
        &mut self,
        id: &GroupId,
        token: Option<RequestToken>,
        operation: StreamsOperation,
    ) {
        let entry = self.streams.get_mut(id).expect("the caller has found the group");
        let (is_join, operation) = (operation.creates_group(), Arc::new(operation));
        let request = StreamsRequest {
            group: id.clone(),
            operation: Arc::clone(&operation),
            topics: self.topics.clone(),
            is_in_initial_delay: self.context.now_ms < entry.initial_delay_end_ms,
        };
        let pending = PendingAction::Streams(PendingStreamsRequest { group: id.clone(), token, operation });
        let ticket = self.context.submit(Request::Streams(Box::new(request)), pending);
        if is_join {
            entry.last_join = ticket;
        }
    }

    pub(super) fn on_streams_reply(
        &mut self,
        ticket: CommandId,
        pending: PendingStreamsRequest,
        reply: StreamsReply,
    ) {
        let PendingStreamsRequest { group: id, token, operation } = pending;
        let StreamsReply { result, before, after } = reply;
        let earlier = |member: &MemberId| before.as_ref()?.streams()?.member(member.as_str());
        if let StreamsOperation::Evict(member, reason) = &*operation
            && let Some(state) = earlier(member)
        {
            self.on_streams_eviction(&id, member, state, *reason, result.as_ref().err());
        }
        self.refresh_streams_group(&id, ticket, after.as_deref());
        let Some(token) = token else { return };
        let response = match (result, &*operation) {
            (Ok(StreamsOutcome::Responded(response)), StreamsOperation::Heartbeat(heartbeat)) => {
                self.update_streams_timers(
                    &id,
                    &heartbeat.member,
                    &response.group,
                    earlier(&heartbeat.member),
                );
                GroupResponse::StreamsHeartbeat(Ok(response))
            }
            (Ok(_), StreamsOperation::ClassicJoin(join)) => return self.join(token, join.clone()),
            // The group was deleted or converted while the request waited. The client's retry gets the exact error.
            (Ok(_), _) => operation.error_response(GroupError::CoordinatorNotAvailable.into()),
            (Err(refusal), _) => operation.error_response(refusal),
        };
        self.context.respond(token, response);
    }

    /// Updates the coordinator's copy of a group from its state after the command `ticket`.
    fn refresh_streams_group(&mut self, id: &GroupId, ticket: CommandId, stored: Option<&Group>) {
        let Some(entry) = self.streams.get_mut(id) else { return };
        let before = std::mem::replace(&mut entry.group, stored.and_then(|stored| stored.streams.clone()));
        match &entry.group {
            None if entry.last_join <= ticket => {
                // The state machine has no group for a classic one whose only offsets are in open transactions.
                if entry.replaces_classic && stored.is_none() {
                    self.groups.entry(id.clone()).or_default();
                }
                self.streams.remove(id);
                self.refresh_group(id, stored);
            }
            Some(group)
                if group.assignment_epoch() == group.epoch()
                    && before.is_none_or(|before| before.assignment_epoch() != group.epoch()) =>
            {
                let notice = match (group.epoch(), group.member_count()) {
                    (generation, 0) => Notice::Empty { group: id.clone(), generation },
                    (generation, members) => Notice::Rebalanced { group: id.clone(), generation, members },
                };
                self.context.emit(Output::Notice(notice));
            }
            _ => {}
        }
    }

    /// Renews a member's session, and starts or stops its deadline for revoking tasks if its progress has changed since `before`.
    fn update_streams_timers(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        group: &StreamsGroup,
        before: Option<&StreamsMember>,
    ) {
        let state = group.member(member.as_str());
        self.set_member_timer(
            id,
            member,
            MemberTimeoutKind::Session,
            state.map(|_| group.header.session_timeout_ms),
        );
        if state.map(|state| &state.progress) != before.map(|before| &before.progress) {
            let revoking = state.filter(|state| state.progress.state == MemberState::Unrevoked);
            let timeout_ms = revoking.map(|state| state.profile.rebalance_timeout_ms);
            self.set_member_timer(id, member, MemberTimeoutKind::Rebalance, timeout_ms);
        }
    }

    /// Restarts one of a member's timers, or cancels it if `timeout_ms` is None.
    fn set_member_timer(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        kind: MemberTimeoutKind,
        timeout_ms: Option<i32>,
    ) {
        let timer = Timer::Evict(id.clone(), member.clone(), kind);
        match timeout_ms {
            Some(timeout_ms) => self.context.set_timer(timer, u64::try_from(timeout_ms).unwrap_or(0)),
            None => self.context.timers.cancel(&timer),
        }
    }

    pub(super) fn on_streams_deadline(&mut self, id: &GroupId, member: &MemberId, kind: MemberTimeoutKind) {
        let reason = match kind {
            MemberTimeoutKind::Session => RemovalReason::SessionTimeout,
            MemberTimeoutKind::Rebalance => RemovalReason::RevocationTimeout,
        };
        self.submit_streams_request(id, None, StreamsOperation::Evict(member.clone(), reason));
    }

    /// Reports an eviction, or retries it if its record was refused.
    fn on_streams_eviction(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        state: &StreamsMember,
        reason: RemovalReason,
        refusal: Option<&Refusal>,
    ) {
        let timer = |kind| Timer::Evict(id.clone(), member.clone(), kind);
        match refusal.map(|refusal| refusal.error) {
            None => {
                self.context.timers.cancel(&timer(MemberTimeoutKind::Session));
                self.context.timers.cancel(&timer(MemberTimeoutKind::Rebalance));
                self.context.emit(Output::Notice(Notice::MemberRemoved {
                    group: id.clone(),
                    member: member.clone(),
                    client_id: Arc::clone(&state.profile.client_id),
                    client_host: Arc::clone(&state.profile.client_host),
                    reason,
                }));
            }
            Some(GroupError::CoordinatorNotAvailable | GroupError::TooLarge) => {
                self.context.set_timer(timer(MemberTimeoutKind::of(reason)), WRITE_RETRY_BACKOFF_MS);
            }
            Some(_) => {}
        }
    }
}
