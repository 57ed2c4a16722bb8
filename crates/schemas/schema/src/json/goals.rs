//! The data types of a JSON Schema compatibility check: goals, the rules that reduce them to subgoals, and the state that all rules share.

use std::collections::HashMap;

use super::{
    model::{Model, TermId},
    patterns::Matcher,
};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Policy {
    Strict,
    /// Assumes that writers write only the properties that they declare, and that readers ignore the properties that they don't declare.
    Lenient,
}

/// The claim that the term `reader` accepts all values of the term `writer`. Both ids have been through `Model::resolve`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct SubtypeGoal {
    pub(super) reader: TermId,
    pub(super) writer: TermId,
    /// Whether the reader's and the writer's schemas have swapped roles, as they do inside a `not`.
    pub(super) is_swapped: bool,
}

pub(super) enum ProofRule {
    /// The goal holds if `faults` is empty and all of `goals` hold.
    All { faults: Vec<String>, goals: Vec<SubtypeGoal> },
    /// The goal holds if any of these alternatives holds. The most likely ones come first.
    Any(Vec<SubtypeGoal>),
}

pub(super) struct SchemaComparison<'a> {
    /// The reader's model and the writer's model, in that order.
    models: [&'a Model; 2],
    pub(super) policy: Policy,
    /// The compiled patterns of `patternProperties`.
    pub(super) matchers: HashMap<&'a str, Option<Matcher>>,
    /// The number of comparison steps used so far.
    pub(super) steps: usize,
    steps_max: usize,
}

impl<'a> SchemaComparison<'a> {
    pub(super) fn new(reader: &'a Model, writer: &'a Model, policy: Policy, steps_max: usize) -> Self {
        Self { models: [reader, writer], policy, matchers: HashMap::new(), steps: 0, steps_max }
    }

    /// Returns whether the step limit is exceeded. From then on, rules may return incomplete results.
    pub(super) fn is_over_step_limit(&self) -> bool {
        self.steps > self.steps_max
    }

    /// Returns the reader's and the writer's model, in reverse order if `is_swapped` is set.
    pub(super) fn reader_and_writer_models(&self, is_swapped: bool) -> (&'a Model, &'a Model) {
        (self.models[usize::from(is_swapped)], self.models[usize::from(!is_swapped)])
    }

    pub(super) fn goal(&self, reader: TermId, writer: TermId, is_swapped: bool) -> SubtypeGoal {
        let (reader_model, writer_model) = self.reader_and_writer_models(is_swapped);
        SubtypeGoal { reader: reader_model.resolve(reader), writer: writer_model.resolve(writer), is_swapped }
    }
}
