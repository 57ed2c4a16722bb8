//! The encoding of the groups in snapshots, version 1. There is one key-value pair for each group, one for each topic for which a group has
//! offsets, and one for each producer that commits a group's offsets in transactions. A consumer group adds a pair for its header, and one
//! for each member and pattern. A share group has one pair for itself, and one for each member, topic and partition. A streams group
//! adds a pair for its header and topology, and one for each member.
//!
//! A key consists of a kind byte, the length-prefixed group id, and then the topic, partition, producer, member or pattern.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, SnapshotPair};
use klamm_model::{PartitionId, TopicId};

use crate::{
    CommittedOffset, ConsumerGroup, Group, GroupId, Groups, ShareGroup, StreamsGroup, StreamsMember,
    codec::GroupFormat, consumer::MemberChange, state::TopicOffsets, streams::StreamsMemberChange,
};

const VALUE_VERSION: u8 = 1;
const GROUP_KEY_TAG: u8 = 0;
const OFFSETS_KEY_TAG: u8 = 1;
const TRANSACTIONAL_OFFSETS_KEY_TAG: u8 = 2;
const CONSUMER_GROUP_KEY_TAG: u8 = 3;
const CONSUMER_MEMBER_KEY_TAG: u8 = 4;
const PATTERN_MATCHES_KEY_TAG: u8 = 5;
const MUST_REBALANCE_KEY_TAG: u8 = 6;
const SHARE_GROUP_KEY_TAG: u8 = 7;
const SHARE_MEMBER_KEY_TAG: u8 = 8;
const SHARE_TOPIC_KEY_TAG: u8 = 9;
const SHARE_WINDOW_KEY_TAG: u8 = 10;
/// Replaces [`TRANSACTIONAL_OFFSETS_KEY_TAG`] for a producer whose offsets have ranks.
const RANKED_OFFSETS_KEY_TAG: u8 = 11;
const STREAMS_GROUP_KEY_TAG: u8 = 12;
const STREAMS_MEMBER_KEY_TAG: u8 = 13;

fn pair_with(
    kind: u8,
    group: &GroupId,
    key_suffix: &impl Codec<GroupFormat>,
    write_value: impl FnOnce(&mut PayloadWriter),
) -> SnapshotPair {
    let (mut key, mut value) = (PayloadWriter::default(), PayloadWriter::default());
    key.u8(kind);
    GroupFormat::put(&mut key, group);
    GroupFormat::put(&mut key, key_suffix);
    value.u8(VALUE_VERSION);
    write_value(&mut value);
    (Bytes::from(key.finish().concat()), Bytes::from(value.finish().concat()))
}

fn pair(
    kind: u8,
    group: &GroupId,
    key_suffix: &impl Codec<GroupFormat>,
    value: &impl Codec<GroupFormat>,
) -> SnapshotPair {
    pair_with(kind, group, key_suffix, |out| GroupFormat::put(out, value))
}

pub(crate) fn encode(groups: &Groups) -> Vec<SnapshotPair> {
    let mut pairs = Vec::new();
    for (id, group) in groups.iter() {
        pairs.push(pair(GROUP_KEY_TAG, id, &(), &(group.since_ms, group.generation.clone())));
        if group.must_rebalance {
            pairs.push(pair(MUST_REBALANCE_KEY_TAG, id, &(), &()));
        }
        group.consumer.iter().for_each(|group| encode_consumer(id, group, &mut pairs));
        group.streams.iter().for_each(|group| encode_streams(id, group, &mut pairs));
        for (topic, offsets) in &group.offsets {
            pairs.push(pair_with(OFFSETS_KEY_TAG, id, topic, |out| {
                out.count(offsets.len());
                for (partition, offset) in offsets {
                    out.i32(*partition);
                    GroupFormat::put(out, offset);
                }
            }));
        }
    }
    groups.share_groups().for_each(|(id, group)| encode_share(id, group, &mut pairs));
    groups.transactional.encode(|group, producer, has_ranks, write| {
        let kind = if has_ranks { RANKED_OFFSETS_KEY_TAG } else { TRANSACTIONAL_OFFSETS_KEY_TAG };
        pairs.push(pair_with(kind, group, &producer, write));
    });
    pairs.sort();
    pairs
}

fn encode_consumer(id: &GroupId, group: &ConsumerGroup, pairs: &mut Vec<SnapshotPair>) {
    pairs.push(pair(CONSUMER_GROUP_KEY_TAG, id, &(), &group.header));
    for (name, member) in group.members() {
        let full_state = MemberChange::between(None, member).expect("a member differs from none");
        pairs.push(pair(CONSUMER_MEMBER_KEY_TAG, id, name, &full_state));
    }
    for (pattern, names) in &group.matches {
        pairs.push(pair(PATTERN_MATCHES_KEY_TAG, id, pattern, names));
    }
}

