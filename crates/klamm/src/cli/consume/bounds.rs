//! The end at which `klamm consume` stops. It is fixed at the start, so that a replay into the same topic does not read its own records.

use std::collections::BTreeMap;

use klamm_client::{Fetched, TopicPartition};

/// The end of each partition that has not been read to it yet.
#[derive(Clone)]
pub(super) struct FixedEnds(BTreeMap<TopicPartition, i64>);

impl FixedEnds {
    pub(super) fn new(ends: impl IntoIterator<Item = (TopicPartition, i64)>) -> Self {
        Self(ends.into_iter().collect())
    }

    /// Returns the ends of these partitions. One that was added since the start ends at once.
    pub(super) fn of(&self, partitions: Vec<TopicPartition>) -> Self {
        Self::new(partitions.into_iter().filter_map(|of| self.0.get(&of).copied().map(|end| (of, end))))
    }

    /// Removes the records beyond the end. Returns false if the partition had already reached it.
    pub(super) fn cut(&self, fetched: &mut Fetched) -> bool {
        let Some(&end) = self.0.get(&fetched.of) else { return false };
        // A group's committed offset can be beyond the end, and must not move back.
        let first = fetched.records.first().map_or(fetched.next, |record| record.offset);
        fetched.records.retain(|record| record.offset < end);
        fetched.next = fetched.next.min(end.max(first));
        true
    }

    /// Notes that the fetched records were read. Returns true if their partition has reached its end.
    pub(super) fn advance(&mut self, fetched: &Fetched) -> bool {
        let has_ended = self.0.get(&fetched.of).is_some_and(|end| fetched.next >= *end || fetched.at_end());
        has_ended && self.0.remove(&fetched.of).is_some()
    }

    pub(super) fn are_reached(&self) -> bool {
        self.0.is_empty()
    }
}
