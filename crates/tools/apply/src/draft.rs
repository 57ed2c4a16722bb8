//! A plan in the making, to which the planner of each kind of resource adds.

use std::collections::BTreeMap;

use crate::{
    Change, Problem,
    error::Document,
    ledger::{Entries, Entry, Key},
};

/// A change, with the requests that make it.
pub(crate) struct Item<W> {
    pub(crate) key: Key,
    pub(crate) change: Change,
    pub(crate) work: W,
    /// None for a pruned resource.
    pub(crate) document: Option<Document>,
}

pub(crate) struct Draft {
    /// The set's entries before the plan.
    pub(crate) stored: Entries,
    /// The entries after it.
    pub(crate) entries: Entries,
    pub(crate) prunes: bool,
    /// The resources of other sets, each with the name of such a set.
    pub(crate) claims: BTreeMap<Key, String>,
    pub(crate) notes: Vec<String>,
    pub(crate) problems: Vec<Problem>,
}

impl Draft {
    /// Returns the stored entries that no resource has claimed so far, with the names that `name` finds in their keys.
    pub(crate) fn abandoned<N>(&self, name: impl Fn(&Key) -> Option<N>) -> Vec<(N, Key, Entry)> {
        let unclaimed = self.stored.iter().filter(|(key, _)| !self.entries.contains_key(*key));
        unclaimed.filter_map(|(key, entry)| Some((name(key)?, key.clone(), entry.clone()))).collect()
    }

    /// Notes that pruning leaves parts of a resource.
    pub(crate) fn note_rest(&mut self, resource: &str, has_rest: bool) {
        self.notes.extend(
            has_rest
                .then(|| format!("{resource} has left the files, and keeps what the set has not applied")),
        );
    }

    /// Decides about an existing resource that has left the files. Returns true if it is to be deleted.
    pub(crate) fn decide_prune(
        &mut self,
        resource: &str,
        key: &Key,
        entry: &Entry,
        id: Option<&str>,
    ) -> bool {
        let claim = self.claims.get(key).map(|set| format!("the set {set} has it too"));
        let reason = if let Some(claim) = &claim {
            claim
        } else if !entry.created || entry.id.as_deref() != id {
            "the set has not created it"
        } else if entry.retains {
            "its deletionPolicy was Retain"
        } else if self.prunes {
            return true;
        } else {
            "pruning was not requested"
        };
        self.notes.push(format!("{resource} has left the files, and stays: {reason}"));
        // Pruning forgets what it keeps.
        if !self.prunes {
            self.entries.insert(key.clone(), entry.clone());
        }
        false
    }
}
