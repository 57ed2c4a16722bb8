//! The encoding of the groups in snapshots, version 1. There is one key-value pair for each group, one for each topic for which a group has
//! offsets, and one for each producer that commits a group's offsets in transactions. A consumer group adds a pair for its header, and one
//! for each member and pattern. A share group has one pair for itself, and one for each member, topic and partition. A streams group
//! adds a pair for its header and topology, and one for each member.
//!
//! A key consists of a kind byte, the length-prefixed group id, and then the topic, partition, producer, member or pattern.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, SnapshotPair};
use klamm_model::{FormatLevel, PartitionId, TopicId, record_format_level_use};

use crate::{
    ConsumerGroup, Group, GroupId, Groups, MemberId, ShareGroup, StreamsGroup, StreamsMember, codec,
    consumer::{self, MemberChange},
    share,
    state::TopicOffsets,
    streams::{self, StreamsMemberChange},
};

const VALUE_VERSION: u8 = 1;
const GROUP_KEY_TAG: u8 = 0;
const OFFSETS_KEY_TAG: u8 = 1;
const TRANSACTIONAL_OFFSETS_KEY_TAG: u8 = 2;
/// This key kind and the following ones require format level 2.
const CONSUMER_GROUP_KEY_TAG: u8 = 3;
const CONSUMER_MEMBER_KEY_TAG: u8 = 4;
const PATTERN_MATCHES_KEY_TAG: u8 = 5;
const MUST_REBALANCE_KEY_TAG: u8 = 6;
const SHARE_GROUP_KEY_TAG: u8 = 7;
const SHARE_MEMBER_KEY_TAG: u8 = 8;
const SHARE_TOPIC_KEY_TAG: u8 = 9;
const SHARE_WINDOW_KEY_TAG: u8 = 10;
/// Replaces [`TRANSACTIONAL_OFFSETS_KEY_TAG`] for a producer whose offsets have ranks. It requires format level 3.
const RANKED_OFFSETS_KEY_TAG: u8 = 11;
/// This key kind and the following one require format level 3.
const STREAMS_GROUP_KEY_TAG: u8 = 12;
const STREAMS_MEMBER_KEY_TAG: u8 = 13;

fn pair(
    kind: u8,
    group: &GroupId,
    write_key_suffix: impl FnOnce(&mut PayloadWriter),
    write_value: impl FnOnce(&mut PayloadWriter),
) -> SnapshotPair {
    let (mut key, mut value) = (PayloadWriter::default(), PayloadWriter::default());
    key.u8(kind);
    codec::put_text(&mut key, group.as_str());
    write_key_suffix(&mut key);
    value.u8(VALUE_VERSION);
    write_value(&mut value);
    (Bytes::from(key.finish().concat()), Bytes::from(value.finish().concat()))
}

pub(crate) fn encode(groups: &Groups) -> Vec<SnapshotPair> {
    let mut pairs = Vec::new();
    for (id, group) in groups.iter() {
        pairs.push(pair(
            GROUP_KEY_TAG,
            id,
            |_| (),
            |out| {
                out.i64(group.since_ms);
                out.u8(u8::from(group.generation.is_some()));
                group.generation.iter().for_each(|generation| codec::put_generation(out, generation));
            },
        ));
        if group.must_rebalance {
            pairs.push(pair(MUST_REBALANCE_KEY_TAG, id, |_| (), |_| ()));
        }
        group.consumer.iter().for_each(|group| encode_consumer(id, group, &mut pairs));
        group.streams.iter().for_each(|group| encode_streams(id, group, &mut pairs));
        for (topic, offsets) in &group.offsets {
            pairs.push(pair(
                OFFSETS_KEY_TAG,
                id,
                |key| codec::put_text(key, topic.as_str()),
                |out| {
                    codec::put_count(out, offsets.len());
                    for (partition, offset) in offsets {
                        out.i32(*partition);
                        codec::put_offset(out, offset);
                    }
                },
            ));
        }
    }
    groups.share_groups().for_each(|(id, group)| encode_share(id, group, &mut pairs));
    groups.transactional.encode(|group, producer, has_ranks, write| {
        let kind = if has_ranks { RANKED_OFFSETS_KEY_TAG } else { TRANSACTIONAL_OFFSETS_KEY_TAG };
        pairs.push(pair(kind, group, |key| key.i64(producer), write));
    });
    pairs.sort();
    pairs
}

fn encode_consumer(id: &GroupId, group: &ConsumerGroup, pairs: &mut Vec<SnapshotPair>) {
    use consumer::codec::{put_header, put_member, put_names, put_pattern};
    pairs.push(pair(CONSUMER_GROUP_KEY_TAG, id, |_| (), |out| put_header(out, &group.header)));
    for (name, member) in group.members() {
        let full_state = MemberChange::between(None, member).expect("a member differs from none");
        pairs.push(pair(
            CONSUMER_MEMBER_KEY_TAG,
            id,
            |key| codec::put_text(key, name.as_str()),
            |out| put_member(out, &full_state),
        ));
    }
    for (pattern, names) in &group.matches {
        pairs.push(pair(
            PATTERN_MATCHES_KEY_TAG,
            id,
            |key| put_pattern(key, pattern),
            |out| put_names(out, names),
        ));
    }
}

