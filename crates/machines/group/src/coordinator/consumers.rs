//! The coordinator's part in consumer groups: it passes their requests on to the machine, and keeps their members' timers.
//!
//! Invariant: a group is in `consumers` or in `groups`, never in both. It enters `consumers` when the request that upgrades it is
//! submitted, and leaves when a reply to that or a later request shows another kind of group.

use std::sync::Arc;

use super::{
    Coordinator,
    context::{Forwarded, Pending},
    event::{Ticket, Token},
    group::{Group, GroupState},
    output::{Answer, Output},
    rebalance::EMPTIED_RETRY_MS,
    timers::{Deadline, Timer},
};
use crate::{
    CONSUMER, ConsumerGroup, ConsumerHeartbeat, ConsumerMember, ConsumerReply, ConsumerRequest,
    Group as HardGroup, GroupError, GroupId, MemberId, MemberState, Notice, Refusal, Removal, Request,
    consumer::{
        Operation, Outcome, Upgrade,
        migration::{Incompatible, upgraded},
    },
};

/// A consumer group, as of the last reply.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    /// None until the reply to its upgrade.
    pub(crate) group: Option<Arc<ConsumerGroup>>,
    /// The request that upgraded it. Replies to earlier ones are about a predecessor.
    pub(crate) since: Ticket,
}

impl Coordinator {
    pub(super) fn consumer_heartbeat(&mut self, token: Token, heartbeat: ConsumerHeartbeat) {
        let id = heartbeat.group.clone();
        if self.consumers.contains_key(&id) {
            return self.forward(&id, token, Operation::Heartbeat(heartbeat));
        }
        match self.plan_upgrade(&heartbeat) {
            Err(refusal) => self.context.answer(token, Answer::ConsumerHeartbeat(Err(refusal))),
            Ok(upgrade) => {
                self.dissolve(&id);
                let since =
                    self.submit_consumer(&id, Some(token), Operation::Heartbeat(heartbeat), Some(upgrade));
                self.consumers.insert(id, Consumers { group: None, since });
            }
        }
    }

