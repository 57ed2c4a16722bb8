//! The persisted form of consumer groups, in records and snapshots (format level 2). Partitions are listed by topic.

use std::sync::Arc;

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, PartitionId, TopicId, record_format_level_use};

use super::{
    Assignor, ClassicMember, ConsumerChange, GroupHeader, MemberChange, MemberProfile, MemberProgress,
    MemberState, PartitionEpochs, Partitions, Pattern, TopicNames,
};
use crate::{
    Protocol,
    codec::{Decoded, list, option, put_count, put_option, put_text, text},
};

fn put_assignor(out: &mut PayloadWriter, assignor: Assignor) {
    out.u8(match assignor {
        Assignor::Uniform => 0,
        Assignor::Range => 1,
    });
}

fn assignor(input: &mut PayloadReader) -> Decoded<Assignor> {
    match input.u8()? {
        0 => Ok(Assignor::Uniform),
        1 => Ok(Assignor::Range),
        _ => Err(Corrupt::Unknown("an unknown assignor")),
    }
}

pub(crate) fn put_header(out: &mut PayloadWriter, header: &GroupHeader) {
    record_format_level_use(FormatLevel::CONSUMER_GROUPS);
    out.i32(header.epoch);
    out.i32(header.assignment_epoch);
    out.i64(header.assigned_ms);
    put_assignor(out, header.assignor);
    out.u64(header.topics_hash);
}

pub(crate) fn header(input: &mut PayloadReader) -> Decoded<GroupHeader> {
    Ok(GroupHeader {
        epoch: input.i32()?,
        assignment_epoch: input.i32()?,
        assigned_ms: input.i64()?,
        assignor: assignor(input)?,
        topics_hash: input.u64()?,
    })
}

pub(crate) fn put_names(out: &mut PayloadWriter, names: &TopicNames) {
    put_count(out, names.len());
    names.iter().for_each(|name| put_text(out, name));
}

pub(crate) fn names(input: &mut PayloadReader) -> Decoded<TopicNames> {
    list(input, 4, text::<Arc<str>>).map(Arc::new)
}

pub(crate) fn put_pattern(out: &mut PayloadWriter, pattern: &Pattern) {
    put_text(out, &pattern.regex);
    put_text(out, &pattern.subscriber);
}

pub(crate) fn pattern(input: &mut PayloadReader) -> Decoded<Pattern> {
    Ok(Pattern { regex: text(input)?, subscriber: text(input)? })
}

fn put_by_topic<'a, T: Copy>(
    out: &mut PayloadWriter,
    partitions: impl Iterator<Item = (&'a PartitionId, T)>,
    put: impl Fn(&mut PayloadWriter, T),
) {
    let partitions: Vec<_> = partitions.collect();
    let topics = || partitions.chunk_by(|a, b| a.0.topic == b.0.topic);
    put_count(out, topics().count());
    for topic in topics() {
        out.raw(&topic[0].0.topic.0);
        put_count(out, topic.len());
        for (partition, value) in topic {
            out.i32(partition.index);
            put(out, *value);
        }
    }
}

fn by_topic<T>(
    input: &mut PayloadReader,
    read: impl Fn(&mut PayloadReader) -> Decoded<T>,
) -> Decoded<Vec<(PartitionId, T)>> {
    let mut partitions = Vec::new();
    for _ in 0..input.count(20)? {
        let topic = TopicId(input.array()?);
        for _ in 0..input.count(4)? {
            partitions.push((PartitionId { topic, index: input.i32()? }, read(input)?));
        }
    }
    Ok(partitions)
}

fn put_partition_epochs(out: &mut PayloadWriter, held: &PartitionEpochs) {
    put_by_topic(out, held.iter(), |out, epoch| out.i32(*epoch));
}

fn decode_partition_epochs(input: &mut PayloadReader) -> Decoded<PartitionEpochs> {
    by_topic(input, PayloadReader::i32).map(PartitionEpochs::from_iter)
}

pub(crate) fn put_partitions(out: &mut PayloadWriter, partitions: &Partitions) {
    put_by_topic(out, partitions.iter().map(|partition| (partition, ())), |_, ()| ());
}

pub(crate) fn partitions(input: &mut PayloadReader) -> Decoded<Partitions> {
    Ok(by_topic(input, |_| Ok(()))?.into_iter().map(|(partition, ())| partition).collect())
}

