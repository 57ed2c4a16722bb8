//! Divides the topics of a segment into groups that are stored in separate parts, so that rewriting or deleting one topic's records copies
//! no others (`docs/adr/0092`). This module does no I/O.

use std::collections::BTreeMap;

use klamm_model::TopicId;
use parking_lot::RwLock;

use crate::{Extent, Merge};

/// A part is small if a journal file has room for this many of its size.
const SMALL_PARTS_PER_FILE: u64 = 64;
/// A merge gives a topic a part of its own if the segment has room for fewer than this many of its size. A rewrite also divides the smaller
/// topics that it copies into about this many parts.
const OWN_PARTS_MAX: u64 = 8;
/// A merge joins the small parts of a segment that has more parts than this.
const SMALL_PARTS_MAX: usize = 16;

/// When and how a topic's records leave the store. Topics with equal lifetimes can share a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lifetime {
    /// The magnitude of the longest compaction lag; None unless the topic is compacted.
    compaction: Option<u32>,
    /// The magnitude of the retention time; None without a limit.
    retention: Option<u32>,
    has_size_limit: bool,
}

impl Lifetime {
    /// Times that differ by less than a factor of two may count as equal.
    pub fn new(compaction_lag_ms: Option<i64>, retention_ms: Option<i64>, has_size_limit: bool) -> Self {
        let magnitude = |ms: i64| ms.max(1).ilog2();
        Self {
            compaction: compaction_lag_ms.map(magnitude),
            retention: retention_ms.map(magnitude),
            has_size_limit,
        }
    }
}

type LifetimeLookup = Box<dyn Fn(TopicId) -> Option<Lifetime> + Send + Sync>;

/// The lifetimes of a broker's topics. Its stores open before its metadata, so they separate nothing until they know the lifetimes.
#[derive(Default)]
pub struct Lifetimes {
    part_bytes_min: u64,
    lookup: RwLock<Option<LifetimeLookup>>,
}

/// The topics that may share a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PartGroup {
    /// The lifetime is None if it is unknown, or nothing is separated. `is_changing` marks the topics that lose records in this merge.
    Shared {
        lifetime: Option<Lifetime>,
        is_changing: bool,
    },
    Topic(TopicId),
}

const UNSEPARATED: PartGroup = PartGroup::Shared { lifetime: None, is_changing: false };

/// The group of each topic in a new segment. By default, all topics are in one group.
#[derive(Debug, Default)]
pub struct PartGroups {
    by_topic: BTreeMap<TopicId, PartGroup>,
    /// The smallest part into which a group is divided, or None if no group is.
    divided_bytes_min: Option<u64>,
    has_several: bool,
}

impl PartGroups {
    /// Returns the number of each topic's part, given the sizes of the extents or batches that are copied.
    pub fn number_parts(&self, copied: impl IntoIterator<Item = (TopicId, u64)>) -> BTreeMap<TopicId, usize> {
        let mut by_topic = BTreeMap::<TopicId, u64>::new();
        for (topic, bytes) in copied {
            *by_topic.entry(topic).or_default() += bytes;
        }
        let total: u64 = by_topic.values().sum();
        let full_bytes = self.divided_bytes_min.map_or(u64::MAX, |min| min.max(total / OWN_PARTS_MAX));
        let mut by_group = BTreeMap::<PartGroup, Vec<_>>::new();
        for (topic, bytes) in by_topic {
            let group = match bytes >= full_bytes {
                true => PartGroup::Topic(topic),
                false => self.by_topic.get(&topic).copied().unwrap_or(UNSEPARATED),
            };
            by_group.entry(group).or_default().push((topic, bytes));
        }
        let (mut numbers, mut number) = (BTreeMap::new(), 0);
        for topics in by_group.into_values() {
            let mut filled = 0;
            for (topic, bytes) in topics {
                if filled >= full_bytes {
                    (number, filled) = (number + 1, 0);
                }
                filled += bytes;
                numbers.insert(topic, number);
            }
            number += 1;
        }
        numbers
    }

