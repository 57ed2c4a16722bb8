//! The coordinator's role in share groups: it forwards requests about their members and offsets to the state machine, and runs the members'
//! session timers. Acquisitions and acknowledgements bypass the coordinator.
//!
//! Invariant: an id in `shares` is in no other map of the coordinator. It is added to `shares` when a request that may create the group is
//! submitted. It is removed when the reply to the last such request, or to a later request, shows that the group does not exist.

use std::sync::Arc;

use super::{
    Coordinator,
    context::{PendingAction, PendingShareRequest},
    event::{CommandId, RequestToken},
    output::{GroupResponse, Output},
    rebalance::WRITE_RETRY_BACKOFF_MS,
    timers::Timer,
};
use crate::{
    GroupId, GroupState, MemberId, Notice, RemovalReason, Request, ShareGroup, ShareOperation, ShareReply,
    ShareRequest, share::membership::not_a_share_group,
};

/// The coordinator's summary of a share group, as of the state machine's latest reply.
#[derive(Debug)]
pub(crate) struct ShareGroupEntry {
    pub(crate) state: GroupState,
    /// The ticket of the latest request that creates the group if it does not exist.
    pub(crate) last_creation: CommandId,
}

impl Coordinator {
    pub(super) fn load_share(&mut self, id: &GroupId, group: &ShareGroup) {
        self.shares.insert(
            id.clone(),
            ShareGroupEntry { state: group.state(), last_creation: CommandId::default() },
        );
        group
            .members()
            .for_each(|(member, state)| self.renew_share_session(id, member, state.session_timeout_ms));
    }

    pub(super) fn share(&mut self, token: Option<RequestToken>, id: GroupId, operation: ShareOperation) {
        if let Some(token) = token
            && (self.groups.contains_key(&id) || self.has_member_epochs(&id))
        {
            return self.context.respond(token, GroupResponse::Share(Err(not_a_share_group(&id))));
        }
        // Renew the session when the request arrives, so that a slow journal write does not expire the member.
        if let ShareOperation::Heartbeat(heartbeat) = &operation
            && self.context.timers.is_set(&Timer::ShareSession(id.clone(), heartbeat.member.clone()))
        {
            self.renew_share_session(&id, &heartbeat.member, heartbeat.session_timeout_ms);
        }
        let (creates, operation) = (operation.creates_group(), Arc::new(operation));
        let request = ShareRequest {
            group: id.clone(),
            operation: Arc::clone(&operation),
            topics: self.topics.clone(),
        };
        let pending = PendingAction::Share(PendingShareRequest { group: id.clone(), token, operation });
        let last_creation = self.context.submit(Request::Share(Box::new(request)), pending);
        if creates {
            let state = self.shares.get(&id).map_or(GroupState::Empty, |entry| entry.state);
            self.shares.insert(id, ShareGroupEntry { state, last_creation });
        }
    }

    pub(super) fn on_share_reply(
        &mut self,
        ticket: CommandId,
        pending: PendingShareRequest,
        reply: ShareReply,
    ) {
        let PendingShareRequest { group: id, token, operation } = pending;
        let ShareReply { result, before, after } = reply;
        match (&after, self.shares.get_mut(&id)) {
            (Some(group), Some(known)) => known.state = group.state(),
            (Some(_), None) => {}
            (None, _) => self.drop_share_if_deleted(&id, ticket),
        }
        let member_of = |group: &Option<Arc<ShareGroup>>, member: &MemberId| {
            group.as_ref()?.member(member.as_str()).cloned()
        };
        match &*operation {
            ShareOperation::Heartbeat(heartbeat) => match member_of(&after, &heartbeat.member) {
                None => self.context.timers.cancel(&Timer::ShareSession(id, heartbeat.member.clone())),
                Some(known) => self.renew_share_session(&id, &heartbeat.member, known.session_timeout_ms),
            },
            ShareOperation::Evict(member) if member_of(&after, member).is_some() => {
                self.context.set_timer(Timer::ShareSession(id, member.clone()), WRITE_RETRY_BACKOFF_MS);
            }
            ShareOperation::Evict(member) => {
                if let Some(known) = member_of(&before, member) {
                    let (client_id, client_host) = (known.client_id.clone(), known.client_host.clone());
                    let (member, reason) = (member.clone(), RemovalReason::SessionTimeout);
                    let notice = Notice::MemberRemoved { group: id, member, client_id, client_host, reason };
                    self.context.emit(Output::Notice(notice));
                }
            }
            ShareOperation::SetOffsets(_) | ShareOperation::DeleteOffsets(_) => {}
        }
        if let Some(token) = token {
            self.context.respond(token, GroupResponse::Share(result));
        }
    }

    /// Drops a share group that did not exist after the command `ticket`, unless a later command may create it again.
    pub(super) fn drop_share_if_deleted(&mut self, id: &GroupId, ticket: CommandId) {
        if self.shares.get(id).is_some_and(|entry| entry.last_creation <= ticket) {
            self.shares.remove(id);
        }
    }

    fn renew_share_session(&mut self, id: &GroupId, member: &MemberId, timeout_ms: i32) {
        let timer = Timer::ShareSession(id.clone(), member.clone());
        self.context.set_timer(timer, u64::try_from(timeout_ms).unwrap_or(0));
    }
}
