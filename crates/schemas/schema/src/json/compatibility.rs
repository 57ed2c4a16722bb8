//! Checks whether a reader's JSON Schema accepts all values of a writer's, and reports the reasons if it does not.
//!
//! Each `SubtypeGoal` is assumed to hold until it is refuted, which makes recursive schemas work. A refutation propagates to the goals that depend
//! on the refuted one, and a goal with alternatives then tries its next one. Each pair of terms is therefore examined once, without
//! recursion, and the total work is bounded.

use std::collections::{HashMap, HashSet};

use super::{
    goals::{Policy, ProofRule, SchemaComparison, SubtypeGoal},
    model::{Model, ROOT_TERM},
    rules::FailureCause,
};
use crate::limits::{INCOMPATIBILITIES_MAX, JSON_COMPARISON_STEPS_MAX};

/// The cost of creating a new goal, in comparison steps.
const NEW_GOAL_COST_STEPS: usize = 10;

/// Returns the incompatibilities between two schemas. Each starts with a JSON pointer into the reader's schema.
pub(super) fn reasons(reader: &Model, writer: &Model, policy: Policy) -> Vec<String> {
    if reader == writer {
        return Vec::new();
    }
    let comparison = SchemaComparison::new(reader, writer, policy, JSON_COMPARISON_STEPS_MAX);
    let root = comparison.goal(ROOT_TERM, ROOT_TERM, false);
    let mut solver = SubtypeSolver { comparison, states: HashMap::new(), tasks: Vec::new() };
    let mut reasons = solver.explain(root);
    if solver.comparison.is_over_step_limit() {
        reasons.push(format!(
            "#: comparing the reader with the writer takes more than {JSON_COMPARISON_STEPS_MAX} steps: they have too many alternatives"
        ));
    }
    reasons
}

#[derive(Default)]
struct GoalState {
    is_refuted: bool,
    /// The goals that depend on this one, and must be retried if it is refuted.
    dependents: Vec<SubtypeGoal>,
    /// The alternatives of this goal that have not been tried yet.
    untried: std::vec::IntoIter<SubtypeGoal>,
}

enum SolverTask {
    /// Apply the compatibility rule to a new goal.
    Examine(SubtypeGoal),
    /// A goal that this goal depended on was refuted. Try the next alternative, or refute this goal if none remains.
    Retry(SubtypeGoal),
}

struct SubtypeSolver<'a> {
    comparison: SchemaComparison<'a>,
    states: HashMap<SubtypeGoal, GoalState>,
    tasks: Vec<SolverTask>,
}

impl SubtypeSolver<'_> {
    fn explain(&mut self, root: SubtypeGoal) -> Vec<String> {
        let mut reasons = Vec::new();
        let (mut seen, mut reported) = (HashSet::new(), HashSet::new());
        let mut goals = vec![root];
        // The alternatives that were skipped in favor of the closest one. They are explained only if the closest ones yield no reason,
        // because they lead back to goals that were already visited.
        let mut skipped = Vec::new();
        while let Some(goal) = goals.pop().or_else(|| skipped.pop().filter(|_| reasons.is_empty())) {
            if reasons.len() >= INCOMPATIBILITIES_MAX || self.comparison.is_over_step_limit() {
                break;
            }
            if !seen.insert(goal) || !self.is_refuted(goal) {
                continue;
            }
            let faults = match self.comparison.rule(goal) {
                ProofRule::All { faults, goals: subgoals } => {
                    goals.extend(subgoals.into_iter().rev());
                    faults
                }
                ProofRule::Any(alternatives) => match self.comparison.find_failure_cause(goal, &alternatives)
                {
                    FailureCause::Alternative(closest) => {
                        goals.push(closest);
                        skipped.extend(alternatives);
                        continue;
                    }
                    FailureCause::Reason(reason) => vec![reason],
                },
            };
            reasons.extend(faults.into_iter().filter(|fault| reported.insert(fault.clone())));
        }
        reasons
    }

    fn is_refuted(&mut self, goal: SubtypeGoal) -> bool {
        self.state(goal);
        while let Some(task) = self.tasks.pop().filter(|_| !self.comparison.is_over_step_limit()) {
            match task {
                SolverTask::Examine(goal) => self.examine_goal(goal),
                SolverTask::Retry(goal) => self.retry(goal),
            }
        }
        self.state(goal).is_refuted
    }

    fn state(&mut self, goal: SubtypeGoal) -> &mut GoalState {
        self.states.entry(goal).or_insert_with(|| {
            self.comparison.steps += NEW_GOAL_COST_STEPS;
            self.tasks.push(SolverTask::Examine(goal));
            GoalState::default()
        })
    }

    fn examine_goal(&mut self, goal: SubtypeGoal) {
        match self.comparison.rule(goal) {
            ProofRule::All { faults, goals } if faults.is_empty() => {
                goals.into_iter().for_each(|needed| self.depend_on(goal, needed));
            }
            ProofRule::All { .. } => self.retry(goal),
            ProofRule::Any(alternatives) => {
                self.state(goal).untried = alternatives.into_iter();
                self.retry(goal);
            }
        }
    }

    fn depend_on(&mut self, goal: SubtypeGoal, needed: SubtypeGoal) {
        match self.state(needed) {
            GoalState { is_refuted: true, .. } => self.tasks.push(SolverTask::Retry(goal)),
            GoalState { dependents, .. } => dependents.push(goal),
        }
    }

    fn retry(&mut self, goal: SubtypeGoal) {
        let state = self.state(goal);
        if let Some(next) = state.untried.next() {
            return self.depend_on(goal, next);
        }
        let refuted = std::mem::replace(state, GoalState { is_refuted: true, ..GoalState::default() });
        self.tasks.extend(refuted.dependents.into_iter().map(SolverTask::Retry));
    }
}