    /// Returns true if a copy of the whole segment has several parts.
    pub fn has_several(&self) -> bool {
        self.has_several
    }
}

/// A topic's share of a new segment.
#[derive(Default)]
struct TopicShare {
    bytes: u64,
    is_changing: bool,
}

impl Lifetimes {
    /// `file_bytes` is the configured size of a journal file.
    pub fn new(file_bytes: u64) -> Self {
        Self { part_bytes_min: file_bytes / SMALL_PARTS_PER_FILE, ..Self::default() }
    }

    /// `lookup` returns None for a topic that does not exist.
    pub fn set_lookup(&self, lookup: impl Fn(TopicId) -> Option<Lifetime> + Send + Sync + 'static) {
        *self.lookup.write() = Some(Box::new(lookup));
    }

    /// Returns the size below which a merge copies even an unchanged part, to join it with others. The merge's inputs have `parts` parts.
    pub fn joined_bytes_max(&self, merge: &Merge, parts: usize) -> u64 {
        let joins = merge.inputs.len() > 1 || parts > SMALL_PARTS_MAX;
        if joins { self.part_bytes_min } else { 0 }
    }

    /// Groups the topics of a segment that is being sealed, by their lifetimes alone.
    pub fn groups_for_seal(&self, extents: &[Extent]) -> PartGroups {
        let mut shares = BTreeMap::<TopicId, TopicShare>::new();
        for extent in extents {
            shares.entry(extent.partition.topic).or_default().bytes += extent.bytes;
        }
        self.group(&shares, |_, _| false, None)
    }

    /// Groups the topics of a merge's result. `extents` are those of its inputs.
    pub fn groups_for_merge(&self, merge: &Merge, extents: impl Iterator<Item = Extent>) -> PartGroups {
        let (mut shares, mut removes_records) = (BTreeMap::<TopicId, TopicShare>::new(), false);
        for extent in extents {
            let is_changing = !merge.copies_unchanged(&extent);
            removes_records |= is_changing;
            if merge.needs(extent.partition, extent.base_offset, extent.last_offset) {
                let share = shares.entry(extent.partition.topic).or_default();
                share.bytes += extent.bytes;
                share.is_changing |= is_changing;
            }
        }
        // Sorting and joining segments predict no rewrite, so they make few parts.
        let divided_bytes_min = (removes_records && merge.inputs.len() == 1).then_some(self.part_bytes_min);
        self.group(
            &shares,
            |bytes, total| bytes >= self.part_bytes_min.max(total / OWN_PARTS_MAX),
            divided_bytes_min,
        )
    }

