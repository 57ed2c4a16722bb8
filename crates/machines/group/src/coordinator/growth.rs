//! Estimates the memory of a shard's groups, and what a request would add to it. The caller decides whether that fits.
//!
//! The estimates include the copies that the image and a checkpoint hold.

use std::sync::Arc;

use super::{Commit, Coordinator, Event, Protocol};
use crate::{GroupId, Groups, ShareOperation, TopicNames, Topology};

const GROUP_BYTES: usize = 4000;
const MEMBER_BYTES: usize = 2000;
/// A committed offset, or a partition in an assignment.
const PARTITION_BYTES: usize = 250;
/// A name in a set, beside its text.
const NAME_BYTES: usize = 100;
/// The number of copies of text that a client has sent.
const COPIES: usize = 3;

/// The state that a request would add.
#[derive(Debug, PartialEq, Eq)]
pub struct Growth<'a> {
    /// The group.
    pub group: &'a GroupId,
    /// Whether the request would create the group.
    pub is_new: bool,
    /// The estimated memory.
    pub bytes: usize,
}

fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a Arc<str>>) -> usize {
    texts.into_iter().map(|text| NAME_BYTES + COPIES * text.len()).sum()
}

fn protocols_bytes(protocols: &[Protocol]) -> usize {
    protocols.iter().map(|one| text_bytes([&one.name]) + COPIES * one.metadata.len()).sum()
}

fn topology_bytes(topology: &Topology) -> usize {
    let of_subtopologies = topology.subtopologies.iter().map(|(name, one)| {
        let internal = one.repartition_sources.iter().chain(&one.changelogs);
        text_bytes(one.sources.iter().chain(&one.repartition_sinks).chain([name]))
            + text_bytes(one.copartition_groups.iter().flatten())
            + internal
                .map(|(name, topic)| {
                    text_bytes(topic.configs.keys().chain(topic.configs.values()).chain([name]))
                })
                .sum::<usize>()
    });
    of_subtopologies.sum()
}

fn commit_bytes(commit: &Commit, stored: &Groups) -> usize {
    let added = commit.offsets.iter().map(|new| {
        // A transaction holds its offsets beside the committed ones.
        let old = stored.offset(commit.group.as_str(), new.topic.as_str(), new.topic_id, new.partition);
        match old.filter(|_| commit.transaction.is_none()) {
            Some(old) => COPIES * new.metadata.len().saturating_sub(old.metadata.len()),
            None => PARTITION_BYTES + COPIES * new.metadata.len(),
        }
    });
    added.sum()
}

impl Coordinator {
    /// Returns whether the group exists, even if it is not stored yet.
    pub fn has_group(&self, id: &GroupId) -> bool {
        self.groups.contains_key(id) || self.has_member_epochs(id) || self.shares.contains_key(id)
    }

