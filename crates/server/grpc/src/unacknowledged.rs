//! Tracks the messages that were sent to a group member and are not acknowledged yet. The group's committed offset stays at the first such
//! message.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;

#[derive(Debug, Default)]
pub(crate) struct UnacknowledgedMessages(BTreeMap<TopicPartition, PartitionProgress>);

#[derive(Debug, Default)]
struct PartitionProgress {
    sent: BTreeSet<i64>,
    /// The offset after the last message that was sent.
    next: i64,
}

impl PartitionProgress {
    fn committable_offset(&self) -> i64 {
        self.sent.first().copied().unwrap_or(self.next)
    }
}

impl UnacknowledgedMessages {
    /// Records that the messages at `offsets` were sent, and that reading continues at `next`. Returns the offset to commit.
    pub(crate) fn record_sent(
        &mut self,
        topic_partition: &TopicPartition,
        offsets: impl Iterator<Item = i64>,
        next: i64,
    ) -> i64 {
        let partition = self.0.entry(topic_partition.clone()).or_default();
        let mut offsets = offsets.peekable();
        // Tracked offsets at or above the new ones exist only if the topic was deleted and recreated. Drop them.
        let _ = partition.sent.split_off(&offsets.peek().copied().unwrap_or(next));
        partition.sent.extend(offsets);
        partition.next = next;
        partition.committable_offset()
    }

    /// Acknowledges a message and, if `cumulative` is set, all earlier ones. Returns the offset to commit, or `None` if nothing was sent
    /// from this partition.
    pub(crate) fn acknowledge(
        &mut self,
        topic_partition: &TopicPartition,
        offset: i64,
        cumulative: bool,
    ) -> Option<i64> {
        let partition = self.0.get_mut(topic_partition)?;
        match cumulative {
            true => partition.sent = partition.sent.split_off(&offset.saturating_add(1)),
            false => drop(partition.sent.remove(&offset)),
        }
        Some(partition.committable_offset())
    }

    /// Drops all tracked messages when the assignment changes. Unacknowledged messages are redelivered to each partition's new owner.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn count(&self) -> usize {
        self.0.values().map(|partition| partition.sent.len()).sum()
    }
}

#[cfg(test)]
#[test]
fn commit_offset_is_the_first_unacknowledged_message() {
    let (mut all, topic_partition) = (UnacknowledgedMessages::default(), TopicPartition::new("t", 0));
    assert_eq!(all.acknowledge(&topic_partition, 1, false), None);
    // Offset 6 is a transaction marker.
    assert_eq!(all.record_sent(&topic_partition, [4, 5, 7, 8].into_iter(), 9), 4);
    assert_eq!(all.acknowledge(&topic_partition, 5, false), Some(4));
    assert_eq!((all.acknowledge(&topic_partition, 4, false), all.count()), (Some(7), 2));
    assert_eq!(all.acknowledge(&topic_partition, 8, true), Some(9));
    assert_eq!(all.record_sent(&topic_partition, [].into_iter(), 12), 12);
    // The topic is recreated and restarts at offset 0.
    assert_eq!(
        (
            all.record_sent(&topic_partition, [12, 13].into_iter(), 14),
            all.record_sent(&topic_partition, [0].into_iter(), 1)
        ),
        (12, 0)
    );
}
