//! The state of a streams group, and the changes that records make to it. Invariant: the indexes are derived from `members` and `topology`.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};

use super::{StreamsMember, StreamsMemberChange, TaskId, Topology};
use crate::{GroupState, InstanceId, MemberId, MemberState};

/// The group-level fields of a streams group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StreamsHeader {
    pub(crate) epoch: i32,
    pub(crate) assignment_epoch: i32,
    /// The wall-clock time at which the target assignments were computed; None if they never were for the current members.
    pub(crate) assigned_ms: Option<i64>,
    /// A hash of the ids and partition counts of the topology's topics, as of `epoch`.
    pub(crate) topics_hash: u64,
    /// Whether all topics of the topology existed with the right partition counts, as of `epoch`.
    pub(crate) is_ready: bool,
    /// The configured number of standby replicas, as of `epoch`.
    pub(crate) standby_replicas: u32,
    /// The session timeout of the last heartbeat. The next coordinator starts the members' timers with it.
    pub(crate) session_timeout_ms: i32,
    /// Increases whenever the endpoints for interactive queries, or their tasks, change.
    pub(crate) endpoint_epoch: i32,
    /// The first member that requested the shutdown of the application. It is cleared when the group becomes empty.
    pub(crate) shutdown_requester: Option<MemberId>,
}

/// The changes that one request made to a streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsChange {
    pub(super) header: StreamsHeader,
    /// The topology, if this change sets it.
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) removed: Vec<MemberId>,
    pub(super) members: Vec<(MemberId, StreamsMemberChange)>,
}

/// A streams group. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsGroup {
    pub(crate) header: StreamsHeader,
    topology: Option<Arc<Topology>>,
    members: OrdMap<MemberId, StreamsMember>,
    statics: OrdMap<InstanceId, MemberId>,
    /// The members that hold each task in any role, sorted by id.
    holders: OrdMap<TaskId, Vec<MemberId>>,
    /// The subtopology that reads each input topic.
    readers: Arc<BTreeMap<Arc<str>, Arc<str>>>,
}

impl StreamsGroup {
    /// Returns the group epoch, which increases whenever the members, the topics or the number of standby replicas change.
    pub fn epoch(&self) -> i32 {
        self.header.epoch
    }

    /// Returns the group epoch for which the target assignments were computed.
    pub fn assignment_epoch(&self) -> i32 {
        self.header.assignment_epoch
    }

    /// Returns the version of the endpoints for interactive queries, and of their tasks.
    pub fn endpoint_epoch(&self) -> i32 {
        self.header.endpoint_epoch
    }

    /// Returns whether all topics of the topology existed with the right partition counts at the last heartbeat.
    pub fn is_ready(&self) -> bool {
        self.header.is_ready
    }

    /// Returns the topology. It is None only after a repair that lost the group's first record, until a member joins.
    pub fn topology(&self) -> Option<&Arc<Topology>> {
        self.topology.as_ref()
    }

    /// Returns the member with this id.
    pub fn member(&self, id: &str) -> Option<&StreamsMember> {
        self.members.get(id)
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &StreamsMember)> {
        self.members.iter()
    }

    /// Returns the number of members.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the group's state, which is derived from its epochs and its members.
    pub fn state(&self) -> GroupState {
        let is_reconciled = |member: &StreamsMember| {
            member.progress.state == MemberState::Stable && member.progress.epoch == self.assignment_epoch()
        };
        if self.members.is_empty() {
            GroupState::Empty
        } else if !self.is_ready() {
            GroupState::NotReady
        } else if self.epoch() > self.assignment_epoch() {
            GroupState::Assigning
        } else if self.members.values().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Returns the change that removes all members. Offline repair uses it.
    pub fn remove_all(&self) -> StreamsChange {
        let mut emptied = self.clone();
        let removed: Vec<_> = self.members.keys().cloned().collect();
        removed.iter().for_each(|id| emptied.remove_member(id));
        StreamsChange { header: emptied.header, topology: None, removed, members: Vec::new() }
    }

    /// Returns the names of the topics that the topology reads.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.readers.keys()
    }

