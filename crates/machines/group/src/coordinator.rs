//! The group coordinator: the in-memory state that a shard's owner keeps for its groups. It is a pure engine: it takes events and returns
//! outputs, and the time is an argument. It follows the rules of Kafka's classic group coordinator (KIP-134, 211, 345, 389, 394, 496, 559,
//! 814). Requests about other groups (`consumers`, `shares`, `streams`) are forwarded to the state machine, which decides them.
//!
//! The state machine's replies must arrive in the order of their commands.
//!
//! When a client abandons a request and retries it, the new request replaces the old one, which fails with REBALANCE_IN_PROGRESS.

mod config;
mod consumers;
mod context;
mod describe;
mod event;
mod group;
mod growth;
mod join;
mod liveness;
mod notice;
mod offsets;
mod output;
mod rebalance;
mod shares;
mod statics;
mod streams;
mod sync;
mod timers;
mod voting;
mod written;

use std::collections::BTreeMap;

use klamm_model::Epoch;

use crate::{GroupError, GroupId, Groups, MemberId, ShareOperation, Topics, consumer::Operation};
use consumers::ConsumerGroupEntry;
use context::{ClassicGroupHandle, Context};
use group::ClassicGroup;
use shares::ShareGroupEntry;
use streams::StreamsGroupEntry;
use timers::Timer;

pub use config::GroupConfig;
pub use describe::{ClassicGroupDescription, DescribedMember, GroupListing, GroupType};
pub use event::{
    CommandId, Commit, DeleteOffsets, Event, Heartbeat, Join, Leave, LeavingMember, Protocol, RequestToken,
    Sync,
};
pub use group::GroupState;
pub use growth::{GroupBytes, Growth};
pub use notice::{Notice, RemovalReason};
pub use output::{
    GroupResponse, JoinErrorResponse, JoinResponse, JoinedMember, LeaveResult, Output, SyncResponse,
};

/// The coordinator of a shard's groups, for one epoch of the shard.
#[derive(Debug)]
pub struct Coordinator {
    /// The classic groups.
    groups: BTreeMap<GroupId, ClassicGroup>,
    consumers: BTreeMap<GroupId, ConsumerGroupEntry>,
    shares: BTreeMap<GroupId, ShareGroupEntry>,
    streams: BTreeMap<GroupId, StreamsGroupEntry>,
    topics: Topics,
    context: Context,
    /// The group after which the running scan for expired offsets continues; None between scans.
    expiry_cursor: Option<GroupId>,
}

impl Coordinator {
    /// Creates the coordinator for an epoch from the state of the groups at the start of that epoch. All session timers restart.
    pub fn load(epoch: Epoch, config: GroupConfig, groups: &Groups, now_ms: u64) -> (Self, Vec<Output>) {
        let (classic, consumers, shares, streams, topics) = <_>::default();
        let context = Context::new(epoch, config, now_ms);
        let mut coordinator =
            Self { groups: classic, consumers, shares, streams, topics, context, expiry_cursor: None };
        for (id, group) in groups.iter() {
            match &group.streams {
                Some(streams) => coordinator.load_streams(id, streams),
                None => coordinator.refresh_group(id, Some(group)),
            }
        }
        groups.share_groups().for_each(|(id, group)| coordinator.load_share(id, group));
        // A group that has only pending transactional offsets must be listed, deleted and expired like any other.
        for id in
            groups.transactional.groups_with_pending_offsets().filter(|id| groups.get(id.as_str()).is_none())
        {
            coordinator.groups.entry(id.clone()).or_default();
        }
        coordinator.schedule_expiry();
        let outputs = coordinator.context.take_outputs();
        (coordinator, outputs)
    }

    fn load_classic(&mut self, id: &GroupId, group: ClassicGroup, must_rebalance: bool) {
        let group = self.groups.entry(id.clone()).or_insert(group);
        let mut handle = ClassicGroupHandle { id, group, context: &mut self.context };
        let members: Vec<MemberId> = handle.group.members.keys().cloned().collect();
        members.iter().for_each(|member| handle.renew_session(member));
        if must_rebalance {
            // After a downgrade, a member's SyncGroup may still name the protocol that it had in the consumer group, so accept any.
            handle.group.protocol = None;
        }
        // An oversized group rebalances instead of evicting members at once, so that all members can commit their offsets first.
        if must_rebalance || members.len() > handle.context.config.members_max {
            handle.prepare_rebalance();
        }
    }

    /// Sets the snapshot of the cluster's topics that subsequent steps use.
    pub fn set_topics(&mut self, topics: Topics) {
        self.topics = topics;
    }

