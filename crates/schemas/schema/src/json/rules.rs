//! The compatibility rules for sum types, product types and negations. The rules don't recurse: they return subgoals, which `compatibility`
//! solves.
//!
//! Each branch of a writer's sum must be accepted by some branch of a reader's sum. Each part of a reader's product must be implied by some
//! part of a writer's product. As in Confluent's registry, a branch may be added to a `oneOf` even if it might overlap with another.

use std::mem::discriminant;

use super::{
    constraints,
    goals::{ProofRule, SchemaComparison, SubtypeGoal},
    model::{Kind, Sum, TermId},
};

impl SchemaComparison<'_> {
    pub(super) fn rule(&mut self, goal: SubtypeGoal) -> ProofRule {
        let (reader, writer) = self.reader_and_writer_models(goal.is_swapped);
        let with_reader = |id: &TermId| self.goal(*id, goal.writer, goal.is_swapped);
        let with_writer = |id: &TermId| self.goal(goal.reader, *id, goal.is_swapped);
        let all = |goals| ProofRule::All { faults: Vec::new(), goals };
        let rule = match (reader.kind(goal.reader), writer.kind(goal.writer)) {
            (Kind::Any, _) | (_, Kind::Never) => all(Vec::new()),
            // The branches of the writer's `anyOf` may overlap, so a single branch of the reader's `oneOf` must accept all of them.
            (Kind::Sum(Sum::OneOf, branches), Kind::Sum(Sum::AnyOf, _)) => self.rule_from_alternatives(
                branches
                    .iter()
                    .filter(|id| matches!(reader.kind(**id), Kind::Sum(..) | Kind::Product(_)))
                    .map(with_reader),
            ),
            (_, Kind::Sum(_, branches)) => all(branches.iter().map(with_writer).collect()),
            (Kind::Product(parts), _) => all(parts.iter().map(with_reader).collect()),
            (Kind::Sum(_, branches), Kind::Product(parts)) => self.rule_from_alternatives(
                branches.iter().map(with_reader).chain(parts.iter().map(with_writer)),
            ),
            (Kind::Sum(_, branches), _) => self.rule_from_alternatives(branches.iter().map(with_reader)),
            (_, Kind::Product(parts)) => self.rule_from_alternatives(parts.iter().map(with_writer)),
            (Kind::Not(reader), Kind::Not(writer)) => {
                ProofRule::Any(vec![self.goal(*writer, *reader, !goal.is_swapped)])
            }
            _ => constraints::rule(self, goal),
        };
        let (ProofRule::All { goals, .. } | ProofRule::Any(goals)) = &rule;
        self.steps += goals.len();
        rule
    }

    fn rule_from_alternatives(&self, goals: impl Iterator<Item = SubtypeGoal>) -> ProofRule {
        let mut goals: Vec<_> = goals.collect();
        goals.sort_by_cached_key(|goal| self.distance(*goal));
        ProofRule::Any(goals)
    }

    /// Estimates how dissimilar a goal's reader and writer terms are, so that the likeliest alternative is tried first.
    fn distance(&self, goal: SubtypeGoal) -> TermDistance {
        let (reader, writer) = self.reader_and_writer_models(goal.is_swapped);
        let (reader_origin, writer_origin) = (reader.origin(goal.reader), writer.origin(goal.writer));
        match () {
            () if discriminant(reader.kind(goal.reader)) != discriminant(writer.kind(goal.writer)) => {
                TermDistance::OtherKind
            }
            () if reader_origin.title.is_some() && reader_origin.title == writer_origin.title => {
                TermDistance::SameTitle
            }
            () if reader_origin.pointer == writer_origin.pointer => TermDistance::SamePointer,
            () => TermDistance::SameKind,
        }
    }

    /// Explains why none of a goal's alternatives holds.
    pub(super) fn find_failure_cause(&self, goal: SubtypeGoal, alternatives: &[SubtypeGoal]) -> FailureCause {
        let (reader, writer) = self.reader_and_writer_models(goal.is_swapped);
        let (reader_kind, writer_kind) = (reader.kind(goal.reader), writer.kind(goal.writer));
        let reason = match (reader_kind, alternatives.first()) {
            (Kind::Not(_), _) if matches!(writer_kind, Kind::Not(_)) => {
                "the reader's 'not' excludes values that the writer's does not".to_owned()
            }
            (_, Some(closest)) if self.distance(*closest) != TermDistance::OtherKind => {
                return FailureCause::Alternative(*closest);
            }
            (Kind::Sum(Sum::OneOf, _), _) if matches!(writer_kind, Kind::Sum(Sum::AnyOf, _)) => {
                "the reader has oneOf, which refuses a value that fits several branches of the writer's anyOf"
                    .to_owned()
            }
            (Kind::Sum(..), _) => format!(
                "no alternative of the reader accepts {}, which the writer has at {}",
                writer_kind.name(),
                writer.origin(goal.writer).pointer
            ),
            _ => format!(
                "the reader wants {}, and no part of the writer's schema ensures that",
                reader_kind.name()
            ),
        };
        FailureCause::Reason(format!("{}: {reason}", reader.origin(goal.reader).pointer))
    }
}

/// The explanation for a goal whose alternatives all fail.
pub(super) enum FailureCause {
    /// This alternative is the closest one, and its reasons explain the failure.
    Alternative(SubtypeGoal),
    /// No alternative is close. The text is an entry of the compatibility report.
    Reason(String),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TermDistance {
    SameTitle,
    SamePointer,
    SameKind,
    OtherKind,
}