    /// Returns the id of the subtopology that reads a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.readers.get(topic)
    }

    pub(super) fn static_member(&self, instance: &InstanceId) -> Option<&MemberId> {
        self.statics.get(instance)
    }

    /// Returns the members that hold a task in any role, also if they have been told to revoke it.
    pub(super) fn holders(&self, task: &TaskId) -> impl Iterator<Item = (&MemberId, &StreamsMember)> {
        self.holders.get(task).into_iter().flatten().map(|id| (id, &self.members[id]))
    }

    pub(crate) fn set_topology(&mut self, topology: Arc<Topology>) {
        let readers = topology.subtopologies.iter().flat_map(|(id, subtopology)| {
            subtopology.inputs().map(|name| (Arc::clone(name), Arc::clone(id)))
        });
        self.readers = Arc::new(readers.collect());
        self.topology = Some(topology);
    }

    /// Removes a member, and starts a new group epoch.
    pub(super) fn remove_member(&mut self, id: &MemberId) {
        let had_endpoint = self.members.get(id).is_some_and(|member| member.profile.endpoint.is_some());
        self.set_member(id, None);
        let header = &mut self.header;
        header.epoch = header.epoch.saturating_add(1);
        header.endpoint_epoch = header.endpoint_epoch.wrapping_add(had_endpoint.into());
        if self.members.is_empty() {
            (header.assignment_epoch, header.assigned_ms, header.shutdown_requester) =
                (header.epoch, None, None);
        }
    }

    /// Adds or replaces a member, or removes it if `member` is None, and updates the indexes.
    pub(super) fn set_member(&mut self, id: &MemberId, member: Option<StreamsMember>) {
        if self.members.get(id) == member.as_ref() {
            return;
        }
        let before = match &member {
            Some(member) => self.members.insert(id.clone(), member.clone()),
            None => self.members.remove(id),
        };
        let (before, after) = (before.unwrap_or_default(), member.unwrap_or_default());
        if let Some(instance) = &before.profile.instance {
            self.statics.remove(instance);
        }
        if let Some(instance) = &after.profile.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        if before.progress == after.progress {
            return;
        }
        let (before, after) = (before.progress.held_tasks(), after.progress.held_tasks());
        for &task in before.symmetric_difference(&after) {
            let holders = self.holders.entry(task.clone()).or_default();
            match holders.binary_search(id) {
                Ok(index) => drop(holders.remove(index)),
                Err(index) => holders.insert(index, id.clone()),
            }
            if holders.is_empty() {
                self.holders.remove(task);
            }
        }
    }

    pub(crate) fn change_member(&mut self, id: &MemberId, change: &StreamsMemberChange) {
        let before = self.members.get(id).cloned().unwrap_or_default();
        self.set_member(id, Some(change.apply_to(before)));
    }

    /// Returns the change that turns `before` into this state, or None if they are equal.
    pub(super) fn change_since(&self, before: &Self) -> Option<StreamsChange> {
        let (mut removed, mut members) = (Vec::new(), Vec::new());
        for difference in before.members.diff(&self.members) {
            match difference {
                DiffItem::Remove(id, _) => removed.push(id.clone()),
                DiffItem::Add(id, new) => {
                    members.push((id.clone(), StreamsMemberChange::between(&StreamsMember::default(), new)));
                }
                DiffItem::Update { old: (id, old), new: (_, new) } => {
                    members.push((id.clone(), StreamsMemberChange::between(old, new)));
                }
            }
        }
        let topology = self.topology.clone().filter(|_| before.topology.is_none());
        let is_same =
            self.header == before.header && topology.is_none() && removed.is_empty() && members.is_empty();
        (!is_same).then(|| StreamsChange { header: self.header.clone(), topology, removed, members })
    }

    pub(crate) fn apply(&mut self, change: &StreamsChange) {
        self.header = change.header.clone();
        change.topology.iter().for_each(|topology| self.set_topology(Arc::clone(topology)));
        change.removed.iter().for_each(|id| self.set_member(id, None));
        change.members.iter().for_each(|(id, member)| self.change_member(id, member));
    }
}
