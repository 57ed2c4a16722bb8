//! The coordinator's part in share groups: it passes requests about their members and offsets on to the machine, and keeps the members'
//! timers. Acquisitions and acknowledgements don't come this way.
//!
//! Invariant: a share group's name is in neither of the other maps. It enters `shares` when a request that may make the group is submitted,
//! and leaves when the reply to the last such request, or to a later one, shows no group.

use std::sync::Arc;

use super::{
    Coordinator,
    context::{Pending, SharePending},
    event::{Ticket, Token},
    output::{Answer, Output},
    rebalance::EMPTIED_RETRY_MS,
    timers::Timer,
};
use crate::{
    GroupId, GroupState, MemberId, Notice, Removal, Request, ShareGroup, ShareOperation, ShareReply,
    ShareRequest, share::membership::not_share,
};

/// A share group, as of the last reply.
#[derive(Debug)]
pub(crate) struct Shares {
    pub(crate) state: GroupState,
    /// The last request that would make the group anew.
    pub(crate) last_creation: Ticket,
}

impl Coordinator {
    pub(super) fn load_share(&mut self, id: &GroupId, group: &ShareGroup) {
        self.shares.insert(id.clone(), Shares { state: group.state(), last_creation: Ticket::default() });
        group
            .members()
            .for_each(|(member, known)| self.renew_share_session(id, member, known.session_timeout_ms));
    }

    pub(super) fn share(&mut self, token: Option<Token>, id: GroupId, operation: ShareOperation) {
        if let Some(token) = token
            && (self.groups.contains_key(&id) || self.consumers.contains_key(&id))
        {
            return self.context.answer(token, Answer::Share(Err(not_share(&id))));
        }
        // A member is alive when its request arrives, however long the journal takes.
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
        let pending = Pending::Share(SharePending { group: id.clone(), token, operation });
        let last_creation = self.context.submit(Request::Share(Box::new(request)), pending);
        if creates {
            let state = self.shares.get(&id).map_or(GroupState::Empty, |known| known.state);
            self.shares.insert(id, Shares { state, last_creation });
        }
    }

    pub(super) fn share_replied(&mut self, ticket: Ticket, pending: SharePending, reply: ShareReply) {
        let SharePending { group: id, token, operation } = pending;
        let ShareReply { result, before, after } = reply;
        match (&after, self.shares.get_mut(&id)) {
            (Some(group), Some(known)) => known.state = group.state(),
            (Some(_), None) => {}
            (None, _) => self.forget_share(&id, ticket),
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
                self.context.set_timer(Timer::ShareSession(id, member.clone()), EMPTIED_RETRY_MS);
            }
            ShareOperation::Evict(member) => {
                if let Some(known) = member_of(&before, member) {
                    let (client_id, client_host) = (known.client_id.clone(), known.client_host.clone());
                    let (member, why) = (member.clone(), Removal::SessionTimeout);
                    let notice = Notice::MemberRemoved { group: id, member, client_id, client_host, why };
                    self.context.give(Output::Notice(notice));
                }
            }
            ShareOperation::SetOffsets(_) | ShareOperation::DeleteOffsets(_) => {}
        }
        if let Some(token) = token {
            self.context.answer(token, Answer::Share(result));
        }
    }

    /// The machine had no such group after a command; nor has it now, unless a later one makes it.
    pub(super) fn forget_share(&mut self, id: &GroupId, at: Ticket) {
        if self.shares.get(id).is_some_and(|known| known.last_creation <= at) {
            self.shares.remove(id);
        }
    }

    fn renew_share_session(&mut self, id: &GroupId, member: &MemberId, timeout_ms: i32) {
        let timer = Timer::ShareSession(id.clone(), member.clone());
        self.context.set_timer(timer, u64::try_from(timeout_ms).unwrap_or(0));
    }
}
