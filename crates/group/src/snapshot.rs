//! The persisted form of the groups in snapshots, version 1: one pair a group, one a group's topic, and one for each
//! producer that commits a group's offsets in transactions. A consumer group has one more, and one for each member and pattern.
//! Keys are a kind, the group with its length, and the topic, producer, member or pattern.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, Pair, PayloadReader, PayloadWriter};

use crate::{
    ConsumerGroup, Group, GroupId, Groups, MemberId, codec,
    consumer::{self, MemberChange},
    state::TopicOffsets,
};

const VERSION: u8 = 1;
const GROUP: u8 = 0;
const OFFSETS: u8 = 1;
const TRANSACTIONAL: u8 = 2;
/// These four since format level 2.
const CONSUMER: u8 = 3;
const MEMBER: u8 = 4;
const MATCHES: u8 = 5;
const MUST_REBALANCE: u8 = 6;

fn pair(
    kind: u8,
    group: &GroupId,
    rest: impl FnOnce(&mut PayloadWriter),
    write: impl FnOnce(&mut PayloadWriter),
) -> Pair {
    let (mut key, mut value) = (PayloadWriter::default(), PayloadWriter::default());
    key.u8(kind);
    codec::put_text(&mut key, group.as_str());
    rest(&mut key);
    value.u8(VERSION);
    write(&mut value);
    (Bytes::from(key.finish().concat()), Bytes::from(value.finish().concat()))
}

pub(crate) fn encode(groups: &Groups) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for (id, group) in groups.iter() {
        pairs.push(pair(
            GROUP,
            id,
            |_| (),
            |out| {
                out.i64(group.since_ms);
                out.u8(u8::from(group.generation.is_some()));
                group.generation.iter().for_each(|generation| codec::put_generation(out, generation));
            },
        ));
        if group.must_rebalance {
            pairs.push(pair(MUST_REBALANCE, id, |_| (), |_| ()));
        }
        group.consumer.iter().for_each(|group| encode_consumer(id, group, &mut pairs));
        for (topic, offsets) in &group.offsets {
            pairs.push(pair(
                OFFSETS,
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
    groups.transactional.encode(|group, producer, write| {
        pairs.push(pair(TRANSACTIONAL, group, |key| key.i64(producer), write));
    });
    pairs.sort();
    pairs
}

fn encode_consumer(id: &GroupId, group: &ConsumerGroup, pairs: &mut Vec<Pair>) {
    use consumer::codec::{put_header, put_member, put_names, put_pattern};
    pairs.push(pair(CONSUMER, id, |_| (), |out| put_header(out, &group.header)));
    for (name, member) in group.members() {
        let whole = MemberChange::between(None, member).expect("a member differs from none");
        pairs.push(pair(
            MEMBER,
            id,
            |key| codec::put_text(key, name.as_str()),
            |out| put_member(out, &whole),
        ));
    }
    for (pattern, names) in &group.matches {
        pairs.push(pair(MATCHES, id, |key| put_pattern(key, pattern), |out| put_names(out, names)));
    }
}

pub(crate) fn restore(groups: &mut Groups, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
    let (mut key, mut input) = (PayloadReader::new(key), PayloadReader::new(value));
    let (kind, id) = (key.u8()?, codec::text::<GroupId>(&mut key)?);
    if input.u8()? != VERSION {
        return Err(Corrupt("a group snapshot of an unknown version"));
    }
    match kind {
        GROUP => {
            let since_ms = input.i64()?;
            let generation = match input.u8()? {
                0 => None,
                1 => Some(Arc::new(codec::generation(&mut input)?)),
                _ => return Err(Corrupt("an invalid presence flag of a generation")),
            };
            let group = group(groups, id);
            group.since_ms = since_ms;
            group.generation = generation;
        }
        OFFSETS => {
            let topic = codec::topic(&mut key)?;
            let count = input.count(41)?;
            let offsets = (0..count).map(|_| Ok((input.i32()?, Arc::new(codec::offset(&mut input)?))));
            let offsets = offsets.collect::<Result<TopicOffsets, Corrupt>>()?;
            group(groups, id).offsets.insert(topic, offsets);
        }
        TRANSACTIONAL => groups.transactional.restore(id, key.i64()?, &mut input)?,
        CONSUMER => consumer_group(groups, id).header = consumer::codec::header(&mut input)?,
        MEMBER => {
            let member = codec::text::<MemberId>(&mut key)?;
            consumer_group(groups, id).change_member(&member, &consumer::codec::member(&mut input)?);
        }
        MATCHES => {
            let pattern = consumer::codec::pattern(&mut key)?;
            consumer_group(groups, id).set_matches(&pattern, &consumer::codec::names(&mut input)?);
        }
        MUST_REBALANCE => group(groups, id).must_rebalance = true,
        _ => return Err(Corrupt("an unknown kind of group snapshot")),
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
