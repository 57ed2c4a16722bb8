//! Fits share groups to a cut. Pure.
//!
//! Invariant: no offset from the end of a log on counts as done. The restored cluster gives those offsets to new records.

use std::collections::BTreeMap;

use klamm_backup_api::{Group, LogEnd, PartitionKey, SharePartition, ShareTopic, Topic};

/// Drops deleted topics, and those without start offsets. Returns notes about the start offsets that were lowered.
pub(super) fn fit(
    groups: &mut [Group],
    topics: &[Topic],
    ends: &BTreeMap<PartitionKey, LogEnd>,
) -> Vec<String> {
    let by_id: BTreeMap<&[u8], &Topic> = topics.iter().map(|topic| (topic.id.as_slice(), topic)).collect();
    let mut notes = Vec::new();
    for Group { name, share_topics, .. } in groups {
        share_topics.retain_mut(|shared| {
            let Some(topic) = by_id.get(shared.topic_id.as_slice()).copied() else { return false };
            notes.extend(fit_topic(name, shared, topic, ends));
            !shared.partitions.is_empty()
        });
    }
    notes
}

fn fit_topic(
    group: &str,
    shared: &mut ShareTopic,
    topic: &Topic,
    ends: &BTreeMap<PartitionKey, LogEnd>,
) -> Vec<String> {
    let mut known: BTreeMap<i32, SharePartition> =
        std::mem::take(&mut shared.partitions).into_iter().map(|one| (one.index, one)).collect();
    let mut notes = Vec::new();
    for index in 0..topic.partitions {
        let Some(log) = ends.get(&PartitionKey { topic_id: topic.id.clone(), index }) else { continue };
        let mut partition = match known.remove(&index) {
            Some(partition) => partition,
            // The restored group can't tell that this partition was added later, and would apply `share.auto.offset.reset`.
            None if index >= shared.first_count => {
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
        shared.partitions.push(partition);
    }
    notes
}

#[cfg(test)]
mod tests {
    use klamm_backup_api::OffsetRange;

    use super::*;

    fn at(index: i32, start: i64, done: &[(i64, i64)]) -> SharePartition {
        SharePartition {
            index,
            start,
            done: done.iter().map(|&(start, end)| OffsetRange { start, end }).collect(),
        }
    }

    /// What stays of a topic in a cut that has only `t`: the id 1, and three partitions with the offsets 2 to 9.
    fn fitted(
        id: u8,
        first_count: i32,
        partitions: Vec<SharePartition>,
    ) -> (Vec<SharePartition>, Vec<String>) {
        let topics = [Topic { name: "t".to_owned(), id: vec![1; 16], partitions: 3, ..Topic::default() }];
        let log = LogEnd { start: 2, end: 10, ..LogEnd::default() };
        let ends: BTreeMap<PartitionKey, LogEnd> =
            (0..3).map(|index| (PartitionKey { topic_id: vec![1; 16], index }, log.clone())).collect();
        let share_topics = vec![ShareTopic { topic_id: vec![id; 16], first_count, partitions }];
        let mut groups = [Group { name: "g".to_owned(), share_topics, ..Group::default() }];
        let notes = fit(&mut groups, &topics, &ends);
        let [Group { share_topics, .. }] = groups;
        (share_topics.into_iter().flat_map(|topic| topic.partitions).collect(), notes)
    }

    #[test]
    fn nothing_past_the_end_is_done() {
        let (partitions, notes) =
            fitted(1, 3, vec![at(0, 3, &[(4, 5), (8, 12), (13, 14)]), at(1, 11, &[(12, 13)])]);
        assert_eq!(partitions, [at(0, 3, &[(4, 5), (8, 10)]), at(1, 10, &[])]);
        assert_eq!(notes, ["share group g starts at 11, beyond the end of t[1]; the backup has 10"]);
    }

    #[test]
    fn an_added_partition_starts_with_its_log() {
        assert_eq!(fitted(1, 1, vec![at(1, 5, &[])]).0, [at(1, 5, &[]), at(2, 2, &[])]);
    }

    #[test]
    fn a_deleted_topic_is_dropped() {
        assert!(fitted(2, 1, vec![at(0, 5, &[])]).0.is_empty());
    }
}
