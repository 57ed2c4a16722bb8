//! Decides whether a reader accepts what a writer writes, and says why not.
//!
//! A goal holds until it is refuted, which is what recursive schemas need. A refutation spreads to the goals that wait on it, and a choice
//! then tries its next alternative. So each pair of terms is examined once, without recursion, and the work has a limit.

use std::collections::{HashMap, HashSet};

use super::{
    goals::{Comparison, Goal, Policy, Rule},
    model::{Model, ROOT},
    rules::Blame,
};
use crate::limits::{JSON_COMPARISON_STEPS_MAX, REASONS_MAX};

/// The steps that it costs to take up a goal.
const GOAL_STEPS: usize = 10;

/// Each reason begins with a JSON pointer into the reader.
pub(super) fn reasons(reader: &Model, writer: &Model, policy: Policy) -> Vec<String> {
    if reader == writer {
        return Vec::new();
    }
    let comparison = Comparison::new(reader, writer, policy, JSON_COMPARISON_STEPS_MAX);
    let root = comparison.goal(ROOT, ROOT, false);
    let mut solver = Solver { comparison, states: HashMap::new(), tasks: Vec::new() };
    let mut reasons = solver.explain(root);
    if solver.comparison.is_exhausted() {
        reasons.push(format!(
            "#: comparing the reader with the writer takes more than {JSON_COMPARISON_STEPS_MAX} steps: they have too many alternatives"
        ));
    }
    reasons
}

#[derive(Default)]
struct State {
    is_refuted: bool,
    /// The goals that hold only as long as this one does.
    waiting: Vec<Goal>,
    /// The alternatives that are still untried.
    untried: std::vec::IntoIter<Goal>,
}

enum Task {
    /// Applies the rule of a new goal.
    Examine(Goal),
    /// What the goal relied on is refuted: it needs another alternative.
    Retry(Goal),
}

struct Solver<'a> {
    comparison: Comparison<'a>,
    states: HashMap<Goal, State>,
    tasks: Vec<Task>,
}

impl Solver<'_> {
    fn explain(&mut self, root: Goal) -> Vec<String> {
        let mut reasons = Vec::new();
        let (mut seen, mut said) = (HashSet::new(), HashSet::new());
        let mut goals = vec![root];
        // Alternatives that were passed over. They are needed if the closest ones only lead back to goals that are being explained.
        let mut others = Vec::new();
        while let Some(goal) = goals.pop().or_else(|| others.pop().filter(|_| reasons.is_empty())) {
            if reasons.len() >= REASONS_MAX || self.comparison.is_exhausted() {
                break;
            }
            if !seen.insert(goal) || !self.is_refuted(goal) {
                continue;
            }
            let faults = match self.comparison.rule(goal) {
                Rule::All { faults, goals: more } => {
                    goals.extend(more.into_iter().rev());
                    faults
                }
                Rule::Any(alternatives) => match self.comparison.blame(goal, &alternatives) {
                    Blame::Alternative(closest) => {
                        goals.push(closest);
                        others.extend(alternatives);
                        continue;
                    }
                    Blame::Reason(reason) => vec![reason],
                },
            };
            reasons.extend(faults.into_iter().filter(|fault| said.insert(fault.clone())));
        }
        reasons
    }

    fn is_refuted(&mut self, goal: Goal) -> bool {
        self.state(goal);
        while let Some(task) = self.tasks.pop().filter(|_| !self.comparison.is_exhausted()) {
            match task {
                Task::Examine(goal) => self.examine(goal),
                Task::Retry(goal) => self.retry(goal),
            }
        }
        self.state(goal).is_refuted
    }

    fn state(&mut self, goal: Goal) -> &mut State {
        self.states.entry(goal).or_insert_with(|| {
            self.comparison.steps += GOAL_STEPS;
            self.tasks.push(Task::Examine(goal));
            State::default()
        })
    }

    fn examine(&mut self, goal: Goal) {
        match self.comparison.rule(goal) {
            Rule::All { faults, goals } if faults.is_empty() => {
                goals.into_iter().for_each(|needed| self.rely(goal, needed));
            }
            Rule::All { .. } => self.retry(goal),
            Rule::Any(alternatives) => {
                self.state(goal).untried = alternatives.into_iter();
                self.retry(goal);
            }
        }
    }

    fn rely(&mut self, goal: Goal, needed: Goal) {
        match self.state(needed) {
            State { is_refuted: true, .. } => self.tasks.push(Task::Retry(goal)),
            State { waiting, .. } => waiting.push(goal),
        }
    }

    fn retry(&mut self, goal: Goal) {
        let state = self.state(goal);
        if let Some(next) = state.untried.next() {
            return self.rely(goal, next);
        }
        let refuted = std::mem::replace(state, State { is_refuted: true, ..State::default() });
        self.tasks.extend(refuted.waiting.into_iter().map(Task::Retry));
    }
}