fn encode_streams(id: &GroupId, group: &StreamsGroup, pairs: &mut Vec<SnapshotPair>) {
    use streams::codec::{put_header, put_member, put_topology};
    let put_group = |out: &mut PayloadWriter| {
        put_header(out, &group.header);
        codec::put_option(out, group.topology().map(Arc::as_ref), put_topology);
    };
    pairs.push(pair(STREAMS_GROUP_KEY_TAG, id, |_| (), put_group));
    for (name, member) in group.members() {
        let full_state = StreamsMemberChange::between(&StreamsMember::default(), member);
        pairs.push(pair(
            STREAMS_MEMBER_KEY_TAG,
            id,
            |key| codec::put_text(key, name.as_str()),
            |out| put_member(out, &full_state),
        ));
    }
}

fn encode_share(id: &GroupId, group: &ShareGroup, pairs: &mut Vec<SnapshotPair>) {
    use share::codec::{put_member, put_window};
    record_format_level_use(FormatLevel::SHARE_GROUPS);
    pairs.push(pair(SHARE_GROUP_KEY_TAG, id, |_| (), |out| out.i32(group.epoch)));
    for (name, member) in group.members() {
        pairs.push(pair(
            SHARE_MEMBER_KEY_TAG,
            id,
            |key| codec::put_text(key, name.as_str()),
            |out| put_member(out, member),
        ));
    }
    for (topic, state) in group.topics() {
        pairs.push(pair(
            SHARE_TOPIC_KEY_TAG,
            id,
            |key| key.raw(&topic.0),
            |out| out.i32(state.initial_partition_count),
        ));
        for (index, window) in state.windows() {
            let partition = PartitionId { topic, index }.to_bytes();
            pairs.push(pair(
                SHARE_WINDOW_KEY_TAG,
                id,
                |key| key.raw(&partition),
                |out| put_window(out, window),
            ));
        }
    }
}

pub(crate) fn restore(groups: &mut Groups, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
    let (mut key, mut input) = (PayloadReader::new(key), PayloadReader::new(value));
    let (kind, id) = (key.u8()?, codec::text::<GroupId>(&mut key)?);
    if input.u8()? != VALUE_VERSION {
        return Err(Corrupt::Unknown("a group snapshot of an unknown version"));
    }
    match kind {
        GROUP_KEY_TAG => {
            let since_ms = input.i64()?;
            let generation = match input.u8()? {
                0 => None,
                1 => Some(Arc::new(codec::generation(&mut input)?)),
                _ => return Err(Corrupt::Malformed("an invalid presence flag of a generation")),
            };
            let group = group(groups, id);
            group.since_ms = since_ms;
            group.generation = generation;
        }
        OFFSETS_KEY_TAG => {
            let topic = codec::topic(&mut key)?;
            let count = input.count(41)?;
            let offsets = (0..count).map(|_| Ok((input.i32()?, Arc::new(codec::offset(&mut input)?))));
            let offsets = offsets.collect::<Result<TopicOffsets, Corrupt>>()?;
            group(groups, id).offsets.insert(topic, offsets);
        }
        TRANSACTIONAL_OFFSETS_KEY_TAG => groups.transactional.restore(id, key.i64()?, false, &mut input)?,
        RANKED_OFFSETS_KEY_TAG => groups.transactional.restore(id, key.i64()?, true, &mut input)?,
        CONSUMER_GROUP_KEY_TAG => consumer_group(groups, id).header = consumer::codec::header(&mut input)?,
        CONSUMER_MEMBER_KEY_TAG => {
            let member = codec::text::<MemberId>(&mut key)?;
            consumer_group(groups, id).change_member(&member, &consumer::codec::member(&mut input)?);
        }
        PATTERN_MATCHES_KEY_TAG => {
            let pattern = consumer::codec::pattern(&mut key)?;
            consumer_group(groups, id).set_matches(&pattern, &consumer::codec::names(&mut input)?);
        }
        STREAMS_GROUP_KEY_TAG => {
            let group = streams_group(groups, id);
            group.header = streams::codec::header(&mut input)?;
            if let Some(topology) = codec::option(&mut input, streams::codec::topology)? {
                group.set_topology(topology);
            }
        }
        STREAMS_MEMBER_KEY_TAG => {
            let member = codec::text::<MemberId>(&mut key)?;
            streams_group(groups, id).change_member(&member, &streams::codec::member(&mut input)?);
        }
        MUST_REBALANCE_KEY_TAG => group(groups, id).must_rebalance = true,
        SHARE_GROUP_KEY_TAG => groups.share_group_mut(id).epoch = input.i32()?,
        SHARE_MEMBER_KEY_TAG => {
            groups
                .share_group_mut(id)
                .members
                .insert(codec::text(&mut key)?, share::codec::member(&mut input)?);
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
            let PartitionId { topic, index } = PartitionId::from_bytes(key.array()?);
            let window = Arc::new(share::codec::window(&mut input)?);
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
