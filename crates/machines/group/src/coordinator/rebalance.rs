//! The two phases of a classic rebalance: the members join, then the leader computes the assignment.

use super::{
    context::{ClassicGroupHandle, PendingAction},
    group::{GroupState, JoinTimer},
    output::{GroupResponse, SyncResponse},
    timers::Timer,
};
use crate::{GroupError, MemberId, RemovalReason, Request};

/// The backoff before the coordinator retries a refused write that records an empty group or evicts a member.
pub(crate) const WRITE_RETRY_BACKOFF_MS: u64 = 10_000;

impl ClassicGroupHandle<'_> {
    /// Reacts to a membership change: starts a rebalance or, if one is in progress, completes its join phase once all members have joined.
    pub(crate) fn rebalance_or_complete_join(&mut self) {
        match self.group.state {
            GroupState::PreparingRebalance => self.maybe_complete_join(),
            _ => self.prepare_rebalance(),
        }
    }

    /// Completes the join phase if all members have joined. The first rebalance of an empty group waits for its initial delay instead
    /// (KIP-134).
    pub(crate) fn maybe_complete_join(&mut self) {
        let preparing = self.group.is(GroupState::PreparingRebalance);
        if preparing && self.group.previous_state != GroupState::Empty && self.group.all_joined() {
            self.complete_join();
        }
    }

    /// Starts a rebalance: the group enters PreparingRebalance, and all members must rejoin.
    pub(crate) fn prepare_rebalance(&mut self) {
        if self.group.is(GroupState::CompletingRebalance) {
            self.drop_assignments(GroupError::RebalanceInProgress);
        }
        self.group.pending_sync.clear();
        self.group.assigning = None;
        self.context.timers.cancel(&Timer::Sync(self.id.clone()));
        let initial = self.group.is(GroupState::Empty);
        self.group.transition_to(GroupState::PreparingRebalance);
        if initial {
            let delay_ms = self.context.config.initial_rebalance_delay_ms;
            let left_ms = self.group.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.group.new_member_added = false;
            self.wait_for_joins(JoinTimer::Initial { delay_ms, left_ms }, delay_ms);
        } else if self.group.all_joined() {
            self.complete_join();
        } else {
            self.wait_for_joins(JoinTimer::Rebalance, self.group.rebalance_timeout_ms());
        }
    }

    fn wait_for_joins(&mut self, kind: JoinTimer, in_ms: u64) {
        self.group.join_timer = kind;
        self.context.set_timer(Timer::Join(self.id.clone()), in_ms);
    }

    /// Handles the expiry of the join timer: extends the initial delay, or completes the join phase.
    pub(crate) fn on_join_timeout(&mut self) {
        match self.group.join_timer {
            // More members joined during the initial delay: extend it, but not beyond the rebalance timeout.
            JoinTimer::Initial { delay_ms, left_ms } if self.group.new_member_added && left_ms > 0 => {
                self.group.new_member_added = false;
                let next_ms = self.context.config.initial_rebalance_delay_ms.min(left_ms);
                let left_ms = left_ms.saturating_sub(delay_ms);
                self.wait_for_joins(JoinTimer::Initial { delay_ms: next_ms, left_ms }, next_ms);
            }
            _ => self.complete_join(),
        }
    }

    /// Completes the join phase. Dynamic members that did not rejoin are removed, and the other members form the next generation.
    pub(crate) fn complete_join(&mut self) {
        assert!(self.group.is(GroupState::PreparingRebalance), "the join phase completes once");
        self.context.timers.cancel(&Timer::Join(self.id.clone()));
        let missing = self.group.members.values().filter(|m| m.join.is_none() && m.instance.is_none());
        let missing: Vec<MemberId> = missing.map(|member| member.id.clone()).collect();
        for member in &missing {
            self.report_removal(member, RemovalReason::JoinTimeout);
            self.remove(member);
        }
        if !self.group.elect_leader() && !self.group.members.is_empty() {
            // Only static members are left, and none has rejoined: wait until one does, or until their sessions expire.
            return self.wait_for_joins(JoinTimer::Rebalance, self.group.rebalance_timeout_ms());
        }
        self.group.next_generation();
        if self.group.is(GroupState::Empty) {
            return self.write_empty_generation();
        }
        let members: Vec<MemberId> = self.group.members.keys().cloned().collect();
        for member in members {
            if let Some(token) = self.group.take_join(&member) {
                self.context.respond(token, GroupResponse::Join(Ok(self.group.join_response(&member))));
            }
            self.group.members.get_mut(&member).expect("listed").is_new = false;
            self.renew_session(&member);
            self.group.pending_sync.insert(member);
        }
        let timeout_ms = self.group.rebalance_timeout_ms();
        self.context.set_timer(Timer::Sync(self.id.clone()), timeout_ms);
    }

    /// Writes the empty generation to the journal. Without this record, the state machine refuses to delete the group.
    pub(crate) fn write_empty_generation(&mut self) {
        self.context.timers.cancel(&Timer::RecordEmpty(self.id.clone()));
        let generation = self.group.to_generation(|member| member.assignment.clone());
        let request = Request::StoreGeneration { group: self.id.clone(), generation };
        let pending =
            PendingAction::RecordEmpty { group: self.id.clone(), generation: self.group.generation };
        self.write(request, pending);
    }

    /// Handles the expiry of the sync timer: removes the members that sent no SyncGroup request, and starts another rebalance.
    pub(crate) fn on_sync_timeout(&mut self) {
        let is_after_join = matches!(self.group.state, GroupState::CompletingRebalance | GroupState::Stable);
        let unsynced = std::mem::take(&mut self.group.pending_sync);
        if !is_after_join || unsynced.is_empty() {
            return;
        }
        for member in &unsynced {
            self.report_removal(member, RemovalReason::SyncTimeout);
            self.remove(member);
        }
        self.prepare_rebalance();
    }

    /// Clears all members' assignments, and fails their parked SyncGroup requests with `error`.
    pub(crate) fn drop_assignments(&mut self, error: GroupError) {
        self.group.members.values_mut().for_each(|member| member.assignment = bytes::Bytes::new());
        self.respond_to_syncs(Err(error));
    }

    /// Responds to all parked SyncGroup requests, and restarts those members' session timers.
    pub(crate) fn respond_to_syncs(&mut self, result: Result<(), GroupError>) {
        let members: Vec<MemberId> = self.group.members.keys().cloned().collect();
        for id in members {
            let member = self.group.members.get_mut(&id).expect("listed");
            let Some(token) = member.sync.take() else { continue };
            let response = result.map(|()| self.group.sync_response(&id));
            self.context.respond(token, GroupResponse::Sync(response));
            self.renew_session(&id);
        }
    }
}

impl super::group::ClassicGroup {
    /// Builds a member's SyncGroup response.
    pub(crate) fn sync_response(&self, member: &MemberId) -> SyncResponse {
        SyncResponse {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: self.members[member].assignment.clone(),
        }
    }
}
