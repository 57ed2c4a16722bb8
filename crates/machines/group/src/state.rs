//! The durable state of the groups, as replayed from their records. It is also the image from which committed offsets are read.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;
use klamm_model::{Offset, ProducerId, TopicId, TopicName};

use crate::{
    ConsumerGroup, GroupError, GroupId, InstanceId, MemberId, ShareGroup, StreamsGroup,
    consumer::embedded::add_subscribed_topics, transactional::TransactionalOffsets,
};

/// A member of a classic group, as recorded in a completed generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenerationMember {
    /// The member id.
    pub id: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time that the member may take to rejoin in a rebalance, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The time without a heartbeat after which the member is removed, in milliseconds.
    pub session_timeout_ms: i32,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
    /// The assignment that the leader computed for the member.
    pub assignment: Bytes,
}

/// A completed generation of a classic group. A generation without members records that the group is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    /// The generation id, which increases with each rebalance.
    pub id: i32,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: Arc<str>,
    /// The selected protocol; None if the group is empty.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id; None if the group is empty.
    pub leader: Option<MemberId>,
    /// The members.
    pub members: Vec<GenerationMember>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic's id, or zero if it was not known.
    pub topic_id: TopicId,
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1 (KIP-320).
    pub leader_epoch: i32,
    /// The metadata string that the client committed with the offset.
    pub metadata: Arc<str>,
    /// The wall-clock time of the commit.
    pub committed_ms: i64,
    /// The wall-clock time at which the offset expires, if the client specified a retention time (OffsetCommit v2-4).
    pub expire_ms: Option<i64>,
}

impl CommittedOffset {
    /// Returns whether the commit has only metadata and no position, like the progress of a copy. It lasts as long as its topic.
    pub fn is_note(&self) -> bool {
        self.offset == -1 && !self.metadata.is_empty()
    }
}

impl CommittedOffset {
    /// Returns whether the offset was committed for this topic id, and not for an earlier topic with the same name. A zero id on either
    /// side always matches.
    pub fn is_of(&self, topic: TopicId) -> bool {
        topic.is_zero() || self.topic_id.is_zero() || self.topic_id == topic
    }
}

pub(crate) type TopicOffsets = OrdMap<i32, Arc<CommittedOffset>>;

/// The durable state of a classic, consumer or streams group, with its committed offsets. At most one of `generation`, `consumer` and
/// `streams` is set; a simple group has none of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    pub(crate) generation: Option<Arc<Generation>>,
    /// Whether the generation came from a downgrade. Some partitions may then be unassigned, so the coordinator starts a rebalance.
    pub(crate) must_rebalance: bool,
    pub(crate) consumer: Option<Arc<ConsumerGroup>>,
    pub(crate) streams: Option<Arc<StreamsGroup>>,
    /// The wall-clock time at which the generation, or the last change of a consumer group or streams group, was recorded.
    pub(crate) since_ms: i64,
    pub(crate) offsets: OrdMap<TopicName, TopicOffsets>,
}

impl Group {
    /// Returns the last completed generation; None unless this is a classic group that a member has joined.
    pub fn generation(&self) -> Option<&Arc<Generation>> {
        self.generation.as_ref()
    }

    /// Returns the consumer group state (KIP-848); None for other group types.
    pub fn consumer(&self) -> Option<&Arc<ConsumerGroup>> {
        self.consumer.as_ref()
    }

    /// Returns the streams group state (KIP-1071); None for other group types.
    pub fn streams(&self) -> Option<&StreamsGroup> {
        self.streams.as_deref()
    }

    /// Returns whether this is a classic group, or a simple group that only stores offsets.
    pub fn is_classic(&self) -> bool {
        self.consumer.is_none() && self.streams.is_none()
    }