    fn group(
        &self,
        shares: &BTreeMap<TopicId, TopicShare>,
        is_large: impl Fn(u64, u64) -> bool,
        divided_bytes_min: Option<u64>,
    ) -> PartGroups {
        let total: u64 = shares.values().map(|share| share.bytes).sum();
        let lookup = self.lookup.read();
        let Some(lookup) = lookup.as_ref().filter(|_| total >= self.part_bytes_min) else {
            return PartGroups::default();
        };
        let (mut groups, mut bytes) = (BTreeMap::new(), BTreeMap::<PartGroup, u64>::new());
        for (topic, share) in shares {
            let group = match is_large(share.bytes, total) {
                true => PartGroup::Topic(*topic),
                false => PartGroup::Shared { lifetime: lookup(*topic), is_changing: share.is_changing },
            };
            groups.insert(*topic, group);
            *bytes.entry(group).or_default() += share.bytes;
        }
        // The changing topics leave the others of their lifetime only if that spares more than a small part.
        for group in groups.values_mut() {
            if let PartGroup::Shared { lifetime, is_changing: true } = *group {
                let others = PartGroup::Shared { lifetime, is_changing: false };
                if bytes.get(&others).is_none_or(|bytes| *bytes < self.part_bytes_min) {
                    *group = others;
                }
            }
        }
        let groups = PartGroups { by_topic: groups, divided_bytes_min, has_several: false };
        let numbers = groups.number_parts(shares.iter().map(|(topic, share)| (*topic, share.bytes)));
        PartGroups { has_several: numbers.into_values().any(|number| number > 0), ..groups }
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{PartitionId, Slot};

    use super::*;
    use crate::SegmentId;

    const DAY_MS: i64 = 86_400_000;

    /// Topics below 100 are compacted, and topics from 200 on have a short retention. Parts below 100 bytes are small.
    fn lifetimes() -> Lifetimes {
        let lifetimes = Lifetimes::new(6400);
        lifetimes.set_lookup(|topic| {
            Some(match topic.0[0] {
                ..100 => Lifetime::new(Some(i64::MAX), None, false),
                100..200 => Lifetime::new(None, Some(7 * DAY_MS + i64::from(topic.0[0])), false),
                200.. => Lifetime::new(None, Some(DAY_MS), false),
            })
        });
        lifetimes
    }

    fn extents(topics: &[(u8, u64)]) -> Vec<Extent> {
        let extent = |&(topic, bytes): &(u8, u64)| Extent {
            partition: PartitionId { topic: TopicId([topic; 16]), index: 0 },
            base_offset: 0,
            last_offset: 9,
            max_timestamp: 0,
            age_from_ms: None,
            bytes,
            batches: 1,
            index_at: 0,
        };
        topics.iter().map(extent).collect()
    }

    fn parts(groups: &PartGroups, topics: &[(u8, u64)]) -> Vec<Vec<u8>> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for (topic, number) in
            groups.number_parts(topics.iter().map(|(topic, bytes)| (TopicId([*topic; 16]), *bytes)))
        {
            parts.entry(number).or_default().push(topic.0[0]);
        }
        let mut parts: Vec<_> = parts.into_values().collect();
        parts.sort();
        assert_eq!(groups.has_several(), parts.len() > 1);
        parts
    }

    /// Returns the parts after a merge in which the topic `changing` loses records.
    fn merged(topics: &[(u8, u64)], changing: u8) -> Vec<Vec<u8>> {
        let kept = |extent: &Extent| {
            let start = i64::from(extent.partition.topic.0[0] == changing);
            (extent.partition, Vec::from_iter(Some(start..10)))
        };
        let (inputs, keep) = (vec![SegmentId::sealed(Slot(0))], extents(topics).iter().map(kept).collect());
        let merge = Merge { inputs, keep, rewrite: BTreeMap::new(), check: |_, _| true };
        parts(&lifetimes().groups_for_merge(&merge, extents(topics).into_iter()), topics)
    }

    #[test]
    fn a_seal_separates_only_lifetimes() {
        let sealed = |topics: &[(u8, u64)]| parts(&lifetimes().groups_for_seal(&extents(topics)), topics);
        let mixed = [(1, 5), (2, 5), (100, 3000), (101, 3000), (200, 5)];
        assert_eq!(sealed(&mixed), [vec![1, 2], vec![100, 101], vec![200]]);
        assert_eq!(sealed(&[(1, 5), (100, 90)]).len(), 1, "the segment is small");
    }

    #[test]
    fn a_merge_also_separates_large_topics_and_the_changing_ones() {
        assert_eq!(
            merged(&[(100, 3000), (101, 3000), (102, 50), (103, 50)], 0),
            [vec![100], vec![101], vec![102, 103]]
        );
        assert_eq!(merged(&[(1, 5), (2, 60), (3, 60), (100, 3000)], 1), [vec![1], vec![2, 3], vec![100]]);
        assert_eq!(merged(&[(1, 5), (2, 60), (100, 3000)], 1), [vec![1, 2], vec![100]]);
    }

    #[test]
    fn a_rewrite_divides_many_equal_topics() {
        let topics = Vec::from_iter((100..164).map(|topic| (topic, 100)));
        assert_eq!(merged(&topics, 0).len(), 1, "no topic loses records");
        let parts = merged(&topics, 100);
        assert_eq!(Vec::from_iter(parts.iter().map(Vec::len)), [1, 8, 8, 8, 8, 8, 8, 8, 7]);
        assert_eq!(merged(&topics[1..9], 101).len(), 8, "the next rewrite separates the topics of its part");
    }
}
