//! The parts of a comparison: goals, the rules that reduce them to other goals, and the state that rules share.

use std::collections::HashMap;

use super::{
    model::{Model, TermId},
    patterns::Matcher,
};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Policy {
    Strict,
    /// Writers are taken to write only the properties that they declare, and readers to skip those that they don't.
    Lenient,
}

/// The claim that `reader` accepts the values of `writer`. Both are resolved.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Goal {
    pub(super) reader: TermId,
    pub(super) writer: TermId,
    /// Below a `not`, the two schemas swap their roles.
    pub(super) is_swapped: bool,
}

pub(super) enum Rule {
    /// The goal holds if there are no faults, and all these goals hold.
    All { faults: Vec<String>, goals: Vec<Goal> },
    /// The goal holds if one of these does. The likeliest come first.
    Any(Vec<Goal>),
}

pub(super) struct Comparison<'a> {
    /// The reader and the writer.
    models: [&'a Model; 2],
    pub(super) policy: Policy,
    /// The compiled patterns of `patternProperties`.
    pub(super) matchers: HashMap<&'a str, Option<Matcher>>,
    /// The work so far.
    pub(super) steps: usize,
    steps_max: usize,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(reader: &'a Model, writer: &'a Model, policy: Policy, steps_max: usize) -> Self {
        Self { models: [reader, writer], policy, matchers: HashMap::new(), steps: 0, steps_max }
    }

    /// Whether the work is past its limit. Rules are incomplete from then on.
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps > self.steps_max
    }

    /// The models in the roles of reader and writer.
    pub(super) fn sides(&self, is_swapped: bool) -> (&'a Model, &'a Model) {
        (self.models[usize::from(is_swapped)], self.models[usize::from(!is_swapped)])
    }

    pub(super) fn goal(&self, reader: TermId, writer: TermId, is_swapped: bool) -> Goal {
        let (readers, writers) = self.sides(is_swapped);
        Goal { reader: readers.resolve(reader), writer: writers.resolve(writer), is_swapped }
    }
}
