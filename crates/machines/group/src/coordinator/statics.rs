//! Static members that rejoin without a member id (KIP-345, KIP-814). They get a new member id and keep their assignment.

use super::{
    context::{ClassicGroupHandle, PendingAction, StaticReplacement},
    event::{Join, RequestToken},
    group::{ClassicGroup, GroupState},
    output::{GroupResponse, JoinResponse},
    timers::Timer,
};
use crate::{GroupError, MemberId, RemovalReason, Request};

impl ClassicGroupHandle<'_> {
    /// Handles the join of a restarted static member. It replaces and fences the member `before`, which had the same instance id.
    pub(crate) fn replace_static_member(
        &mut self,
        token: RequestToken,
        before: &MemberId,
        member: MemberId,
        join: &Join,
    ) {
        let leader_before = self.group.leader.clone();
        self.report_removal(before, RemovalReason::Fenced);
        self.fail_parked_requests(before, GroupError::FencedInstanceId);
        self.context.timers.cancel(&Timer::Session(self.id.clone(), before.clone()));
        let before = self.group.replace_static_member(before, member.clone(), join);
        self.renew_session(&member);
        self.group.park_join(&member, token);
        match self.group.state {
            GroupState::Stable if self.group.select_protocol() == self.group.protocol => {
                let generation = self.group.to_generation(|member| member.assignment.clone());
                let request = Request::StoreGeneration { group: self.id.clone(), generation };
                let can_skip_assignment = join.can_skip_assignment;
                let group = self.id.clone();
                let replacement =
                    StaticReplacement { group, member, token, leader_before, can_skip_assignment, before };
                self.write(request, PendingAction::StaticReplacement(Box::new(replacement)));
            }
            GroupState::Stable => self.rebalance_or_complete_join(),
            // The leader may be computing an assignment for the old member id, so start another rebalance.
            GroupState::CompletingRebalance => self.prepare_rebalance(),
            GroupState::PreparingRebalance => self.maybe_complete_join(),
            state => unreachable!("a classic group with members is not {state:?}"),
        }
    }

    /// Finishes a static member's replacement after the write of its new id succeeded or was refused. A refused replacement is rolled back.
    pub(crate) fn on_replacement_written(
        &mut self,
        replacement: StaticReplacement,
        result: Result<(), GroupError>,
    ) {
        let known = self.group.members.get(&replacement.member);
        if !self.group.is(GroupState::Stable)
            || known.is_some_and(|known| known.join != Some(replacement.token))
        {
            return; // a rebalance has started since, and responds to the join
        }
        if known.is_none() {
            // The member was replaced again. If that write is refused too, it must roll back to the member that the journal has.
            return if result.is_err() {
                self.context.pass_rollback_to_next_replacement(replacement)
            };
        }
        self.group.take_join(&replacement.member);
        if let Err(error) = result {
            self.context.timers.cancel(&Timer::Session(self.id.clone(), replacement.member.clone()));
            let old = replacement.before.id.clone();
            self.group.restore_static_member(&replacement.member, replacement.before);
            self.renew_session(&old);
            return self.context.refuse_join(replacement.token, error, &MemberId::from(""));
        }
        // The session timer may have fired during the write, so restart it.
        self.renew_session(&replacement.member);
        self.context.respond(
            replacement.token,
            GroupResponse::Join(Ok(self.group.replacement_response(&replacement))),
        );
    }
}

impl ClassicGroup {
    fn replacement_response(&self, replacement: &StaticReplacement) -> JoinResponse {
        let mut joined = self.join_response(&replacement.member);
        if replacement.can_skip_assignment {
            joined.skip_assignment = self.is_leader(&replacement.member);
        } else {
            // Report the old leader id. If the member saw itself as the leader, it would compute an assignment that a stable group ignores.
            joined.members.clear();
            joined.leader = replacement.leader_before.clone().unwrap_or_else(|| "".into());
        }
        joined
    }
}
