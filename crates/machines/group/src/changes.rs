//! Computes the difference between two states of the groups, in committed offsets and classic generations. A state shares most of its
//! memory with its earlier versions, so the time taken is proportional to the size of the change.

use imbl::{OrdMap, ordmap::DiffItem};
use klamm_model::TopicName;

use crate::{CommittedOffset, Generation, GroupId, Groups};

/// One difference between two states of the groups.
#[derive(Debug, Clone, Copy)]
pub enum GroupChange<'a> {
    /// A group's committed offset for a partition changed. Pending offsets of open transactions are not included.
    Offset {
        /// The group.
        group: &'a GroupId,
        /// The topic.
        topic: &'a TopicName,
        /// The partition.
        partition: i32,
        /// The new committed offset; None if it was deleted.
        committed: Option<&'a CommittedOffset>,
    },
    /// A classic group's generation changed.
    Generation {
        /// The group.
        group: &'a GroupId,
        /// The new generation.
        generation: &'a Generation,
        /// The wall-clock time at which the generation was recorded.
        since_ms: i64,
    },
    /// A group with offsets was deleted, or a classic group became a consumer group or streams group.
    Ended {
        /// The group.
        group: &'a GroupId,
    },
}

impl GroupChange<'_> {
    /// Returns the wall-clock time of the change. None for deletions, whose time is not stored.
    pub fn time_ms(&self) -> Option<i64> {
        match self {
            Self::Offset { committed, .. } => committed.map(|committed| committed.committed_ms),
            Self::Generation { since_ms, .. } => Some(*since_ms),
            Self::Ended { .. } => None,
        }
    }
}

/// A key, with its values before and after.
type Difference<'a, K, V> = (&'a K, Option<&'a V>, Option<&'a V>);

fn differences<'a, K: Ord + Clone, V: PartialEq + Clone>(
    before: Option<&'a OrdMap<K, V>>,
    after: Option<&'a OrdMap<K, V>>,
) -> Vec<Difference<'a, K, V>> {
    match (before, after) {
        (Some(before), Some(after)) => before
            .diff(after)
            .map(|item| match item {
                DiffItem::Add(key, new) => (key, None, Some(new)),
                DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
                DiffItem::Remove(key, old) => (key, Some(old), None),
            })
            .collect(),
        (Some(before), None) => before.iter().map(|(key, old)| (key, Some(old), None)).collect(),
        (None, Some(after)) => after.iter().map(|(key, new)| (key, None, Some(new))).collect(),
        (None, None) => Vec::new(),
    }
}

impl Groups {
    /// Returns the changes since an earlier state, sorted by group. A group's offset changes come before its new generation or its
    /// deletion.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> Vec<GroupChange<'a>> {
        let mut changes = Vec::new();
        for (group, before, after) in differences(Some(&earlier.groups), Some(&self.groups)) {
            let topics = differences(before.map(|state| &state.offsets), after.map(|state| &state.offsets));
            for (topic, old, new) in topics {
                for (&partition, _, committed) in differences(old, new) {
                    let committed = committed.map(|committed| &**committed);
                    changes.push(GroupChange::Offset { group, topic, partition, committed });
                }
            }
            match after {
                Some(after) if after.generation() == before.and_then(|before| before.generation()) => {}
                Some(after) => changes.push(match after.generation.as_deref() {
                    Some(generation) => {
                        GroupChange::Generation { group, generation, since_ms: after.since_ms }
                    }
                    None => GroupChange::Ended { group },
                }),
                None => changes.push(GroupChange::Ended { group }),
            }
        }
        changes
    }
}
