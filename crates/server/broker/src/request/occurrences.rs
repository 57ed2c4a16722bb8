//! Counts how often a request names each topic or resource. Where Kafka refuses a repeated name, its response usually has only one entry
//! for that name.

use std::{borrow::Borrow, collections::HashMap, hash::Hash};

/// The position of a name among its duplicates in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occurrence {
    /// The name occurs only once in the request.
    Only,
    /// The first occurrence of a name that the request repeats.
    First,
    /// The response already has an entry for this name.
    Duplicate,
}

/// The number of occurrences of each name in a request, and whether the name has been handled.
pub(crate) struct Occurrences<K>(HashMap<K, OccurrenceCount>);

#[derive(Default)]
struct OccurrenceCount {
    times: usize,
    is_handled: bool,
}

impl<K: Eq + Hash> Occurrences<K> {
    pub(crate) fn of(names: impl IntoIterator<Item = K>) -> Self {
        let mut counts: HashMap<K, OccurrenceCount> = HashMap::new();
        names.into_iter().for_each(|name| counts.entry(name).or_default().times += 1);
        Self(counts)
    }

    /// Whether the request has this name more than once.
    pub(crate) fn is_repeated<Q: Eq + Hash + ?Sized>(&self, name: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.get(name).is_some_and(|count| count.times > 1)
    }

    /// Classifies the next occurrence of `name`, and marks the name as handled. Call it once per occurrence, in request order.
    pub(crate) fn next<Q: Eq + Hash + ?Sized>(&mut self, name: &Q) -> Occurrence
    where
        K: Borrow<Q>,
    {
        match self.0.get_mut(name) {
            Some(count) if count.is_handled => Occurrence::Duplicate,
            Some(count) => {
                count.is_handled = true;
                if count.times > 1 { Occurrence::First } else { Occurrence::Only }
            }
            None => Occurrence::Only,
        }
    }

    /// Marks a name as handled, so that its later occurrences are duplicates. Returns true if the request contains the name.
    pub(crate) fn mark_handled<Q: Eq + Hash + ?Sized>(&mut self, name: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.get_mut(name).map(|count| count.is_handled = true).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_handled_once() {
        let names = ["a", "b", "a", "c", "a"];
        let mut occurrences = Occurrences::of(names);
        assert!(occurrences.mark_handled("c") && !occurrences.mark_handled("d"));
        let classified: Vec<_> = names.iter().map(|name| occurrences.next(*name)).collect();
        assert_eq!(
            classified,
            [
                Occurrence::First,
                Occurrence::Only,
                Occurrence::Duplicate,
                Occurrence::Duplicate,
                Occurrence::Duplicate
            ]
        );
        assert!(
            occurrences.is_repeated("a") && !occurrences.is_repeated("b") && !occurrences.is_repeated("d")
        );
    }
}
