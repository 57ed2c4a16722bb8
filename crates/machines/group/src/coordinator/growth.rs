//! Estimates the memory of a shard's groups, and what a request would add to it. The caller decides whether that fits.
//!
//! The estimates include the copies that the image and a checkpoint hold.

use std::{collections::BTreeMap, sync::Arc};

use super::{Commit, Coordinator, Event, Protocol};
use crate::{
    GroupId, Groups, InstanceId, MemberId, Pattern, ShareOperation, TopicNames, Topology, UserEndpoint,
};

const GROUP_BYTES: usize = 4000;
const MEMBER_BYTES: usize = 2000;
/// A committed offset, or a partition in an assignment.
const PARTITION_BYTES: usize = 250;
/// A name in a set, beside its text.
const NAME_BYTES: usize = 100;
/// The number of copies of text that a client has sent.
const COPIES: usize = 3;
/// The metadata of an offset is usually empty or, in Kafka Streams, shorter than this.
const USUAL_METADATA_BYTES_MAX: usize = 128;

/// The estimated memory of groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupBytes {
    /// The groups themselves and their offsets.
    pub stored: usize,
    /// The members and what they have sent.
    pub members: usize,
}

/// The state that a request would add.
#[derive(Debug, PartialEq, Eq)]
pub struct Growth<'a> {
    /// The group.
    pub group: &'a GroupId,
    /// Whether the request would create the group.
    pub is_new: bool,
    /// Whether it is what a working group needs: the group exists, and its offsets have no unusual metadata.
    pub is_routine: bool,
    /// The estimated memory.
    pub bytes: GroupBytes,
}

fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a Arc<str>>) -> usize {
    texts.into_iter().map(|text| NAME_BYTES + COPIES * text.len()).sum()
}

fn identity_bytes(id: &MemberId, instance: Option<&InstanceId>, client_id: &str) -> usize {
    MEMBER_BYTES + COPIES * (id.as_str().len() + instance.map_or(0, |id| id.as_str().len()) + client_id.len())
}

fn pattern_bytes(pattern: Option<&Pattern>) -> usize {
    text_bytes(pattern.map(|pattern| &pattern.regex))
}

