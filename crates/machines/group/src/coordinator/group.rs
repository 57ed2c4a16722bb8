//! The in-memory state of a classic group: its members and their parked requests.
//!
//! Invariants: `parked_joins` counts the members with a parked join. `protocol_counts` counts the members that support each protocol. Each
//! static member is in `statics`. The leader is a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use klamm_model::{Bug, planted};

use super::event::{CommandId, Join, Protocol, RequestToken};
use crate::{Group, GroupError, InstanceId, MemberId};

/// A group's state, as DescribeGroups and ListGroups report it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// A rebalance has started, and the coordinator is waiting for the members to join.
    PreparingRebalance,
    /// The members have joined, and the coordinator is waiting for the leader's assignment.
    CompletingRebalance,
    /// Members have their assignments.
    Stable,
    /// A consumer group or streams group has changed, and its target assignments have not been recomputed yet.
    Assigning,
    /// The members of a consumer group or streams group are converging on their target assignments.
    Reconciling,
    /// A streams group has no tasks, because topics of its topology are missing or have wrong partition counts.
    NotReady,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// The parked JoinGroup request. Only [`ClassicGroup::park_join`] and [`ClassicGroup::take_join`] may change it.
    pub(crate) join: Option<RequestToken>,
    pub(crate) sync: Option<RequestToken>,
    /// True until the member's first JoinGroup response. Before that, it does not know its id and can't heartbeat.
    pub(crate) is_new: bool,
    /// The member's position in the order of joining. The member with the lowest value is preferred as the next leader.
    pub(crate) join_order: u64,
}

impl Member {
    pub(crate) fn new(id: MemberId, join: &Join) -> Self {
        Self {
            id,
            instance: join.instance.clone(),
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols.clone(),
            assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: true,
            join_order: 0,
        }
    }

    /// Returns the member's metadata for a protocol, or empty bytes if it does not support that protocol.
    pub(crate) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let supported = self.protocols.iter().find(|supported| Some(&*supported.name) == protocol);
        supported.map(|supported| supported.metadata.clone()).unwrap_or_default()
    }

    /// Returns whether the member is exempt from the session timeout, because it is waiting for a JoinGroup or SyncGroup response. New
    /// members are never exempt.
    pub(crate) fn is_exempt_from_timeout(&self) -> bool {
        !self.is_new && (self.join.is_some() || self.sync.is_some())
    }
}

/// The timeout that a group's join timer currently measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinTimer {
    /// The initial rebalance delay, during which an empty group waits for more members (KIP-134). `delay_ms` is the current delay, and
    /// `remaining_ms` is the rest of the rebalance timeout after it.
    Initial { delay_ms: u64, left_ms: u64 },
    /// The members' rebalance timeout.
    Rebalance,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) state: GroupState,
    /// The state before the last transition.
    pub(crate) previous_state: GroupState,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Arc<str>>,
    pub(crate) protocol: Option<Arc<str>>,
    pub(crate) leader: Option<MemberId>,
    pub(crate) members: BTreeMap<MemberId, Member>,
    pub(crate) statics: BTreeMap<InstanceId, MemberId>,
    /// The pending members: clients that were given a member id and have not yet rejoined with it (KIP-394).
    pub(crate) pending_join: BTreeSet<MemberId>,
    pub(crate) pending_sync: BTreeSet<MemberId>,
    /// The topics that the members subscribe to; None if the subscriptions can't be decoded.
    pub(crate) subscribed: Option<Arc<BTreeSet<String>>>,
    pub(crate) new_member_added: bool,
    pub(crate) join_timer: JoinTimer,
    /// The ticket of the command that is writing this generation's assignment to the journal, while it is in flight.
    pub(crate) assigning: Option<CommandId>,
    /// The ticket of the last command that created or updated the group's durable state.
    pub(crate) last_write: CommandId,
    /// Whether the group was loaded from durable state, or a write was ever submitted for it.
    pub(crate) was_written: bool,
    pub(super) protocol_counts: BTreeMap<Arc<str>, usize>,
    pub(super) parked_joins: usize,
    next_join_order: u64,
}

impl Default for ClassicGroup {
    fn default() -> Self {
        Self {
            state: GroupState::Empty,
            previous_state: GroupState::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            pending_join: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            subscribed: None,
            new_member_added: false,
            join_timer: JoinTimer::Rebalance,
            assigning: None,
            last_write: CommandId::default(),
            was_written: false,
            protocol_counts: BTreeMap::new(),
            parked_joins: 0,
            next_join_order: 0,
        }
    }
}

impl ClassicGroup {
    /// Builds the in-memory state from the state machine's group. The result is stable if it has members, and otherwise empty.
    pub(crate) fn from_stored(stored: &Group) -> Self {
        let mut group = Self { was_written: true, ..Self::default() };
        let Some(generation) = stored.generation() else { return group };
        group.generation = generation.id;
        group.protocol_type = Some(Arc::clone(&generation.protocol_type));
        for loaded in &generation.members {
            let name = generation.protocol.clone().unwrap_or_else(|| "".into());
            group.insert(Member {
                id: loaded.id.clone(),
                instance: loaded.instance.clone(),
                client_id: Arc::clone(&loaded.client_id),
                client_host: Arc::clone(&loaded.client_host),
                rebalance_timeout_ms: loaded.rebalance_timeout_ms,
                session_timeout_ms: loaded.session_timeout_ms,
                protocols: vec![Protocol { name, metadata: loaded.metadata.clone() }],
                assignment: loaded.assignment.clone(),
                join: None,
                sync: None,
                is_new: false,
                join_order: 0,
            });
        }
        group.protocol = generation.protocol.clone();
        group.leader = generation.leader.clone();
        group.state = if group.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        group.previous_state = group.state;
        group.subscribed = group.read_subscriptions();
        group
    }

