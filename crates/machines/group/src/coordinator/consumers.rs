//! The coordinator's role in consumer groups: it forwards their requests to the state machine, and runs their members' timers.
//!
//! Invariant: a group is in `consumers` or in `groups`, never in both. It is added to `consumers` when the request that upgrades it is
//! submitted, and removed when the reply to that or a later request shows that it is not a consumer group.

use std::sync::Arc;

use super::{
    Coordinator,
    context::{PendingAction, PendingConsumerRequest},
    event::{CommandId, RequestToken},
    group::{ClassicGroup, GroupState},
    output::{GroupResponse, Output},
    rebalance::WRITE_RETRY_BACKOFF_MS,
    timers::{MemberTimeoutKind, Timer},
};
use crate::{
    CONSUMER_PROTOCOL_TYPE, ConsumerGroup, ConsumerHeartbeat, ConsumerMember, ConsumerReply, ConsumerRequest,
    Group, GroupError, GroupId, MemberId, MemberState, Notice, Refusal, RemovalReason, Request,
    consumer::{
        Operation, Outcome, Upgrade,
        migration::{UpgradeError, upgrade_classic_member},
    },
};

/// The coordinator's copy of a consumer group, as of the state machine's latest reply.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroupEntry {
    /// The group's state; None until the reply to the upgrade request arrives.
    pub(crate) group: Option<Arc<ConsumerGroup>>,
    /// The ticket of the request that upgraded the group. Replies with earlier tickets concern an earlier group with the same id.
    pub(crate) upgrade_ticket: CommandId,
}

impl Coordinator {
    pub(super) fn consumer_heartbeat(&mut self, token: RequestToken, heartbeat: ConsumerHeartbeat) {
        let id = heartbeat.group.clone();
        if self.consumers.contains_key(&id) {
            return self.forward_to_machine(&id, token, Operation::Heartbeat(heartbeat));
        }
        match self.plan_upgrade(&heartbeat) {
            Err(refusal) => self.context.respond(token, GroupResponse::ConsumerHeartbeat(Err(refusal))),
            Ok(upgrade) => {
                self.drop_classic_group(&id);
                let upgrade_ticket = self.submit_consumer_request(
                    &id,
                    Some(token),
                    Operation::Heartbeat(heartbeat),
                    Some(upgrade),
                );
                self.consumers.insert(id, ConsumerGroupEntry { group: None, upgrade_ticket });
            }
        }
    }