fn encode_streams(id: &GroupId, group: &StreamsGroup, pairs: &mut Vec<SnapshotPair>) {
    pairs.push(pair(STREAMS_GROUP_KEY_TAG, id, &(), &(group.header.clone(), group.topology().cloned())));
    for (name, member) in group.members() {
        let full_state = StreamsMemberChange::between(&StreamsMember::default(), member);
        pairs.push(pair(STREAMS_MEMBER_KEY_TAG, id, name, &full_state));
    }
}

fn encode_share(id: &GroupId, group: &ShareGroup, pairs: &mut Vec<SnapshotPair>) {
    pairs.push(pair(SHARE_GROUP_KEY_TAG, id, &(), &group.epoch));
    for (name, member) in group.members() {
        pairs.push(pair(SHARE_MEMBER_KEY_TAG, id, name, member));
    }
    for (topic, state) in group.topics() {
        pairs.push(pair(SHARE_TOPIC_KEY_TAG, id, &topic, &state.initial_partition_count));
        for (index, window) in state.windows() {
            pairs.push(pair(SHARE_WINDOW_KEY_TAG, id, &PartitionId { topic, index }, window));
        }
    }
}

pub(crate) fn restore(groups: &mut Groups, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
    let (mut key, mut input) = (PayloadReader::new(key), PayloadReader::new(value));
    let (kind, id) = (key.u8()?, GroupFormat::get(&mut key)?);
    if input.u8()? != VALUE_VERSION {
        return Err(Corrupt::Unknown("a group snapshot of an unknown version"));
    }
    match kind {
        GROUP_KEY_TAG => {
            let group = group(groups, id);
            (group.since_ms, group.generation) = GroupFormat::get(&mut input)?;
        }
        OFFSETS_KEY_TAG => {
            let topic = GroupFormat::get(&mut key)?;
            let offsets: TopicOffsets = GroupFormat::get_list::<(i32, Arc<CommittedOffset>), _>(&mut input)?;
            group(groups, id).offsets.insert(topic, offsets);
        }
        TRANSACTIONAL_OFFSETS_KEY_TAG => groups.transactional.restore(id, key.i64()?, false, &mut input)?,
        RANKED_OFFSETS_KEY_TAG => groups.transactional.restore(id, key.i64()?, true, &mut input)?,
        CONSUMER_GROUP_KEY_TAG => consumer_group(groups, id).header = GroupFormat::get(&mut input)?,
        CONSUMER_MEMBER_KEY_TAG => {
            let member = GroupFormat::get(&mut key)?;
            consumer_group(groups, id).change_member(&member, &GroupFormat::get(&mut input)?);
        }
        PATTERN_MATCHES_KEY_TAG => {
            let pattern = GroupFormat::get(&mut key)?;
            consumer_group(groups, id).set_matches(&pattern, &GroupFormat::get(&mut input)?);
        }
        STREAMS_GROUP_KEY_TAG => {
            let group = streams_group(groups, id);
            group.header = GroupFormat::get(&mut input)?;
            if let Some(topology) = GroupFormat::get(&mut input)? {
                group.set_topology(topology);
            }
        }
        STREAMS_MEMBER_KEY_TAG => {
            let member = GroupFormat::get(&mut key)?;
            streams_group(groups, id).change_member(&member, &GroupFormat::get(&mut input)?);
        }
        MUST_REBALANCE_KEY_TAG => group(groups, id).must_rebalance = true,
        SHARE_GROUP_KEY_TAG => groups.share_group_mut(id).epoch = input.i32()?,
        SHARE_MEMBER_KEY_TAG => {
            groups
                .share_group_mut(id)
                .members
                .insert(GroupFormat::get(&mut key)?, GroupFormat::get(&mut input)?);
        }
        SHARE_TOPIC_KEY_TAG => {
            groups
                .share_group_mut(id)
                .topics
                .entry(TopicId(key.array()?))
                .or_default()
                .initial_partition_count = input.i32()?
        }
        SHARE_WINDOW_KEY_TAG => {
            let PartitionId { topic, index } = GroupFormat::get(&mut key)?;
            let window = GroupFormat::get(&mut input)?;
            groups.share_group_mut(id).topics.entry(topic).or_default().windows.insert(index, window);
        }
        _ => return Err(Corrupt::Unknown("an unknown kind of group snapshot")),
    }
    key.finish()?;
    input.finish()
}

fn group(groups: &mut Groups, id: GroupId) -> &mut Group {
    Arc::make_mut(groups.groups.entry(id).or_default())
}

fn consumer_group(groups: &mut Groups, id: GroupId) -> &mut ConsumerGroup {
    Arc::make_mut(group(groups, id).consumer.get_or_insert_default())
}

fn streams_group(groups: &mut Groups, id: GroupId) -> &mut StreamsGroup {
    Arc::make_mut(group(groups, id).streams.get_or_insert_default())
}
