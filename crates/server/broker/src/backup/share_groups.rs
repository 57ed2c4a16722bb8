//! Exports and imports the progress of share groups: their start offsets, and the completed ranges above them. Records that are acquired,
//! or that wait to be written to a dead-letter topic, are restored as undelivered.

use std::ops::Range;

use klamm_api::backup::{self as api, Failure};
use klamm_group::{DeliveryWindow, ShareGroup, ShareOperation, ShareTopic};
use klamm_model::{Offset, PartitionId, TopicId};
use klamm_protocol::ErrorCode;

use super::topic_id;
use crate::BackupService;

/// A record in the group shard's journal is full once its partitions and ranges together reach this number.
const RANGES_PER_RECORD_MAX: usize = 16_384;

/// A partition, its share start offset, and the completed offset ranges above that.
type PartitionProgress = (PartitionId, Offset, Vec<Range<Offset>>);

pub(super) fn export(group: &ShareGroup) -> Vec<api::ShareTopic> {
    group.topics().map(|(id, topic)| export_topic(id, topic)).collect()
}

fn export_topic(id: TopicId, topic: &ShareTopic) -> api::ShareTopic {
    api::ShareTopic {
        topic_id: id.0.to_vec(),
        first_count: topic.initial_partition_count(),
        partitions: topic.windows().map(|(index, window)| export_share_partition(index, window)).collect(),
    }
}

fn export_share_partition(index: i32, window: &DeliveryWindow) -> api::SharePartition {
    let done = window.done().map(|done| api::OffsetRange { start: done.start, end: done.end });
    api::SharePartition { index, start: window.start(), done: done.collect() }
}

pub(super) async fn import(
    service: &BackupService,
    group: &str,
    topics: &[api::ShareTopic],
) -> Result<(), Failure> {
    let all = positions(service, group, topics)?;
    for batch in split_into_journal_records(all) {
        if let Err((code, reason)) =
            service.shares.call_share_coordinator(group, ShareOperation::SetOffsets(batch)).await
        {
            // A member that joined just before the restore is removed once its session expires, so a retry can succeed.
            let retriable = [
                ErrorCode::NOT_COORDINATOR,
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                ErrorCode::NON_EMPTY_GROUP,
            ];
            let message = format!("share group {group}: {}", reason.unwrap_or_else(|| code.to_string()));
            return Err(Failure { message, is_retriable: retriable.contains(&code) });
        }
    }
    Ok(())
}

fn positions(
    service: &BackupService,
    group: &str,
    topics: &[api::ShareTopic],
) -> Result<Vec<PartitionProgress>, Failure> {
    let (image, mut all) = (service.local_shards.image.load(), Vec::new());
    for topic in topics {
        for partition in &topic.partitions {
            let id = PartitionId { topic: topic_id(&topic.topic_id)?, index: partition.index };
            // The state machine would silently skip an unknown partition.
            if image.partition(id).is_none() {
                return Err(Failure::retriable(format!("this broker lacks a topic of share group {group}")));
            }
            if !has_ascending_ranges(partition) {
                return Err(Failure::fatal(format!("the offsets of share group {group} are malformed")));
            }
            let done: Vec<_> = partition.done.iter().map(|done| done.start..done.end).collect();
            all.push((id, partition.start, done));
        }
    }
    Ok(all)
}

/// Whether the ranges are non-empty, disjoint, and ascending from the start offset. A record with other ranges could be written, but not
/// replayed.
fn has_ascending_ranges(partition: &api::SharePartition) -> bool {
    let follows =
        |at: Offset, done: &api::OffsetRange| (at <= done.start && done.start < done.end).then_some(done.end);
    partition.start >= 0 && partition.done.iter().try_fold(partition.start, follows).is_some()
}

fn split_into_journal_records(positions: Vec<PartitionProgress>) -> Vec<Vec<PartitionProgress>> {
    let (mut batches, mut batch, mut ranges) = (Vec::new(), Vec::new(), 0_usize);
    for position in positions {
        if ranges >= RANGES_PER_RECORD_MAX {
            batches.push(std::mem::take(&mut batch));
            ranges = 0;
        }
        ranges += 1 + position.2.len();
        batch.push(position);
    }
    batches.push(batch);
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_ascend_from_the_start_offset() {
        let check = |start: Offset, done: &[(Offset, Offset)]| {
            let done = done.iter().map(|&(start, end)| api::OffsetRange { start, end }).collect();
            has_ascending_ranges(&api::SharePartition { index: 0, start, done })
        };
        assert!(check(0, &[]) && check(3, &[(5, 7), (7, 9)]));
        assert!(!check(-1, &[]) && !check(6, &[(5, 7)]) && !check(3, &[(5, 5)]));
        assert!(!check(3, &[(5, 8), (7, 9)]));
    }

    #[test]
    fn many_partitions_take_several_records() {
        let id = PartitionId { topic: TopicId([1; 16]), index: 0 };
        let positions: Vec<PartitionProgress> = vec![(id, 0, Vec::new()); RANGES_PER_RECORD_MAX + 1];
        let sizes: Vec<usize> = split_into_journal_records(positions).iter().map(Vec::len).collect();
        assert_eq!(sizes, [RANGES_PER_RECORD_MAX, 1]);
    }
}
