//! The persisted form of consumer groups, in records and snapshots. Partitions are listed by topic.

use std::sync::Arc;

use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, codec};
use klamm_model::{PartitionId, TopicId};

use super::{
    Assignor, ClassicMember, ConsumerChange, GroupHeader, MemberChange, MemberProfile, MemberProgress,
    MemberState, PartitionEpochs, Partitions, Pattern,
};
use crate::{Protocol, codec::GroupFormat};

codec! {
    in GroupFormat;
    struct ConsumerChange { header, removed, members, matches }
    struct GroupHeader { epoch, assignment_epoch, assigned_ms, assignor, topics_hash }
    struct MemberChange { profile, progress, target as ByTopic }
    struct MemberProfile {
        instance, rack, client_id, client_host, rebalance_timeout_ms, topics, pattern, assignor, classic,
    }
    struct MemberProgress { epoch, previous_epoch, state, assigned as ByTopic, revoking as ByTopic }
    struct Pattern { regex, subscriber }
    struct ClassicMember { session_timeout_ms, protocols }
    struct Protocol { name, metadata }
    enum Assignor {
        0 => Uniform,
        1 => Range,
    } else Corrupt::Unknown("an unknown assignor");
    enum MemberState {
        0 => Stable,
        1 => Unrevoked,
        2 => Unreleased,
    } else Corrupt::Unknown("an unknown state of a member");
}

/// The adapter of partitions that are listed by topic.
pub(crate) enum ByTopic {}

fn put_by_topic<'a, T: Codec<GroupFormat> + 'a>(
    out: &mut PayloadWriter,
    partitions: impl Iterator<Item = (&'a PartitionId, &'a T)>,
) {
    let partitions: Vec<_> = partitions.collect();
    let topics = || partitions.chunk_by(|a, b| a.0.topic == b.0.topic);
    out.count(topics().count());
    for topic in topics() {
        out.raw(&topic[0].0.topic.0);
        out.count(topic.len());
        for (partition, value) in topic {
            out.i32(partition.index);
            GroupFormat::put(out, *value);
        }
    }
}

fn get_by_topic<T: Codec<GroupFormat>>(input: &mut PayloadReader) -> Result<Vec<(PartitionId, T)>, Corrupt> {
    let mut partitions = Vec::new();
    for _ in 0..input.count(20)? {
        let topic = TopicId(input.array()?);
        for _ in 0..input.count(4)? {
            partitions.push((PartitionId { topic, index: input.i32()? }, T::get(input)?));
        }
    }
    Ok(partitions)
}

impl Codec<ByTopic> for PartitionEpochs {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        put_by_topic(out, self.iter());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        get_by_topic(input).map(Self::from_iter)
    }
}

impl Codec<ByTopic> for Partitions {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        put_by_topic(out, self.iter().map(|partition| (partition, &())));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(get_by_topic(input)?.into_iter().map(|(partition, ())| partition).collect())
    }
}

impl Codec<ByTopic> for Option<Arc<Partitions>> {
    fn put(&self, out: &mut PayloadWriter) {
        out.u8(self.is_some().into());
        self.iter().for_each(|partitions| Codec::<ByTopic>::put(partitions, out));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        GroupFormat::flag(input.u8()?)?.then(|| Codec::<ByTopic>::get(input)).transpose()
    }
}
