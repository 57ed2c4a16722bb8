//! The state of a share group, as replayed from its records.

use std::{ops::Range, sync::Arc};

use imbl::OrdMap;
use klamm_model::{Offset, PartitionId, TopicId};

use super::{
    DeliveryWindow,
    window::{RecordSpan, WindowChange},
};
use crate::{GroupState, MemberId, Partitions, TopicNames};

/// A member of a share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareMember {
    /// The member epoch: the group epoch in which the member received its assignment.
    pub epoch: i32,
    /// The previous member epoch, which the member still sends if it missed a response.
    pub(crate) previous_epoch: i32,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time without a heartbeat after which the member is removed.
    pub(crate) session_timeout_ms: i32,
    /// The topics that the member subscribes to.
    pub topics: TopicNames,
    /// A hash of the subscribed topics' ids and partition counts, as of the member's last heartbeat.
    pub(crate) topics_hash: u64,
    /// The partitions that the member fetches from.
    pub assigned: Partitions,
}

/// A share group's state for a topic that it subscribes to, or once subscribed to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareTopic {
    /// The topic's partition count at the time that the group first subscribed.
    pub(crate) initial_partition_count: i32,
    pub(crate) windows: OrdMap<i32, Arc<DeliveryWindow>>,
}

impl ShareTopic {
    /// Returns the group's progress in a partition; None before the group's first fetch from it.
    pub fn window(&self, index: i32) -> Option<&DeliveryWindow> {
        self.windows.get(&index).map(|window| &**window)
    }

    /// Returns the index and the window of each partition that has a start offset.
    pub fn windows(&self) -> impl Iterator<Item = (i32, &DeliveryWindow)> {
        self.windows.iter().map(|(index, window)| (*index, &**window))
    }
}

/// The state of a share group: its epoch, its members and its progress in each partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareGroup {
    pub(crate) epoch: i32,
    pub(crate) members: OrdMap<MemberId, Arc<ShareMember>>,
    pub(crate) topics: OrdMap<TopicId, ShareTopic>,
}

/// The changes that one command makes to a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareChange {
    pub(crate) epoch: i32,
    /// The added or changed members. None removes the member.
    pub(crate) members: Vec<(MemberId, Option<Arc<ShareMember>>)>,
    /// The new topics with their partition counts. None removes the topic's state.
    pub(crate) topics: Vec<(TopicId, Option<i32>)>,
    pub(crate) windows: Vec<(PartitionId, WindowChange)>,
}

impl ShareChange {
    pub(crate) fn none(epoch: i32) -> Self {
        Self { epoch, members: Vec::new(), topics: Vec::new(), windows: Vec::new() }
    }

    /// Resets a partition's window, so that the group continues at `start` and skips the ascending ranges `done` after it.
    pub(crate) fn reset(&mut self, id: PartitionId, start: Offset, done: &[Range<Offset>]) {
        let spans = done.iter().cloned().map(RecordSpan::done).collect();
        self.windows.push((id, WindowChange { is_reset: true, start, spans }));
    }
}

impl ShareGroup {
    /// Returns the group epoch, which increases when members or their topics change.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns the group's state, which is either empty or stable.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Arc<ShareMember>)> {
        self.members.iter()
    }

    /// Returns the member with this id.
    pub fn member(&self, id: &str) -> Option<&Arc<ShareMember>> {
        self.members.get(id)
    }

    /// Returns the topics that the group tracks, including those for which it has no offsets yet.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, &ShareTopic)> {
        self.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// Returns the group's progress in a partition; None before the group's first fetch from it.
    pub fn window(&self, id: PartitionId) -> Option<&DeliveryWindow> {
        self.topics.get(&id.topic)?.window(id.index)
    }

    /// Returns the change for a log that was truncated at `end`: all records from there on become undelivered again. Returns None if the
    /// window does not extend beyond `end`.
    pub fn change_for_truncation(&self, id: PartitionId, end: Offset) -> Option<ShareChange> {
        let window = self.window(id).filter(|window| window.end() > end)?;
        let done: Vec<_> =
            window.done().map(|done| done.start..done.end.min(end)).filter(|done| !done.is_empty()).collect();
        let mut change = ShareChange::none(self.epoch);
        change.reset(id, window.start.min(end), &done);
        Some(change)
    }

    pub(crate) fn apply(&mut self, change: &ShareChange) {
        self.epoch = change.epoch;
        for (id, member) in &change.members {
            match member {
                Some(member) => self.members.insert(id.clone(), Arc::clone(member)),
                None => self.members.remove(id),
            };
        }
        for (id, count) in &change.topics {
            match count {
                Some(count) => self.topics.entry(*id).or_default().initial_partition_count = *count,
                None => drop(self.topics.remove(id)),
            }
        }
        for (id, change) in &change.windows {
            let windows = &mut self.topics.entry(id.topic).or_default().windows;
            let window =
                windows.entry(id.index).or_insert_with(|| Arc::new(DeliveryWindow::at(change.start)));
            Arc::make_mut(window).apply(change);
        }
    }
}