    /// Computes the initial state of a new consumer group. All checks that can refuse the upgrade run here, before the classic group is
    /// modified.
    fn plan_upgrade(&self, heartbeat: &ConsumerHeartbeat) -> Result<Upgrade, Refusal> {
        let (id, config) = (&heartbeat.group, &self.context.config.consumer);
        let not_found = |reason: String| Refusal::new(GroupError::GroupIdNotFound, reason);
        let cannot = |reason: &str| {
            not_found(format!("Cannot upgrade classic group {id} to consumer group because {reason}."))
        };
        let group = match (self.groups.get(id), heartbeat.epoch) {
            _ if self.shares.contains_key(id) || self.streams.contains_key(id) => {
                return Err(not_found(format!("Group {id} is not a consumer group.")));
            }
            (None, ..0) => return Err(not_found(format!("Group {id} not found."))),
            (None, 1..) => return Err(not_found(format!("Consumer group {id} not found."))),
            (Some(_), ..0 | 1..) => return Err(not_found(format!("Group {id} is not a consumer group."))),
            (Some(group), 0) if !group.is(GroupState::Empty) => group,
            (_, 0) => return Ok(Upgrade::default()),
        };
        if !config.migration.allows_upgrade() {
            return Err(cannot("online upgrade is disabled"));
        }
        if group.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) {
            return Err(cannot("the group does not use the consumer embedded protocol"));
        }
        let replaces =
            heartbeat.instance.as_ref().is_some_and(|instance| group.statics.contains_key(instance));
        if group.members.len() + usize::from(!replaces) > config.members_max {
            return Err(cannot("the group size exceeds the consumer group maximum size"));
        }
        let mut members = Vec::new();
        let generation = group.to_generation(|member| member.assignment.clone());
        // New members are skipped: they own no partitions yet, and will retry their join.
        for member in generation.members.iter().filter(|member| !group.members[&member.id].is_new) {
            let mut protocols = group.members[&member.id].protocols.clone();
            protocols.sort_by_key(|protocol| Some(&protocol.name) != group.protocol.as_ref());
            let converted = upgrade_classic_member(member, protocols, group.generation, &self.topics)
                .map_err(|reason| match reason {
                    UpgradeError::Malformed => cannot("the embedded consumer protocol is malformed"),
                    UpgradeError::CustomAssignor => cannot("an unsupported custom assignor is in use"),
                })?;
            members.push((member.id.clone(), converted));
        }
        Ok(Upgrade { generation: group.generation, members })
    }

    /// Drops a classic group and its timers for an upgrade. Its waiting requests fail with REBALANCE_IN_PROGRESS, so the members rejoin.
    pub(super) fn drop_classic_group(&mut self, id: &GroupId) {
        let Ok(mut handle) = self.classic_group_handle(id) else { return };
        let members: Vec<MemberId> =
            handle.group.members.keys().chain(&handle.group.pending_join).cloned().collect();
        for member in members {
            handle.fail_parked_requests(&member, GroupError::RebalanceInProgress);
            handle.context.timers.cancel(&Timer::Session(id.clone(), member));
        }
        for timer in [Timer::Join, Timer::Sync, Timer::RecordEmpty] {
            handle.context.timers.cancel(&timer(id.clone()));
        }
        self.groups.remove(id);
    }

    /// Forwards a request about a consumer group to the state machine.
    pub(super) fn forward_to_machine(&mut self, id: &GroupId, token: RequestToken, operation: Operation) {
        // Renew the session when the request arrives, so that a slow journal write does not expire the member.
        if let Some((member, epoch)) = sender_and_epoch(&operation)
            && let Some(state) = self.consumer_member(id, member)
            && [state.progress.epoch, state.progress.previous_epoch].contains(&epoch)
        {
            self.renew_session(id, member, &state, Some(&operation));
        }
        self.submit_consumer_request(id, Some(token), operation, None);
    }

    fn submit_consumer_request(
        &mut self,
        id: &GroupId,
        token: Option<RequestToken>,
        operation: Operation,
        upgrade: Option<Upgrade>,
    ) -> CommandId {
        let (operation, topics, config) =
            (Arc::new(operation), self.topics.clone(), Arc::clone(&self.context.config));
        let pending = PendingAction::Consumer(PendingConsumerRequest {
            group: id.clone(),
            token,
            operation: Arc::clone(&operation),
        });
        let request = ConsumerRequest { group: id.clone(), operation, upgrade, topics, config };
        self.context.submit(Request::Consumer(Box::new(request)), pending)
    }

    pub(super) fn on_consumer_reply(
        &mut self,
        ticket: CommandId,
        forwarded: PendingConsumerRequest,
        reply: ConsumerReply,
    ) {
        let PendingConsumerRequest { group: id, token, operation } = forwarded;
        let ConsumerReply { outcome, before, after } = reply;
        if self.consumers.get(&id).is_some_and(|entry| entry.upgrade_ticket <= ticket) {
            self.refresh_group(&id, after.as_deref());
        }
        let response = match (outcome, &*operation, token) {
            (Outcome::NotConsumerGroup, Operation::ClassicJoin(join), Some(token)) => {
                return self.join(token, join.clone());
            }
            (Outcome::NotConsumerGroup, ..) => operation.error_response(GroupError::CoordinatorNotAvailable),
            (Outcome::Failed(error), ..) => operation.error_response(error),
            (Outcome::Responded(response), ..) => response,
        };
        let before = before.as_ref().and_then(|group| group.consumer.as_deref());
        self.update_timers(&id, &operation, &response, before);
        if let Some(token) = token {
            self.context.respond(token, response);
        }
    }

    /// Updates the coordinator's copy of a group from the state machine's state, whether it is a classic group or a consumer group.
    pub(super) fn refresh_group(&mut self, id: &GroupId, stored: Option<&Group>) {
        let Some(group) = stored.and_then(|stored| stored.consumer.clone()) else {
            self.consumers.remove(id);
            return stored.into_iter().for_each(|stored| {
                self.load_classic(id, ClassicGroup::from_stored(stored), stored.must_rebalance)
            });
        };
        let entry = self.consumers.entry(id.clone()).or_default();
        let Some(before) = entry.group.replace(Arc::clone(&group)) else {
            return group.members().for_each(|(member, state)| self.start_member_timers(id, member, state));
        };
        let (generation, members) = (group.epoch(), group.members().len());
        if members == 0 && before.members().len() > 0 {
            self.context.emit(Output::Notice(Notice::Empty { group: id.clone(), generation }));
        } else if before.assignment_epoch() != group.assignment_epoch() {
            self.context.emit(Output::Notice(Notice::Rebalanced { group: id.clone(), generation, members }));
        }
    }

    fn consumer_member(&self, id: &GroupId, member: &MemberId) -> Option<ConsumerMember> {
        self.consumers.get(id)?.group.as_ref()?.member(member.as_str()).cloned()
    }

    fn start_member_timers(&mut self, id: &GroupId, member: &MemberId, state: &ConsumerMember) {
        self.renew_session(id, member, state, None);
        self.set_rebalance_timer(id, member, state, state.progress.state == MemberState::Unrevoked);
    }

    /// Restarts a member's session timer. Only a heartbeat carries the group's session timeout, so without one a member of the consumer
    /// protocol gets the maximum.
    fn renew_session(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        state: &ConsumerMember,
        operation: Option<&Operation>,
    ) {
        let timeout_ms = match (operation, &state.profile.classic) {
            (_, Some(classic)) => classic.session_timeout_ms,
            (Some(Operation::Heartbeat(heartbeat)), None) => heartbeat.session_timeout_ms,
            _ => self.context.config.consumer.session_timeout_max_ms,
        };
        let timer = Timer::Evict(id.clone(), member.clone(), MemberTimeoutKind::Session);
        self.context.set_timer(timer, u64::try_from(timeout_ms).unwrap_or(0));
    }

    fn set_rebalance_timer(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        state: &ConsumerMember,
        is_enabled: bool,
    ) {
        let timer = Timer::Evict(id.clone(), member.clone(), MemberTimeoutKind::Rebalance);
        match is_enabled {
            true => {
                self.context.set_timer(timer, u64::try_from(state.profile.rebalance_timeout_ms).unwrap_or(0))
            }
            false => self.context.timers.cancel(&timer),
        }
    }

    fn update_timers(
        &mut self,
        id: &GroupId,
        operation: &Operation,
        response: &GroupResponse,
        before: Option<&ConsumerGroup>,
    ) {
        let member = match (operation, response) {
            (Operation::Evict(member, reason), GroupResponse::Leave(result)) => {
                return self.on_eviction_reply(id, member, *reason, result.as_ref().err().copied(), before);
            }
            (_, GroupResponse::Join(Ok(joined))) => &joined.member,
            _ => match sender_and_epoch(operation) {
                Some((member, _)) => member,
                None => return,
            },
        };
        let Some(state) = self.consumer_member(id, member) else {
            for deadline in [MemberTimeoutKind::Session, MemberTimeoutKind::Rebalance] {
                self.context.timers.cancel(&Timer::Evict(id.clone(), member.clone(), deadline));
            }
            return;
        };
        let is_running = self.context.timers.is_set(&Timer::Evict(
            id.clone(),
            member.clone(),
            MemberTimeoutKind::Rebalance,
        ));
        let old = before.and_then(|group| group.member(member.as_str()));
        // `Some(true)` restarts the rebalance timer, `Some(false)` cancels it, and None leaves it unchanged.
        let restart = match response {
            GroupResponse::ConsumerHeartbeat(Ok(_))
                if old.is_some_and(|old| old.progress == state.progress) =>
            {
                None
            }
            GroupResponse::ConsumerHeartbeat(Ok(_)) => Some(state.progress.state == MemberState::Unrevoked),
            GroupResponse::Join(Ok(_)) => Some(true),
            GroupResponse::Sync(Ok(_)) => Some(false),
            GroupResponse::Sync(Err(GroupError::RebalanceInProgress))
            | GroupResponse::Heartbeat(Err(GroupError::RebalanceInProgress)) => (!is_running).then_some(true),
            GroupResponse::Heartbeat(Ok(())) => None,
            _ => return,
        };
        self.renew_session(id, member, &state, Some(operation));
        restart.into_iter().for_each(|is_enabled| self.set_rebalance_timer(id, member, &state, is_enabled));
    }

    pub(super) fn on_member_deadline(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        deadline: MemberTimeoutKind,
    ) {
        let Some(state) = self.consumer_member(id, member) else { return };
        let reason = match deadline {
            MemberTimeoutKind::Session => RemovalReason::SessionTimeout,
            MemberTimeoutKind::Rebalance if state.profile.is_classic() => RemovalReason::JoinTimeout,
            MemberTimeoutKind::Rebalance => RemovalReason::RevocationTimeout,
        };
        self.submit_consumer_request(id, None, Operation::Evict(member.clone(), reason), None);
    }

    fn on_eviction_reply(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        reason: RemovalReason,
        error: Option<GroupError>,
        before: Option<&ConsumerGroup>,
    ) {
        let Some(state) = before.and_then(|group| group.member(member.as_str())) else { return };
        match error {
            None => {
                let (client_id, client_host) =
                    (state.profile.client_id.clone(), state.profile.client_host.clone());
                let (group, member) = (id.clone(), member.clone());
                self.context.emit(Output::Notice(Notice::MemberRemoved {
                    group,
                    member,
                    client_id,
                    client_host,
                    reason,
                }));
            }
            Some(GroupError::CoordinatorNotAvailable | GroupError::TooLarge) => {
                let deadline = MemberTimeoutKind::of(reason);
                self.context
                    .set_timer(Timer::Evict(id.clone(), member.clone(), deadline), WRITE_RETRY_BACKOFF_MS);
            }
            Some(_) => {}
        }
    }
}

/// Returns the member that sent a heartbeat or sync request, and the epoch or generation in that request.
fn sender_and_epoch(operation: &Operation) -> Option<(&MemberId, i32)> {
    match operation {
        Operation::Heartbeat(heartbeat) => Some((&heartbeat.member, heartbeat.epoch)),
        Operation::ClassicSync(sync) => Some((&sync.member, sync.generation)),
        Operation::ClassicHeartbeat(heartbeat) => Some((&heartbeat.member, heartbeat.generation)),
        Operation::ClassicJoin(_) | Operation::Leave(_) | Operation::Evict(..) => None,
    }
}