    /// Everything that can refuse an upgrade is checked here, before the classic group is disturbed.
    fn plan_upgrade(&self, heartbeat: &ConsumerHeartbeat) -> Result<Upgrade, Refusal> {
        let (id, config) = (&heartbeat.group, &self.context.config.consumer);
        let not_found = |why: String| Refusal::new(GroupError::GroupIdNotFound, why);
        let cannot = |why: &str| {
            not_found(format!("Cannot upgrade classic group {id} to consumer group because {why}."))
        };
        let group = match (self.groups.get(id), heartbeat.epoch) {
            _ if self.shares.contains_key(id) => {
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
        if group.protocol_type.as_deref() != Some(CONSUMER) {
            return Err(cannot("the group does not use the consumer embedded protocol"));
        }
        let replaces =
            heartbeat.instance.as_ref().is_some_and(|instance| group.statics.contains_key(instance));
        if group.members.len() + usize::from(!replaces) > config.members_max {
            return Err(cannot("the group size exceeds the consumer group maximum size"));
        }
        let mut members = Vec::new();
        let generation = group.record(|member| member.assignment.clone());
        // A new member holds nothing, and joins again.
        for member in generation.members.iter().filter(|member| !group.members[&member.id].is_new) {
            let mut protocols = group.members[&member.id].protocols.clone();
            protocols.sort_by_key(|protocol| Some(&protocol.name) != group.protocol.as_ref());
            let converted =
                upgraded(member, protocols, group.generation, &self.topics).map_err(|why| match why {
                    Incompatible::Malformed => cannot("the embedded consumer protocol is malformed"),
                    Incompatible::CustomAssignor => cannot("an unsupported custom assignor is in use"),
                })?;
            members.push((member.id.clone(), converted));
        }
        Ok(Upgrade { generation: group.generation, members })
    }

    /// Forgets a classic group. Members that wait for it join again.
    fn dissolve(&mut self, id: &GroupId) {
        let Ok(mut turn) = self.turn_of(id) else { return };
        let members: Vec<MemberId> =
            turn.group.members.keys().chain(&turn.group.pending_join).cloned().collect();
        for member in members {
            turn.release(&member, GroupError::RebalanceInProgress);
            turn.context.timers.cancel(&Timer::Session(id.clone(), member));
        }
        for timer in [Timer::Join, Timer::Sync, Timer::Emptied] {
            turn.context.timers.cancel(&timer(id.clone()));
        }
        self.groups.remove(id);
    }

    /// Passes a request about a consumer group on to the machine.
    pub(super) fn forward(&mut self, id: &GroupId, token: Token, operation: Operation) {
        // A member is alive when its request arrives, however long the journal takes.
        if let Some((member, epoch)) = sender(&operation)
            && let Some(known) = self.consumer_member(id, member)
            && [known.progress.epoch, known.progress.previous_epoch].contains(&epoch)
        {
            self.renew_session(id, member, &known, Some(&operation));
        }
        self.submit_consumer(id, Some(token), operation, None);
    }

    fn submit_consumer(
        &mut self,
        id: &GroupId,
        token: Option<Token>,
        operation: Operation,
        upgrade: Option<Upgrade>,
    ) -> Ticket {
        let (operation, topics, config) =
            (Arc::new(operation), self.topics.clone(), Arc::clone(&self.context.config));
        let pending =
            Pending::Consumer(Forwarded { group: id.clone(), token, operation: Arc::clone(&operation) });
        let request = ConsumerRequest { group: id.clone(), operation, upgrade, topics, config };
        self.context.submit(Request::Consumer(Box::new(request)), pending)
    }

    pub(super) fn consumer_replied(&mut self, ticket: Ticket, forwarded: Forwarded, reply: ConsumerReply) {
        let Forwarded { group: id, token, operation } = forwarded;
        let ConsumerReply { outcome, before, after } = reply;
        if self.consumers.get(&id).is_some_and(|known| known.since <= ticket) {
            self.follow(&id, after.as_deref());
        }
        let answer = match (outcome, &*operation, token) {
            (Outcome::NotConsumerGroup, Operation::ClassicJoin(join), Some(token)) => {
                return self.join(token, join.clone());
            }
            (Outcome::NotConsumerGroup, ..) => operation.refused(GroupError::CoordinatorNotAvailable),
            (Outcome::Failed(error), ..) => operation.refused(error),
            (Outcome::Answered(answer), ..) => answer,
        };
        let before = before.as_ref().and_then(|group| group.consumer.as_deref());
        self.update_timers(&id, &operation, &answer, before);
        if let Some(token) = token {
            self.context.answer(token, answer);
        }
    }

    /// Takes over a group as the machine has it, of either kind.
    pub(super) fn follow(&mut self, id: &GroupId, hard: Option<&HardGroup>) {
        let Some(group) = hard.and_then(|hard| hard.consumer.clone()) else {
            self.consumers.remove(id);
            return hard
                .into_iter()
                .for_each(|hard| self.load_classic(id, Group::of(hard), hard.must_rebalance));
        };
        let known = self.consumers.entry(id.clone()).or_default();
        let Some(before) = known.group.replace(Arc::clone(&group)) else {
            return group.members().for_each(|(member, state)| self.start_timers(id, member, state));
        };
        let (generation, members) = (group.epoch(), group.members().len());
        if members == 0 && before.members().len() > 0 {
            self.context.give(Output::Notice(Notice::Empty { group: id.clone(), generation }));
        } else if before.assignment_epoch() != group.assignment_epoch() {
            self.context.give(Output::Notice(Notice::Rebalanced { group: id.clone(), generation, members }));
        }
    }

    fn consumer_member(&self, id: &GroupId, member: &MemberId) -> Option<ConsumerMember> {
        self.consumers.get(id)?.group.as_ref()?.member(member.as_str()).cloned()
    }

    fn start_timers(&mut self, id: &GroupId, member: &MemberId, known: &ConsumerMember) {
        self.renew_session(id, member, known, None);
        self.set_rebalance_timer(id, member, known, known.progress.state == MemberState::Unrevoked);
    }

    /// Without a heartbeat the group's own timeout is not known, so the member gets the longest.
    fn renew_session(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        known: &ConsumerMember,
        by: Option<&Operation>,
    ) {
        let timeout_ms = match (by, &known.profile.classic) {
            (_, Some(classic)) => classic.session_timeout_ms,
            (Some(Operation::Heartbeat(heartbeat)), None) => heartbeat.session_timeout_ms,
            _ => self.context.config.consumer.session_timeout_max_ms,
        };
        let timer = Timer::Evict(id.clone(), member.clone(), Deadline::Session);
        self.context.set_timer(timer, u64::try_from(timeout_ms).unwrap_or(0));
    }

    fn set_rebalance_timer(&mut self, id: &GroupId, member: &MemberId, known: &ConsumerMember, is_on: bool) {
        let timer = Timer::Evict(id.clone(), member.clone(), Deadline::Rebalance);
        match is_on {
            true => {
                self.context.set_timer(timer, u64::try_from(known.profile.rebalance_timeout_ms).unwrap_or(0))
            }
            false => self.context.timers.cancel(&timer),
        }
    }

    fn update_timers(
        &mut self,
        id: &GroupId,
        operation: &Operation,
        answer: &Answer,
        before: Option<&ConsumerGroup>,
    ) {
        let member = match (operation, answer) {
            (Operation::Evict(member, why), Answer::Leave(result)) => {
                return self.evicted(id, member, *why, result.as_ref().err().copied(), before);
            }
            (_, Answer::Join(Ok(joined))) => &joined.member,
            _ => match sender(operation) {
                Some((member, _)) => member,
                None => return,
            },
        };
        let Some(known) = self.consumer_member(id, member) else {
            for deadline in [Deadline::Session, Deadline::Rebalance] {
                self.context.timers.cancel(&Timer::Evict(id.clone(), member.clone(), deadline));
            }
            return;
        };
        let is_running =
            self.context.timers.is_set(&Timer::Evict(id.clone(), member.clone(), Deadline::Rebalance));
        let old = before.and_then(|group| group.member(member.as_str()));
        // Whether the rebalance timer starts anew or stops; None leaves it.
        let restart = match answer {
            Answer::ConsumerHeartbeat(Ok(_)) if old.is_some_and(|old| old.progress == known.progress) => None,
            Answer::ConsumerHeartbeat(Ok(_)) => Some(known.progress.state == MemberState::Unrevoked),
            Answer::Join(Ok(_)) => Some(true),
            Answer::Sync(Ok(_)) => Some(false),
            Answer::Sync(Err(GroupError::RebalanceInProgress))
            | Answer::Heartbeat(Err(GroupError::RebalanceInProgress)) => (!is_running).then_some(true),
            Answer::Heartbeat(Ok(())) => None,
            _ => return,
        };
        self.renew_session(id, member, &known, Some(operation));
        restart.into_iter().for_each(|is_on| self.set_rebalance_timer(id, member, &known, is_on));
    }

    pub(super) fn deadline_passed(&mut self, id: &GroupId, member: &MemberId, deadline: Deadline) {
        let Some(known) = self.consumer_member(id, member) else { return };
        let why = match deadline {
            Deadline::Session => Removal::SessionTimeout,
            Deadline::Rebalance if known.profile.is_classic() => Removal::JoinTimeout,
            Deadline::Rebalance => Removal::RevocationTimeout,
        };
        self.submit_consumer(id, None, Operation::Evict(member.clone(), why), None);
    }

    fn evicted(
        &mut self,
        id: &GroupId,
        member: &MemberId,
        why: Removal,
        error: Option<GroupError>,
        before: Option<&ConsumerGroup>,
    ) {
        let Some(known) = before.and_then(|group| group.member(member.as_str())) else { return };
        match error {
            None => {
                let (client_id, client_host) =
                    (known.profile.client_id.clone(), known.profile.client_host.clone());
                let (group, member) = (id.clone(), member.clone());
                self.context.give(Output::Notice(Notice::MemberRemoved {
                    group,
                    member,
                    client_id,
                    client_host,
                    why,
                }));
            }
            Some(GroupError::CoordinatorNotAvailable | GroupError::TooLarge) => {
                let deadline =
                    if why == Removal::SessionTimeout { Deadline::Session } else { Deadline::Rebalance };
                self.context.set_timer(Timer::Evict(id.clone(), member.clone(), deadline), EMPTIED_RETRY_MS);
            }
            Some(_) => {}
        }
    }
}

/// The member that sends a request, and the epoch that it names.
fn sender(operation: &Operation) -> Option<(&MemberId, i32)> {
    match operation {
        Operation::Heartbeat(heartbeat) => Some((&heartbeat.member, heartbeat.epoch)),
        Operation::ClassicSync(sync) => Some((&sync.member, sync.generation)),
        Operation::ClassicHeartbeat(heartbeat) => Some((&heartbeat.member, heartbeat.generation)),
        Operation::ClassicJoin(_) | Operation::Leave(_) | Operation::Evict(..) => None,
    }
}