    pub(crate) fn is(&self, state: GroupState) -> bool {
        self.state == state
    }

    pub(crate) fn transition_to(&mut self, state: GroupState) {
        (self.previous_state, self.state) = (self.state, state);
    }

    /// Returns whether the group has neither members nor pending members.
    pub(crate) fn has_no_members(&self) -> bool {
        self.is(GroupState::Empty) && self.pending_join.is_empty()
    }

    pub(crate) fn is_leader(&self, member: &MemberId) -> bool {
        self.leader.as_ref() == Some(member)
    }

    /// Returns the number of members that are waiting for a JoinGroup response.
    pub(crate) fn parked_join_count(&self) -> usize {
        self.parked_joins
    }

    /// Returns whether every member has a parked join and no pending members remain.
    pub(crate) fn all_joined(&self) -> bool {
        self.members.len() == self.parked_joins && self.pending_join.is_empty()
    }

    /// Parks a member's JoinGroup request. Returns the earlier request that it supersedes, if any.
    pub(crate) fn park_join(&mut self, member: &MemberId, token: RequestToken) -> Option<RequestToken> {
        let before = self.members.get_mut(member).and_then(|member| member.join.replace(token));
        self.parked_joins += usize::from(before.is_none());
        before
    }

    /// Takes a member's parked JoinGroup request. The caller must respond to it.
    pub(crate) fn take_join(&mut self, member: &MemberId) -> Option<RequestToken> {
        let token = self.members.get_mut(member).and_then(|member| member.join.take());
        self.parked_joins -= usize::from(token.is_some());
        token
    }

    /// Adds a new member. The caller parks the member's JoinGroup request afterward.
    pub(crate) fn insert(&mut self, mut member: Member) {
        assert!(
            member.join.is_none() && !self.members.contains_key(&member.id),
            "a member is inserted once, without a parked join"
        );
        member.join_order = self.next_join_order;
        self.next_join_order += 1;
        self.pending_join.remove(&member.id);
        self.leader.get_or_insert_with(|| member.id.clone());
        self.put(member);
    }

    fn put(&mut self, member: Member) {
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), member.id.clone());
        }
        for protocol in &member.protocols {
            *self.protocol_counts.entry(Arc::clone(&protocol.name)).or_default() += 1;
        }
        self.members.insert(member.id.clone(), member);
    }

    fn decrement_protocol_counts(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            let count =
                self.protocol_counts.get_mut(&protocol.name).expect("each member's protocols are counted");
            *count -= 1;
            if *count == 0 {
                self.protocol_counts.remove(&protocol.name);
            }
        }
    }

    /// Removes a member or a pending member. If it was the leader, the oldest member becomes the leader. The caller must respond to the
    /// member's parked requests.
    pub(crate) fn remove(&mut self, id: &MemberId) -> Option<Member> {
        self.pending_join.remove(id);
        self.pending_sync.remove(id);
        let member = self.members.remove(id)?;
        self.parked_joins -= usize::from(member.join.is_some());
        self.decrement_protocol_counts(&member.protocols);
        member.instance.iter().for_each(|instance| drop(self.statics.remove(instance)));
        if self.is_leader(id) {
            self.leader = self.oldest_member(|_| true);
        }
        Some(member)
    }

    /// Replaces a static member with one that has a new member id and the same assignment. Returns the old member; the caller must respond
    /// to its parked requests.
    pub(crate) fn replace_static_member(&mut self, old: &MemberId, new: MemberId, join: &Join) -> Member {
        let was_leader = self.is_leader(old);
        let before = self.remove(old).expect("a static member is a member");
        let member = Member {
            assignment: before.assignment.clone(),
            join_order: before.join_order,
            is_new: false,
            ..Member::new(new.clone(), join)
        };
        self.put(member);
        if was_leader {
            self.leader = Some(new);
        }
        before
    }

    /// Undoes [`ClassicGroup::replace_static_member`].
    pub(crate) fn restore_static_member(&mut self, new: &MemberId, mut before: Member) {
        let was_leader = self.is_leader(new);
        self.remove(new);
        (before.join, before.sync) = (None, None);
        if was_leader {
            self.leader = Some(before.id.clone());
        }
        self.put(before);
    }

    /// Updates a member's timeouts and protocols from its new JoinGroup request.
    pub(crate) fn update(&mut self, id: &MemberId, join: &Join) {
        let member = self.members.get_mut(id).expect("checked by the caller");
        member.rebalance_timeout_ms = join.rebalance_timeout_ms;
        member.session_timeout_ms = join.session_timeout_ms;
        if planted(Bug::KeepSubscription) {
            return;
        }
        let before = std::mem::replace(&mut member.protocols, join.protocols.clone());
        for protocol in &join.protocols {
            *self.protocol_counts.entry(Arc::clone(&protocol.name)).or_default() += 1;
        }
        self.decrement_protocol_counts(&before);
    }

    /// Returns the group's rebalance timeout, which is the longest of its members' timeouts.
    pub(crate) fn rebalance_timeout_ms(&self) -> u64 {
        let slowest = self.members.values().map(|member| member.rebalance_timeout_ms).max();
        slowest.and_then(|slowest| u64::try_from(slowest).ok()).unwrap_or(0)
    }

    /// Checks that a request's sender is a member, and that no other member with the same instance id has fenced it.
    pub(crate) fn check_member(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
    ) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.statics.get(instance) {
                None => return Err(GroupError::UnknownMemberId),
                Some(known) if known != id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }
}