    /// Handles an event and returns the resulting outputs. `now_ms` is from the monotonic clock.
    pub fn step(&mut self, event: Event, now_ms: u64) -> Vec<Output> {
        self.context.now_ms = self.context.now_ms.max(now_ms);
        match event {
            Event::Join(token, join) => self.join(token, join),
            Event::ConsumerHeartbeat(token, heartbeat) => self.consumer_heartbeat(token, heartbeat),
            Event::StreamsHeartbeat(token, heartbeat) => self.streams_heartbeat(token, heartbeat),
            Event::Share(token, group, operation) => self.share(Some(token), group, operation),
            Event::Sync(token, sync) if self.consumers.contains_key(&sync.group) => {
                self.forward_to_machine(&sync.group.clone(), token, Operation::ClassicSync(sync));
            }
            Event::Heartbeat(token, heartbeat) if self.consumers.contains_key(&heartbeat.group) => {
                self.forward_to_machine(
                    &heartbeat.group.clone(),
                    token,
                    Operation::ClassicHeartbeat(heartbeat),
                );
            }
            Event::Leave(token, leave) if self.consumers.contains_key(&leave.group) => {
                self.forward_to_machine(&leave.group, token, Operation::Leave(leave.members));
            }
            Event::Sync(token, sync) => match self.classic_group_handle(&sync.group) {
                Err(error) => self.context.respond(token, GroupResponse::Sync(Err(error))),
                Ok(mut handle) => handle.sync(token, sync),
            },
            Event::Heartbeat(token, heartbeat) => {
                let result = self
                    .classic_group_handle(&heartbeat.group)
                    .and_then(|mut handle| handle.heartbeat(&heartbeat));
                self.context.respond(token, GroupResponse::Heartbeat(result));
            }
            Event::Leave(token, leave) => {
                let result = match self.classic_group_handle(&leave.group) {
                    Ok(mut handle) => Ok(handle.leave(&leave.members)),
                    // For an unknown group, the error is reported for each member, not as the top-level error.
                    Err(GroupError::UnknownMemberId) => {
                        Ok(vec![Err(GroupError::UnknownMemberId); leave.members.len()])
                    }
                    Err(error) => Err(error),
                };
                self.context.respond(token, GroupResponse::Leave(result));
            }
            Event::Commit(token, commit) => self.commit(token, commit),
            Event::DeleteOffsets(token, delete) => self.delete_offsets(token, delete),
            Event::DeleteGroup(token, group) => self.delete_group(token, group),
            Event::Written(ticket, reply) => self.on_reply(ticket, reply),
            Event::Tick => self.tick(),
        }
        self.context.take_outputs()
    }

    /// Returns the time at which the next [`Event::Tick`] is due, on the clock of [`Coordinator::step`].
    pub fn deadline_ms(&self) -> Option<u64> {
        self.context.timers.next_deadline_ms()
    }

    /// Shuts the coordinator down at the end of its epoch. All waiting requests fail with NOT_COORDINATOR.
    pub fn unload(mut self) -> Vec<Output> {
        let Self { groups, context, .. } = &mut self;
        for (id, group) in groups {
            let members: Vec<MemberId> = group.members.keys().cloned().collect();
            let mut handle = ClassicGroupHandle { id, group, context };
            members.iter().for_each(|member| handle.fail_parked_requests(member, GroupError::NotCoordinator));
        }
        self.context.abandon_pending_requests();
        self.context.take_outputs()
    }

    /// Borrows a classic group together with the shared context. The errors are the ones to return for a member's request.
    fn classic_group_handle(&mut self, id: &GroupId) -> Result<ClassicGroupHandle<'_>, GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let (id, group) = match self.groups.range_mut::<GroupId, _>(id..=id).next() {
            Some(entry) => entry,
            None => return Err(GroupError::UnknownMemberId),
        };
        Ok(ClassicGroupHandle { id, group, context: &mut self.context })
    }

    /// Returns whether the group is a consumer group or a streams group, whose members only the state machine knows.
    fn has_member_epochs(&self, id: &GroupId) -> bool {
        self.consumers.contains_key(id) || self.streams.contains_key(id)
    }

    fn tick(&mut self) {
        while let Some(timer) = self.context.timers.pop(self.context.now_ms) {
            match &timer {
                Timer::Session(group, member) => {
                    if let Ok(mut handle) = self.classic_group_handle(group) {
                        handle.on_session_timeout(member);
                    }
                    self.drop_if_unused(group);
                }
                Timer::Join(group) => {
                    if let Ok(mut handle) = self.classic_group_handle(group) {
                        handle.on_join_timeout();
                    }
                }
                Timer::Sync(group) => {
                    if let Ok(mut handle) = self.classic_group_handle(group) {
                        handle.on_sync_timeout();
                    }
                }
                Timer::RecordEmpty(group) => {
                    if let Ok(mut handle) = self.classic_group_handle(group)
                        && handle.group.is(GroupState::Empty)
                    {
                        handle.write_empty_generation();
                    }
                }
                Timer::Evict(group, member, kind) if self.streams.contains_key(group) => {
                    self.on_streams_deadline(group, member, *kind)
                }
                Timer::Evict(group, member, deadline) => self.on_member_deadline(group, member, *deadline),
                Timer::ShareSession(group, member) => {
                    self.share(None, group.clone(), ShareOperation::Evict(member.clone()))
                }
                Timer::Expire => {
                    self.schedule_expiry();
                    if self.expiry_cursor.is_none() {
                        self.expire_offsets_after(None);
                    }
                }
            }
        }
    }

    fn schedule_expiry(&mut self) {
        let every_ms = self.context.config.offsets_check_interval_ms;
        self.context.set_timer(Timer::Expire, every_ms);
    }

    /// Drops a classic group that has no members or pending members and was never written to the journal.
    fn drop_if_unused(&mut self, id: &GroupId) {
        let is_unused = |group: &ClassicGroup| group.has_no_members() && !group.was_written;
        if self.groups.get(id).is_some_and(is_unused) {
            self.groups.remove(id);
        }
    }

    /// Panics if an invariant does not hold.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        self.groups.values().for_each(ClassicGroup::check);
        let mut others = self.consumers.keys().chain(self.shares.keys()).chain(self.streams.keys());
        assert!(others.all(|id| !self.groups.contains_key(id)), "a group has one type");
    }

    /// Returns a classic group's state, generation and leader.
    #[cfg(test)]
    pub(crate) fn state_summary(&self, group: &str) -> Option<(GroupState, i32, Option<MemberId>)> {
        let group = self.groups.get(group)?;
        Some((group.state, group.generation, group.leader.clone()))
    }
}
