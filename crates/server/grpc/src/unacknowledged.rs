//! What a member of a group was sent, and has not acknowledged yet. The group goes on at the first such message.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;

#[derive(Debug, Default)]
pub(crate) struct Unacknowledged(BTreeMap<TopicPartition, Partition>);

#[derive(Debug, Default)]
struct Partition {
    sent: BTreeSet<i64>,
    /// The offset after all that was sent.
    next: i64,
}

impl Partition {
    fn position(&self) -> i64 {
        self.sent.first().copied().unwrap_or(self.next)
    }
}

impl Unacknowledged {
    /// Messages were sent, up to `next`. Gives where the group goes on.
    pub(crate) fn sent(&mut self, of: &TopicPartition, offsets: impl Iterator<Item = i64>, next: i64) -> i64 {
        let partition = self.0.entry(of.clone()).or_default();
        let mut offsets = offsets.peekable();
        // The topic was deleted and made again if there are any of these.
        let _ = partition.sent.split_off(&offsets.peek().copied().unwrap_or(next));
        partition.sent.extend(offsets);
        partition.next = next;
        partition.position()
    }

    /// A message was handled, and all before it if `cumulative`. Gives where the group goes on; None for a partition of which nothing was sent.
    pub(crate) fn acknowledge(&mut self, of: &TopicPartition, offset: i64, cumulative: bool) -> Option<i64> {
        let partition = self.0.get_mut(of)?;
        match cumulative {
            true => partition.sent = partition.sent.split_off(&offset.saturating_add(1)),
            false => drop(partition.sent.remove(&offset)),
        }
        Some(partition.position())
    }

    /// Other partitions are the member's now; what was not acknowledged is sent again, to whoever has it.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }

    pub(crate) fn count(&self) -> usize {
        self.0.values().map(|partition| partition.sent.len()).sum()
    }
}

#[cfg(test)]
#[test]
fn the_group_goes_on_at_the_first_that_is_missing() {
    let (mut all, of) = (Unacknowledged::default(), TopicPartition::new("t", 0));
    assert_eq!(all.acknowledge(&of, 1, false), None);
    // Offset 6 is a marker of a transaction.
    assert_eq!(all.sent(&of, [4, 5, 7, 8].into_iter(), 9), 4);
    assert_eq!(all.acknowledge(&of, 5, false), Some(4));
    assert_eq!((all.acknowledge(&of, 4, false), all.count()), (Some(7), 2));
    assert_eq!(all.acknowledge(&of, 8, true), Some(9));
    assert_eq!(all.sent(&of, [].into_iter(), 12), 12);
    // The topic begins anew.
    assert_eq!((all.sent(&of, [12, 13].into_iter(), 14), all.sent(&of, [0].into_iter(), 1)), (12, 0));
}
