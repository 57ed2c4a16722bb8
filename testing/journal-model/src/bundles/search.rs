//! Breadth-first search of the bundle model, over the same fingerprint table as the journal model.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};

use super::state::State;
use super::{Bounds, Rules, Transitions, Violation};
use crate::visited::{Visited, fingerprint};

/// How a search ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The invariants hold in every state within the bounds.
    Complete,
    /// The search reached `states_max` without a violation.
    Incomplete,
    /// The search found a counterexample.
    Violated {
        /// The violated invariant.
        violation: Violation,
        /// A shortest run from the initial state, one line per transition.
        trace: Vec<String>,
    },
}

/// The result of a search.
#[derive(Debug)]
pub struct Report {
    /// How the search ended.
    pub outcome: Outcome,
    /// Distinct states visited.
    pub states: usize,
    /// True if some run took over a shard, deleted a bundle and linked a second log.
    pub has_witness: bool,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} states", self.states)?;
        match &self.outcome {
            Outcome::Complete => write!(f, "complete: nothing is violated"),
            Outcome::Incomplete => write!(f, "unfinished: nothing is violated so far"),
            Outcome::Violated { violation, trace } => {
                (1..).zip(trace).try_for_each(|(number, line)| writeln!(f, "{number:>3}. {line}"))?;
                write!(f, "violated: {violation}")
            }
        }
    }
}

/// Searches all runs that follow `rules` within `bounds`. Panics if [`Bounds::validate`] fails.
pub fn search(rules: Rules, bounds: Bounds) -> Report {
    bounds.validate().expect("valid bounds");
    let mut visited = Visited::default();
    visited.insert(state_fingerprint(&State::default(), &bounds), None);
    let mut queue = VecDeque::from([State::default()]);
    let (mut index, mut has_witness) = (0, false);
    let outcome = loop {
        let Some(state) = queue.pop_front() else { break Outcome::Complete };
        if let Some(violation) = state.check() {
            break Outcome::Violated { violation, trace: replay(rules, bounds, &visited.path_to(index)) };
        }
        if visited.len() > bounds.states_max {
            break Outcome::Incomplete;
        }
        has_witness = has_witness || state.is_witness();
        let visit = &mut |next: &State, _: fmt::Arguments<'_>| {
            if visited.insert(state_fingerprint(next, &bounds), Some(index)) {
                queue.push_back(*next);
            }
        };
        Transitions { rules, bounds, state: &state, visit }.enumerate();
        index += 1;
    };
    Report { outcome, states: visited.len(), has_witness }
}

/// Labels the transitions along a path of fingerprints that starts at the initial state.
fn replay(rules: Rules, bounds: Bounds, path: &[u64]) -> Vec<String> {
    let mut state = State::default();
    let mut trace = Vec::new();
    for expected in &path[1..] {
        let mut found = None;
        let visit = &mut |next: &State, label: fmt::Arguments<'_>| {
            if found.is_none() && state_fingerprint(next, &bounds) == *expected {
                found = Some(*next);
                trace.push(label.to_string());
            }
        };
        Transitions { rules, bounds, state: &state, visit }.enumerate();
        state = found.expect("the search took this transition");
    }
    trace
}

fn state_fingerprint(state: &State, bounds: &Bounds) -> u64 {
    let State { shards, logs, candidates, violation } = state;
    let mut hasher = BufferedHasher { bytes: [0; 256], len: 0 };
    (shards, violation.is_some()).hash(&mut hasher);
    Hash::hash_slice(&logs.0[..bounds.logs.into()], &mut hasher);
    Hash::hash_slice(&candidates.0[..bounds.candidates.into()], &mut hasher);
    hasher.finish()
}

/// Collects the one-byte fields of a state, to hash them a word at a time.
struct BufferedHasher {
    bytes: [u8; 256],
    len: usize,
}

impl Hasher for BufferedHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.bytes[self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Only enum discriminants have this type, and they fit in a byte.
    #[inline]
    fn write_isize(&mut self, discriminant: isize) {
        self.write(&[discriminant as u8]);
    }

    fn finish(&self) -> u64 {
        fingerprint(&self.bytes[..self.len])
    }
}