fn put_classic(out: &mut PayloadWriter, classic: &ClassicMember) {
    out.i32(classic.session_timeout_ms);
    put_count(out, classic.protocols.len());
    for protocol in &classic.protocols {
        put_text(out, &protocol.name);
        out.bytes(&protocol.metadata);
    }
}

fn classic(input: &mut PayloadReader) -> Decoded<ClassicMember> {
    Ok(ClassicMember {
        session_timeout_ms: input.i32()?,
        protocols: list(input, 8, |input| Ok(Protocol { name: text(input)?, metadata: input.bytes()? }))?,
    })
}

fn put_profile(out: &mut PayloadWriter, profile: &MemberProfile) {
    put_option(out, profile.instance.as_ref().map(|instance| instance.as_str()), put_text);
    put_option(out, profile.rack.as_deref(), put_text);
    put_text(out, &profile.client_id);
    put_text(out, &profile.client_host);
    out.i32(profile.rebalance_timeout_ms);
    put_names(out, &profile.topics);
    put_option(out, profile.pattern.as_ref(), put_pattern);
    put_option(out, profile.assignor, put_assignor);
    put_option(out, profile.classic.as_ref(), put_classic);
}

fn profile(input: &mut PayloadReader) -> Decoded<MemberProfile> {
    Ok(MemberProfile {
        instance: option(input, text)?,
        rack: option(input, text)?,
        client_id: text(input)?,
        client_host: text(input)?,
        rebalance_timeout_ms: input.i32()?,
        topics: names(input)?,
        pattern: option(input, pattern)?,
        assignor: option(input, assignor)?,
        classic: option(input, classic)?,
    })
}

pub(crate) fn put_member_state(out: &mut PayloadWriter, state: MemberState) {
    out.u8(match state {
        MemberState::Stable => 0,
        MemberState::Unrevoked => 1,
        MemberState::Unreleased => 2,
    });
}

pub(crate) fn member_state(input: &mut PayloadReader) -> Decoded<MemberState> {
    Ok(match input.u8()? {
        0 => MemberState::Stable,
        1 => MemberState::Unrevoked,
        2 => MemberState::Unreleased,
        _ => return Err(Corrupt::Unknown("an unknown state of a member")),
    })
}

fn put_progress(out: &mut PayloadWriter, progress: &MemberProgress) {
    out.i32(progress.epoch);
    out.i32(progress.previous_epoch);
    put_member_state(out, progress.state);
    put_partition_epochs(out, &progress.assigned);
    put_partition_epochs(out, &progress.revoking);
}

fn progress(input: &mut PayloadReader) -> Decoded<MemberProgress> {
    let (epoch, previous_epoch) = (input.i32()?, input.i32()?);
    let state = member_state(input)?;
    Ok(MemberProgress {
        epoch,
        previous_epoch,
        state,
        assigned: decode_partition_epochs(input)?,
        revoking: decode_partition_epochs(input)?,
    })
}

pub(crate) fn put_member(out: &mut PayloadWriter, member: &MemberChange) {
    put_option(out, member.profile.as_deref(), put_profile);
    put_option(out, member.progress.as_deref(), put_progress);
    put_option(out, member.target.as_deref(), put_partitions);
}

pub(crate) fn member(input: &mut PayloadReader) -> Decoded<MemberChange> {
    Ok(MemberChange {
        profile: option(input, profile)?.map(Arc::new),
        progress: option(input, progress)?.map(Arc::new),
        target: option(input, partitions)?.map(Arc::new),
    })
}

pub(crate) fn put_change(out: &mut PayloadWriter, change: &ConsumerChange) {
    put_header(out, &change.header);
    put_count(out, change.removed.len());
    change.removed.iter().for_each(|id| put_text(out, id.as_str()));
    put_count(out, change.members.len());
    for (id, member) in &change.members {
        put_text(out, id.as_str());
        put_member(out, member);
    }
    put_count(out, change.matches.len());
    for (pattern, names) in &change.matches {
        put_pattern(out, pattern);
        put_names(out, names);
    }
}

pub(crate) fn change(input: &mut PayloadReader) -> Decoded<ConsumerChange> {
    Ok(ConsumerChange {
        header: header(input)?,
        removed: list(input, 4, text::<crate::MemberId>)?,
        members: list(input, 7, |input| Ok((text(input)?, member(input)?)))?,
        matches: list(input, 12, |input| Ok((pattern(input)?, names(input)?)))?,
    })
}
