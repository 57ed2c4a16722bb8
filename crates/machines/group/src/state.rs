//! The hard state: what records say about groups. Also the image that offsets are read from.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use klamm_model::{Offset, ProducerId, TopicId, TopicName};

use crate::{ConsumerGroup, GroupId, InstanceId, MemberId, ShareGroup, transactional::TransactionalOffsets};

/// A member as of a completed generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenerationMember {
    /// Its id.
    pub id: MemberId,
    /// Its instance id, if it is static.
    pub instance: Option<InstanceId>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// How long the others wait for it to rejoin, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// How long it may be silent, in milliseconds.
    pub session_timeout_ms: i32,
    /// What it said about itself for the chosen protocol.
    pub metadata: Bytes,
    /// What the leader gave it.
    pub assignment: Bytes,
}

/// A completed generation. Without members the group is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    /// Its number; rises.
    pub id: i32,
    /// The kind of group: `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// The chosen protocol; None without members.
    pub protocol: Option<Arc<str>>,
    /// The leader; None without members.
    pub leader: Option<MemberId>,
    /// The members.
    pub members: Vec<GenerationMember>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic's id, or zero if it was not known.
    pub topic_id: TopicId,
    /// The offset.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1 (KIP-320).
    pub leader_epoch: i32,
    /// The client's own words.
    pub metadata: Arc<str>,
    /// When it was committed, wall clock.
    pub committed_ms: i64,
    /// When it expires, if the client said so (OffsetCommit v2-4), wall clock.
    pub expire_ms: Option<i64>,
}

impl CommittedOffset {
    /// Whether it was committed for this topic, not for an earlier one of the name. A zero id matches any.
    pub fn is_of(&self, topic: TopicId) -> bool {
        topic.is_zero() || self.topic_id.is_zero() || self.topic_id == topic
    }
}

pub(crate) type TopicOffsets = OrdMap<i32, Arc<CommittedOffset>>;

/// A group. It has a generation, or is a consumer group, or neither.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    pub(crate) generation: Option<Arc<Generation>>,
    /// Whether the generation came from a downgrade, so that partitions may be without a member.
    pub(crate) must_rebalance: bool,
    pub(crate) consumer: Option<Arc<ConsumerGroup>>,
    /// When the generation or the last change of the consumer group was recorded, wall clock.
    pub(crate) since_ms: i64,
    pub(crate) offsets: OrdMap<TopicName, TopicOffsets>,
}

impl Group {
    /// The last completed generation; None if nobody ever joined (offsets of a simple consumer).
    pub fn generation(&self) -> Option<&Arc<Generation>> {
        self.generation.as_ref()
    }

    /// Its state as a consumer group (KIP-848); None if it is a classic one.
    pub fn consumer(&self) -> Option<&Arc<ConsumerGroup>> {
        self.consumer.as_ref()
    }

    /// How many members the consumer group or the last completed generation has.
    pub fn member_count(&self) -> usize {
        let classic = self.generation.as_ref().map_or(0, |generation| generation.members.len());
        self.consumer.as_ref().map_or(classic, |group| group.members().len())
    }

    /// Whether it has members.
    pub fn has_members(&self) -> bool {
        self.member_count() > 0
    }

    pub(crate) fn set_consumer(&mut self, group: ConsumerGroup, time_ms: i64) {
        (self.generation, self.must_rebalance) = (None, false);
        (self.consumer, self.since_ms) = (Some(Arc::new(group)), time_ms);
    }

    pub(crate) fn downgrade(&mut self, generation: &Generation, time_ms: i64) {
        (self.generation, self.must_rebalance) =
            (Some(Arc::new(generation.clone())), !generation.members.is_empty());
        (self.consumer, self.since_ms) = (None, time_ms);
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

/// All groups of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Groups {
    pub(crate) groups: OrdMap<GroupId, Arc<Group>>,
    /// No name is in both maps.
    pub(crate) shares: OrdMap<GroupId, Arc<ShareGroup>>,
    pub(crate) transactional: TransactionalOffsets,
}

impl Groups {
    /// One classic group or consumer group.
    pub fn get(&self, id: &str) -> Option<&Arc<Group>> {
        self.groups.get(id)
    }

    /// One share group.
    pub fn share_group(&self, id: &str) -> Option<&Arc<ShareGroup>> {
        self.shares.get(id)
    }

    /// All share groups, by id.
    pub fn share_groups(&self) -> impl Iterator<Item = (&GroupId, &Arc<ShareGroup>)> {
        self.shares.iter()
    }

    pub(crate) fn share_mut(&mut self, id: GroupId) -> &mut ShareGroup {
        Arc::make_mut(self.shares.entry(id).or_default())
    }

    /// All classic groups and consumer groups, by id.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &Arc<Group>)> {
        self.groups.iter()
    }

    /// How many groups there are, of all types.
    pub fn count(&self) -> usize {
        self.groups.len() + self.shares.len()
    }

    /// A committed offset. One that was committed for another topic of the same name is none; a zero id matches any.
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

    /// Whether an open transaction commits an offset for a partition (KIP-447): the committed one may be old soon.
    pub fn is_unstable(&self, group: &str, topic: &TopicName, partition: i32) -> bool {
        self.transactional.is_unstable(&group.into(), topic, partition)
    }

    /// The groups for which open transactions commit offsets, with the producer of each transaction.
    pub fn pending_transactions(&self) -> impl Iterator<Item = &(GroupId, ProducerId)> {
        self.transactional.pending()
    }

    /// All committed offsets of a group, by topic and partition; none if there is no such group.
    pub fn offsets(&self, group: &str) -> impl Iterator<Item = (&TopicName, i32, &CommittedOffset)> {
        let topics = self.get(group).into_iter().flat_map(|group| group.offsets.iter());
        topics.flat_map(|(topic, offsets)| {
            offsets.iter().map(move |(partition, offset)| (topic, *partition, offset.as_ref()))
        })
    }
}