fn placement_bytes(endpoint: Option<&UserEndpoint>, tags: Option<&BTreeMap<Arc<str>, Arc<str>>>) -> usize {
    text_bytes(endpoint.map(|one| &one.host))
        + tags.map_or(0, |tags| text_bytes(tags.keys().chain(tags.values())))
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
        let of_offsets = |stored| GroupBytes { stored, members: 0 };
        let (group, mut bytes, is_usual) = match event {
            Event::Share(_, group, ShareOperation::SetOffsets(offsets)) => {
                (group, of_offsets(PARTITION_BYTES * offsets.len()), true)
            }
            // Only a client without a generation creates a group by a commit.
            Event::Commit(_, commit) if commit.generation < 0 || self.has_group(&commit.group) => {
                let added = commit_bytes(commit, stored);
                let usual = commit.offsets.len() * (PARTITION_BYTES + COPIES * USUAL_METADATA_BYTES_MAX);
                (&commit.group, of_offsets(added), added <= usual)
            }
            _ => self
                .member_growth(event)
                .map(|(group, members)| (group, GroupBytes { stored: 0, members }, true))?,
        };
        if bytes == GroupBytes::default() {
            return None;
        }
        let is_new = !self.has_group(group);
        bytes.stored += if is_new { GROUP_BYTES + COPIES * group.as_str().len() } else { 0 };
        Some(Growth { group, is_new, is_routine: is_usual && !is_new, bytes })
    }

    fn member_growth<'e>(&self, event: &'e Event) -> Option<(&'e GroupId, usize)> {
        let (group, epoch, identity, text) = match event {
            Event::Join(_, join) => {
                let old = self.groups.get(&join.group).and_then(|group| group.members.get(&join.member));
                let bytes = protocols_bytes(&join.protocols);
                let bytes = match old {
                    Some(old) => bytes.saturating_sub(protocols_bytes(&old.protocols)),
                    None if !join.member.is_empty() && !self.has_group(&join.group) => return None,
                    None => {
                        let identity =
                            identity_bytes(&join.new_member_id(), join.instance.as_ref(), &join.client_id);
                        bytes + identity + COPIES * join.protocol_type.len()
                    }
                };
                return Some((&join.group, bytes));
            }
            Event::Sync(_, sync) if self.has_group(&sync.group) => {
                let members =
                    self.groups.get(&sync.group).into_iter().flat_map(|group| group.members.values());
                let old: usize = members.map(|member| member.assignment.len()).sum();
                let new: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
                return Some((&sync.group, COPIES * new.saturating_sub(old)));
            }
            Event::ConsumerHeartbeat(_, sent) => {
                let text = self.subscription_bytes(&sent.group, sent.topics.as_ref())
                    + text_bytes(&sent.rack)
                    + pattern_bytes(sent.pattern.as_ref().and_then(Option::as_ref));
                (
                    &sent.group,
                    sent.epoch,
                    identity_bytes(&sent.member, sent.instance.as_ref(), &sent.client_id),
                    text,
                )
            }
            Event::Share(_, group, ShareOperation::Heartbeat(sent)) => {
                let text = self.subscription_bytes(group, sent.topics.as_ref()) + text_bytes(&sent.rack);
                (group, sent.epoch, identity_bytes(&sent.member, None, &sent.client_id), text)
            }
            Event::StreamsHeartbeat(_, sent) => {
                let text = sent.topology.as_deref().map_or(0, topology_bytes)
                    + text_bytes(sent.rack.iter().chain(&sent.process))
                    + placement_bytes(sent.endpoint.as_ref(), sent.tags.as_ref());
                (
                    &sent.group,
                    sent.epoch,
                    identity_bytes(&sent.member, sent.instance.as_ref(), &sent.client_id),
                    text,
                )
            }
            _ => return None,
        };
        match epoch {
            0 => Some((group, identity + text)),
            1.. if self.has_group(group) => Some((group, text)),
            _ => None,
        }
    }

    /// Estimates a subscription in a consumer group or share group. The first member brings the group its partitions.
    fn subscription_bytes(&self, group: &GroupId, topics: Option<&TopicNames>) -> usize {
        let names = || topics.into_iter().flat_map(|names| names.iter());
        let is_first = !self.has_group(group);
        let partitions = names().filter(|_| is_first).filter_map(|name| self.topics.partition_count(name));
        text_bytes(names()) + PARTITION_BYTES * partitions.map(|count| count as usize).sum::<usize>()
    }

    /// Estimates the memory of all groups. This visits each member and each committed offset.
    pub fn memory_bytes(&self, stored: &Groups) -> GroupBytes {
        let ids = self
            .groups
            .keys()
            .chain(self.consumers.keys())
            .chain(self.shares.keys())
            .chain(self.streams.keys());
        let offsets =
            stored.iter().flat_map(|(_, group)| group.offsets.values()).flat_map(|offsets| offsets.values());
        let metadata = offsets.map(|offset| offset.metadata.len());
        let metadata = metadata.chain(stored.transactional.pending_metadata().map(|text| text.len()));
        let windows = stored.share_groups().flat_map(|(_, group)| group.topics.values());
        let bytes = ids.map(|id| GROUP_BYTES + COPIES * id.as_str().len()).sum::<usize>()
            + metadata.map(|bytes| PARTITION_BYTES + COPIES * bytes).sum::<usize>()
            + windows.map(|topic| PARTITION_BYTES * topic.windows.len()).sum::<usize>();
        GroupBytes { stored: bytes, members: self.members_bytes(stored) }
    }

    fn members_bytes(&self, stored: &Groups) -> usize {
        let mut bytes = 0;
        for group in self.groups.values() {
            bytes += COPIES * group.protocol_type.as_ref().map_or(0, |name| name.len());
            bytes +=
                group.pending_join.iter().map(|id| NAME_BYTES + COPIES * id.as_str().len()).sum::<usize>();
            for member in group.members.values() {
                bytes += identity_bytes(&member.id, member.instance.as_ref(), &member.client_id);
                bytes += protocols_bytes(&member.protocols) + COPIES * member.assignment.len();
            }
        }
        for group in stored.iter().filter_map(|(_, group)| group.consumer.as_ref()) {
            bytes += PARTITION_BYTES * group.holders.len();
            for (id, member) in group.members() {
                let profile = &member.profile;
                bytes += identity_bytes(id, profile.instance.as_ref(), &profile.client_id);
                bytes += text_bytes(profile.topics.iter().chain(&profile.rack))
                    + pattern_bytes(profile.pattern.as_ref());
                bytes += profile.classic.as_ref().map_or(0, |classic| protocols_bytes(&classic.protocols));
            }
        }
        for group in stored.iter().filter_map(|(_, group)| group.streams.as_ref()) {
            bytes += group.topology().map_or(0, |one| topology_bytes(one));
            for (id, member) in group.members() {
                let profile = &member.profile;
                bytes += identity_bytes(id, profile.instance.as_ref(), &profile.client_id);
                bytes += text_bytes(profile.rack.iter().chain([&profile.process]));
                bytes += placement_bytes(profile.endpoint.as_ref(), Some(&profile.tags));
            }
        }
        for (id, member) in stored.share_groups().flat_map(|(_, group)| group.members()) {
            bytes += identity_bytes(id, None, &member.client_id)
                + text_bytes(member.topics.iter().chain(&member.rack));
        }
        bytes
    }
}
