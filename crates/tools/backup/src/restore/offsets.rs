//! Selects the offsets that groups have in a restored topic. No I/O.

use klamm_api::backup::{Group, GroupOffset, OffsetRange, SharePartition, ShareTopic, Topic};

/// Returns the groups with only their offsets in `topic`. Its partitions end at `ends`, and it gets the id `new_id`.
pub(super) fn groups_of(groups: &[Group], topic: &Topic, ends: &[i64], new_id: &[u8]) -> Vec<Group> {
    let end_of = |index: i32| ends.get(index as usize).copied();
    let offset = |offset: &GroupOffset| {
        let end = end_of(offset.partition).filter(|_| offset.topic == topic.name)?;
        Some(GroupOffset { topic_id: new_id.to_vec(), offset: offset.offset.min(end), ..offset.clone() })
    };
    let window = |partition: &SharePartition| {
        let end = end_of(partition.index)?;
        let done = partition.done.iter().filter(|done| done.start < end);
        let done = done.map(|done| OffsetRange { start: done.start, end: done.end.min(end) }).collect();
        Some(SharePartition { index: partition.index, start: partition.start.min(end), done })
    };
    let shared = |shared: &ShareTopic| ShareTopic {
        topic_id: new_id.to_vec(),
        first_count: shared.first_count,
        partitions: shared.partitions.iter().filter_map(window).collect(),
    };
    let group = |group: &Group| Group {
        name: group.name.clone(),
        offsets: group.offsets.iter().filter_map(offset).collect(),
        share_topics: group.share_topics.iter().filter(|one| one.topic_id == topic.id).map(shared).collect(),
        // A group that exists keeps its protocol.
        is_consumer: false,
    };
    groups
        .iter()
        .map(group)
        .filter(|group| !group.offsets.is_empty() || !group.share_topics.is_empty())
        .collect()
}
