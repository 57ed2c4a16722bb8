//! A share group as its records say it.

use std::{ops::Range, sync::Arc};

use imbl::OrdMap;
use klamm_model::{Offset, PartitionId, TopicId};

use super::{
    Window,
    window::{Span, WindowChange},
};
use crate::{GroupState, MemberId, Partitions, TopicNames};

/// A member of a share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareMember {
    /// The group's epoch when it got its partitions.
    pub epoch: i32,
    /// Its epoch before that. It still sends this one if it missed a response.
    pub(crate) previous_epoch: i32,
    /// Its rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// How long it may be silent.
    pub(crate) session_timeout_ms: i32,
    /// The topics that it subscribes to.
    pub topics: TopicNames,
    /// A hash of their ids and partition counts when it got its partitions.
    pub(crate) topics_hash: u64,
    /// The partitions that it fetches from.
    pub assigned: Partitions,
}

/// A topic that a share group has subscribed to, now or earlier.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareTopic {
    /// How many partitions it had at first.
    pub(crate) first_count: i32,
    pub(crate) windows: OrdMap<i32, Arc<Window>>,
}

impl ShareTopic {
    /// How far the group has come in a partition; None before its first fetch.
    pub fn window(&self, index: i32) -> Option<&Window> {
        self.windows.get(&index).map(|window| &**window)
    }

    /// The partitions that have a start offset.
    pub fn windows(&self) -> impl Iterator<Item = (i32, &Window)> {
        self.windows.iter().map(|(index, window)| (*index, &**window))
    }
}

/// A share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareGroup {
    pub(crate) epoch: i32,
    pub(crate) members: OrdMap<MemberId, Arc<ShareMember>>,
    pub(crate) topics: OrdMap<TopicId, ShareTopic>,
}

/// What one command changes of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareChange {
    pub(crate) epoch: i32,
    /// None removes the member.
    pub(crate) members: Vec<(MemberId, Option<Arc<ShareMember>>)>,
    /// New topics with their partition counts. None forgets the topic.
    pub(crate) topics: Vec<(TopicId, Option<i32>)>,
    pub(crate) windows: Vec<(PartitionId, WindowChange)>,
}

impl ShareChange {
    pub(crate) fn none(epoch: i32) -> Self {
        Self { epoch, members: Vec::new(), topics: Vec::new(), windows: Vec::new() }
    }

    /// Makes the group go on at `start` in a partition, and pass over the ascending ranges `done` behind it.
    pub(crate) fn reset(&mut self, id: PartitionId, start: Offset, done: &[Range<Offset>]) {
        let spans = done.iter().cloned().map(Span::done).collect();
        self.windows.push((id, WindowChange { is_reset: true, start, spans }));
    }
}

impl ShareGroup {
    /// It rises when members or their topics change.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Empty or stable.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    /// Its members, by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Arc<ShareMember>)> {
        self.members.iter()
    }

    /// One member.
    pub fn member(&self, id: &str) -> Option<&Arc<ShareMember>> {
        self.members.get(id)
    }

    /// The topics that it has offsets of, or will have.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, &ShareTopic)> {
        self.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// How far it has come in a partition; None before its first fetch.
    pub fn window(&self, id: PartitionId) -> Option<&Window> {
        self.topics.get(&id.topic)?.window(id.index)
    }

    /// The change after which the group takes all records from `end` on as new. None if it does so already.
    pub fn truncation(&self, id: PartitionId, end: Offset) -> Option<ShareChange> {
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
                Some(count) => self.topics.entry(*id).or_default().first_count = *count,
                None => drop(self.topics.remove(id)),
            }
        }
        for (id, change) in &change.windows {
            let windows = &mut self.topics.entry(id.topic).or_default().windows;
            let window = windows.entry(id.index).or_insert_with(|| Arc::new(Window::at(change.start)));
            Arc::make_mut(window).apply(change);
        }
    }
}