    /// Returns what an event would add, or None if it adds nothing.
    pub fn growth<'e>(&self, event: &'e Event, stored: &Groups) -> Option<Growth<'e>> {
        let (group, bytes) = match event {
            Event::Join(_, join) => {
                let old = self.groups.get(&join.group).and_then(|group| group.members.get(&join.member));
                let bytes = protocols_bytes(&join.protocols);
                match old {
                    Some(old) => (&join.group, bytes.saturating_sub(protocols_bytes(&old.protocols))),
                    None if !join.member.is_empty() && !self.has_group(&join.group) => return None,
                    None => (&join.group, bytes + MEMBER_BYTES + text_bytes([&join.client_id])),
                }
            }
            Event::Sync(_, sync) if self.has_group(&sync.group) => {
                let members =
                    self.groups.get(&sync.group).into_iter().flat_map(|group| group.members.values());
                let old: usize = members.map(|member| member.assignment.len()).sum();
                let new: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
                (&sync.group, COPIES * new.saturating_sub(old))
            }
            Event::ConsumerHeartbeat(_, heartbeat) if heartbeat.epoch >= 0 => {
                (&heartbeat.group, self.member_bytes(&heartbeat.group, heartbeat.epoch, &heartbeat.topics))
            }
            Event::Share(_, group, ShareOperation::Heartbeat(heartbeat)) if heartbeat.epoch >= 0 => {
                (group, self.member_bytes(group, heartbeat.epoch, &heartbeat.topics))
            }
            Event::Share(_, group, ShareOperation::SetOffsets(offsets)) => {
                (group, PARTITION_BYTES * offsets.len())
            }
            Event::StreamsHeartbeat(_, heartbeat) if heartbeat.epoch == 0 => {
                (&heartbeat.group, MEMBER_BYTES + heartbeat.topology.as_deref().map_or(0, topology_bytes))
            }
            // Only a client without a generation creates a group by a commit.
            Event::Commit(_, commit) if commit.generation < 0 || self.has_group(&commit.group) => {
                (&commit.group, commit_bytes(commit, stored))
            }
            _ => return None,
        };
        if bytes == 0 {
            return None;
        }
        let is_new = !self.has_group(group);
        let bytes = bytes + if is_new { GROUP_BYTES + COPIES * group.as_str().len() } else { 0 };
        Some(Growth { group, is_new, bytes })
    }

    /// Estimates what a heartbeat of a consumer group or share group adds. The first member brings the group its partitions.
    fn member_bytes(&self, group: &GroupId, epoch: i32, topics: &Option<TopicNames>) -> usize {
        let names = || topics.iter().flat_map(|names| names.iter());
        match (epoch, self.has_group(group)) {
            (0, true) => MEMBER_BYTES + text_bytes(names()),
            (0, false) => {
                let partitions = names().filter_map(|name| self.topics.partition_count(name));
                MEMBER_BYTES
                    + text_bytes(names())
                    + PARTITION_BYTES * partitions.map(|count| count as usize).sum::<usize>()
            }
            (_, true) => text_bytes(names()),
            (_, false) => 0,
        }
    }

    /// Estimates the memory of all groups. This visits each member and each committed offset.
    pub fn memory_bytes(&self, stored: &Groups) -> usize {
        let ids = self
            .groups
            .keys()
            .chain(self.consumers.keys())
            .chain(self.shares.keys())
            .chain(self.streams.keys());
        let mut bytes: usize = ids.map(|id| GROUP_BYTES + COPIES * id.as_str().len()).sum();
        for group in self.groups.values() {
            bytes +=
                group.pending_join.iter().map(|id| NAME_BYTES + COPIES * id.as_str().len()).sum::<usize>();
            for member in group.members.values() {
                bytes += MEMBER_BYTES + text_bytes([&member.client_id]);
                bytes += protocols_bytes(&member.protocols) + COPIES * member.assignment.len();
            }
        }
        for (_, group) in stored.iter() {
            let offsets = group.offsets.values().flat_map(|offsets| offsets.values());
            bytes += offsets.map(|offset| PARTITION_BYTES + COPIES * offset.metadata.len()).sum::<usize>();
            if let Some(group) = &group.consumer {
                bytes += PARTITION_BYTES * group.holders.len();
                for member in group.members.values() {
                    bytes += MEMBER_BYTES
                        + text_bytes(member.profile.topics.iter().chain([&member.profile.client_id]));
                }
            }
            if let Some(group) = &group.streams {
                bytes += MEMBER_BYTES * group.member_count()
                    + group.topology().map_or(0, |one| topology_bytes(one));
            }
        }
        for (_, group) in stored.share_groups() {
            bytes += group.topics.values().map(|topic| PARTITION_BYTES * topic.windows.len()).sum::<usize>();
            for member in group.members.values() {
                bytes += MEMBER_BYTES + text_bytes(member.topics.iter().chain([&member.client_id]));
            }
        }
        bytes
            + stored
                .transactional
                .pending_metadata()
                .map(|text| PARTITION_BYTES + COPIES * text.len())
                .sum::<usize>()
    }
}