    /// Validates the member id and the epoch of an OffsetFetch request. A classic group accepts any.
    ///
    /// # Errors
    /// If the group has no such member, or the member has a different epoch.
    pub fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), GroupError> {
        match (&self.consumer, &self.streams) {
            (Some(group), _) => group.check_fetch(member, epoch),
            (_, Some(group)) => group.check_fetch(member, epoch),
            (None, None) => Ok(()),
        }
    }

    /// Returns the number of members. For a classic group, it is that of the last completed generation.
    pub fn member_count(&self) -> usize {
        let classic = self.generation.as_ref().map_or(0, |generation| generation.members.len());
        let consumer = self.consumer.as_ref().map_or(0, |group| group.members().len());
        classic + consumer + self.streams().map_or(0, StreamsGroup::member_count)
    }

    /// Returns whether the group has members.
    pub fn has_members(&self) -> bool {
        self.member_count() > 0
    }

    /// Returns the topics of which the group reads all partitions: those with an offset, and those that a member subscribes to. A simple
    /// group has none, because its consumers choose their partitions.
    pub fn consumed_topics(&self) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        match (&self.generation, &self.consumer, &self.streams) {
            (Some(generation), ..) if &*generation.protocol_type == "consumer" => {
                for member in &generation.members {
                    add_subscribed_topics(&member.metadata, &mut topics);
                }
            }
            (_, Some(group), _) => topics.extend(group.subscribed.keys().map(ToString::to_string)),
            (.., Some(group)) => {
                let topology = group.topology().filter(|_| self.has_members());
                let parts = topology.into_iter().flat_map(|topology| topology.subtopologies.values());
                topics.extend(parts.flat_map(|part| part.inputs()).map(ToString::to_string));
            }
            _ => return topics,
        }
        topics.extend(self.offsets.keys().map(ToString::to_string));
        topics
    }

    pub(crate) fn set_consumer(&mut self, group: ConsumerGroup, time_ms: i64) {
        (self.generation, self.must_rebalance, self.streams) = (None, false, None);
        (self.consumer, self.since_ms) = (Some(Arc::new(group)), time_ms);
    }

    pub(crate) fn set_streams(&mut self, group: StreamsGroup, time_ms: i64) {
        (self.generation, self.must_rebalance, self.consumer) = (None, false, None);
        (self.streams, self.since_ms) = (Some(Arc::new(group)), time_ms);
    }

    pub(crate) fn downgrade(&mut self, generation: &Generation, time_ms: i64) {
        (self.generation, self.must_rebalance) =
            (Some(Arc::new(generation.clone())), !generation.members.is_empty());
        (self.consumer, self.streams, self.since_ms) = (None, None, time_ms);
    }

    pub(crate) fn remove_offset(&mut self, topic: &TopicName, partition: i32) {
        if let Some(offsets) = self.offsets.get_mut(topic) {
            offsets.remove(&partition);
            if offsets.is_empty() {
                self.offsets.remove(topic);
            }
        }
    }
}

/// The group state machine: the durable state of all groups in a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Groups {
    pub(crate) groups: OrdMap<GroupId, Arc<Group>>,
    /// The share groups. No id is in both `groups` and `shares`.
    pub(crate) shares: OrdMap<GroupId, Arc<ShareGroup>>,
    pub(crate) transactional: TransactionalOffsets,
}

impl Groups {
    /// Returns the classic, consumer or streams group with this id.
    pub fn get(&self, id: &str) -> Option<&Arc<Group>> {
        self.groups.get(id)
    }

    /// Returns the share group with this id.
    pub fn share_group(&self, id: &str) -> Option<&Arc<ShareGroup>> {
        self.shares.get(id)
    }

    /// Returns all share groups, ordered by id.
    pub fn share_groups(&self) -> impl Iterator<Item = (&GroupId, &Arc<ShareGroup>)> {
        self.shares.iter()
    }

    pub(crate) fn share_group_mut(&mut self, id: GroupId) -> &mut ShareGroup {
        Arc::make_mut(self.shares.entry(id).or_default())
    }

    /// Returns all groups but the share groups, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &Arc<Group>)> {
        self.groups.iter()
    }

    /// Returns the number of groups of all types whose ids start with `prefix`.
    pub fn count_with_prefix(&self, prefix: &str) -> usize {
        fn count<T: Clone>(groups: &OrdMap<GroupId, T>, prefix: &str) -> usize {
            groups
                .range(GroupId::from(prefix)..)
                .take_while(|(id, _)| id.as_str().starts_with(prefix))
                .count()
        }
        count(&self.groups, prefix) + count(&self.shares, prefix)
    }

    /// Returns whether a group of any type has this id.
    pub fn contains(&self, id: &str) -> bool {
        self.groups.contains_key(id) || self.shares.contains_key(id)
    }

    /// Returns the number of groups of all types.
    pub fn count(&self) -> usize {
        self.groups.len() + self.shares.len()
    }

    /// Returns a group's committed offset for a partition. An offset for another topic with the same name is ignored; a zero topic id
    /// matches any topic.
    pub fn offset(
        &self,
        group: &str,
        topic: &str,
        topic_id: TopicId,
        partition: i32,
    ) -> Option<&CommittedOffset> {
        let offset = self.get(group)?.offsets.get(topic)?.get(&partition)?;
        offset.is_of(topic_id).then_some(offset.as_ref())
    }

    /// Returns whether an open transaction has a pending offset for the partition (KIP-447), so that the committed offset may be about to
    /// change.
    pub fn is_unstable(&self, group: &str, topic: &TopicName, partition: i32) -> bool {
        self.transactional.is_unstable(&group.into(), topic, partition)
    }

    /// Returns the group and the producer of each open transaction that has pending offsets.
    pub fn pending_transactions(&self) -> impl Iterator<Item = &(GroupId, ProducerId)> {
        self.transactional.pending()
    }

    /// Returns all committed offsets of a group, ordered by topic and partition. The result is empty if there is no such group.
    pub fn offsets(&self, group: &str) -> impl Iterator<Item = (&TopicName, i32, &CommittedOffset)> {
        let topics = self.get(group).into_iter().flat_map(|group| group.offsets.iter());
        topics.flat_map(|(topic, offsets)| {
            offsets.iter().map(move |(partition, offset)| (topic, *partition, offset.as_ref()))
        })
    }
}
