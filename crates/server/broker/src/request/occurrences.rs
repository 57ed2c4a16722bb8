//! Counts how often a request names each topic or resource. Where Kafka refuses a repeated name, it usually answers
//! it only once.

use std::{borrow::Borrow, collections::HashMap, hash::Hash};

/// The place of a name among the equal names of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occurrence {
    /// The request has this name once.
    Only,
    /// The first of several equal names.
    First,
    /// It was answered before.
    Again,
}

/// The names of a request.
pub(crate) struct Occurrences<K>(HashMap<K, Count>);

#[derive(Default)]
struct Count {
    times: usize,
    answered: bool,
}

impl<K: Eq + Hash> Occurrences<K> {
    pub(crate) fn of(names: impl IntoIterator<Item = K>) -> Self {
        let mut counts: HashMap<K, Count> = HashMap::new();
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

    /// The place of the next occurrence. Call it once for each name, in order.
    pub(crate) fn next<Q: Eq + Hash + ?Sized>(&mut self, name: &Q) -> Occurrence
    where
        K: Borrow<Q>,
    {
        match self.0.get_mut(name) {
            Some(count) if count.answered => Occurrence::Again,
            Some(count) => {
                count.answered = true;
                if count.times > 1 { Occurrence::First } else { Occurrence::Only }
            }
            None => Occurrence::Only,
        }
    }

    /// Marks a name as answered, and tells whether the request has it.
    pub(crate) fn pass_over<Q: Eq + Hash + ?Sized>(&mut self, name: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.get_mut(name).map(|count| count.answered = true).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_answered_once() {
        let names = ["a", "b", "a", "c", "a"];
        let mut occurrences = Occurrences::of(names);
        assert!(occurrences.pass_over("c") && !occurrences.pass_over("d"));
        let answered: Vec<_> = names.iter().map(|name| occurrences.next(*name)).collect();
        assert_eq!(
            answered,
            [Occurrence::First, Occurrence::Only, Occurrence::Again, Occurrence::Again, Occurrence::Again]
        );
        assert!(
            occurrences.is_repeated("a") && !occurrences.is_repeated("b") && !occurrences.is_repeated("d")
        );
    }
}
