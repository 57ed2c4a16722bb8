//! Clamps the state of share groups to the log ends of a cut. This module does no I/O.
//!
//! Invariant: no offset at or beyond the end of a log is marked as done, because the restored cluster assigns those offsets to new records.

use std::collections::BTreeMap;

use klamm_api::backup::{Group, LogBounds, PartitionKey, SharePartition, ShareTopic, Topic};

/// Clamps the share groups' offsets to `ends`, and drops topics that were deleted or have no start offsets. Returns a note for each start
/// offset that was lowered.
pub(super) fn clamp_to_cut(
    groups: &mut [Group],
    topics: &[Topic],
    ends: &BTreeMap<PartitionKey, LogBounds>,
) -> Vec<String> {
    let by_id: BTreeMap<&[u8], &Topic> = topics.iter().map(|topic| (topic.id.as_slice(), topic)).collect();
    let mut notes = Vec::new();
    for Group { name, share_topics, .. } in groups {
        share_topics.retain_mut(|share_topic| {
            let Some(topic) = by_id.get(share_topic.topic_id.as_slice()).copied() else { return false };
            notes.extend(clamp_topic(name, share_topic, topic, ends));
            !share_topic.partitions.is_empty()
        });
    }
    notes
}

fn clamp_topic(
    group: &str,
    share_topic: &mut ShareTopic,
    topic: &Topic,
    ends: &BTreeMap<PartitionKey, LogBounds>,
) -> Vec<String> {
    let mut by_index: BTreeMap<i32, SharePartition> = std::mem::take(&mut share_topic.partitions)
        .into_iter()
        .map(|partition| (partition.index, partition))
        .collect();
    let mut notes = Vec::new();
    for index in 0..topic.partitions {
        let Some(log) = ends.get(&PartitionKey { topic_id: topic.id.clone(), index }) else { continue };
        let mut partition = match by_index.remove(&index) {
            Some(partition) => partition,
            // Give a partition that was added later an explicit start offset. The restored group can't detect that it was added later, and
            // would apply `share.auto.offset.reset`.
            None if index >= share_topic.first_count => {
                SharePartition { index, start: log.start, done: Vec::new() }
            }
            None => continue,
        };
        if partition.start > log.end {
            let (name, start, end) = (&topic.name, partition.start, log.end);
            notes.push(format!(
                "share group {group} starts at {start}, beyond the end of {name}[{index}]; the backup has {end}"
            ));
            partition.start = end;
        }
        partition.done.retain_mut(|done| {
            done.end = done.end.min(log.end);
            done.start < done.end
        });
        share_topic.partitions.push(partition);
    }
    notes
}

#[cfg(test)]
mod tests {
    use klamm_api::backup::OffsetRange;

    use super::*;

    fn share_partition(index: i32, start: i64, done: &[(i64, i64)]) -> SharePartition {
        SharePartition {
            index,
            start,
            done: done.iter().map(|&(start, end)| OffsetRange { start, end }).collect(),
        }
    }

    /// Clamps a share group's topic to a cut, and returns the remaining partitions and the notes. The cut has only the topic `t`, with id 1
    /// and three partitions that hold offsets 2 to 9.
    fn clamped(
        id: u8,
        first_count: i32,
        partitions: Vec<SharePartition>,
    ) -> (Vec<SharePartition>, Vec<String>) {
        let topics = [Topic { name: "t".to_owned(), id: vec![1; 16], partitions: 3, ..Topic::default() }];
        let log = LogBounds { start: 2, end: 10, ..LogBounds::default() };
        let ends: BTreeMap<PartitionKey, LogBounds> =
            (0..3).map(|index| (PartitionKey { topic_id: vec![1; 16], index }, log.clone())).collect();
        let share_topics = vec![ShareTopic { topic_id: vec![id; 16], first_count, partitions }];
        let mut groups = [Group { name: "g".to_owned(), share_topics, ..Group::default() }];
        let notes = clamp_to_cut(&mut groups, &topics, &ends);
        let [Group { share_topics, .. }] = groups;
        (share_topics.into_iter().flat_map(|topic| topic.partitions).collect(), notes)
    }

    #[test]
    fn clamps_start_and_done_ranges_to_the_log_end() {
        let (partitions, notes) = clamped(
            1,
            3,
            vec![share_partition(0, 3, &[(4, 5), (8, 12), (13, 14)]), share_partition(1, 11, &[(12, 13)])],
        );
        assert_eq!(partitions, [share_partition(0, 3, &[(4, 5), (8, 10)]), share_partition(1, 10, &[])]);
        assert_eq!(notes, ["share group g starts at 11, beyond the end of t[1]; the backup has 10"]);
    }

    #[test]
    fn an_added_partition_starts_at_the_log_start() {
        assert_eq!(
            clamped(1, 1, vec![share_partition(1, 5, &[])]).0,
            [share_partition(1, 5, &[]), share_partition(2, 2, &[])]
        );
    }

    #[test]
    fn a_deleted_topic_is_dropped() {
        assert!(clamped(2, 1, vec![share_partition(0, 5, &[])]).0.is_empty());
    }
}
