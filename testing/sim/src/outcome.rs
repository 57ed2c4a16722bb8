//! The outcome of a run, which all kinds of simulation share: its problems, its log and its statistics.

use std::{
    collections::BTreeMap,
    panic::{self, AssertUnwindSafe},
};

use crate::{
    Log,
    log::Tracing,
    model::Shared,
    panics::{RUNNING, is_own, watch_panics},
    promises::{NOT_CONVERGED, NOT_RESUMED},
};

/// How the count of the restarts is called that are planned at the end of each run. They are no faults.
pub const LAST_RESTART: &str = "last restart";
/// The prefix of the recent events that are reported with problems.
const LATELY: &str = "lately: ";

/// How a run went.
#[derive(Debug)]
pub struct Outcome {
    /// Why it failed; empty if all is well.
    pub problems: Vec<String>,
    /// The events of the run.
    pub log: Log,
    /// Counts for the summary.
    pub counts: Counts,
}

impl Outcome {
    /// Whether nothing is wrong but that time was up, or that the simulator panicked itself: neither shows a bug of the
    /// broker as long as nobody looked.
    pub fn is_unsure(&self) -> bool {
        let mut problems = self.problems.iter().filter(|problem| !problem.starts_with(LATELY)).peekable();
        problems.peek().is_some() && problems.all(|problem| is_unsure(problem))
    }
}

fn is_unsure(problem: &str) -> bool {
    // A task that panicked is reported beside the panic itself.
    let begins = ["Ran for duration: ", "task "].iter().any(|word| problem.starts_with(word));
    begins || is_own(problem) || [NOT_CONVERGED, NOT_RESUMED].iter().any(|word| problem.contains(word))
}

/// The statistics of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Virtual milliseconds.
    pub millis: u64,
    /// Acknowledged operations: each record, commit of an offset, assignment of a member, change of a topic.
    pub operations: u64,
    /// Records that were read.
    pub read: u64,
    /// Faults and crashes by kind.
    pub faults: BTreeMap<String, u64>,
}

/// Runs a simulation. What brokers log while it runs, and where it panics, is in its log.
pub(crate) fn watched(log: Log, simulate: impl FnOnce() -> (Vec<String>, Counts)) -> Outcome {
    watch_panics();
    RUNNING.with(|running| running.replace(Some(log.clone())));
    let (problems, counts) = tracing::subscriber::with_default(Tracing::new(log.clone()), || {
        // A panic outside any task (of turmoil) is reported, too.
        panic::catch_unwind(AssertUnwindSafe(simulate)).unwrap_or_default()
    });
    RUNNING.with(|running| running.replace(None));
    let mut outcome = Outcome { problems, log, counts };
    if let Some(fault) = outcome.log.first_fault() {
        outcome.problems.insert(0, fault);
    }
    outcome
}

/// Adds what the checker found. A run that was broken off has no end that could be judged.
pub(crate) fn judge(model: &Shared, is_whole: bool, problems: &mut Vec<String>) {
    let mut model = model.borrow_mut();
    let checker = std::mem::take(&mut model.checker);
    let found = if is_whole { checker.finish() } else { checker.found().to_vec() };
    problems.extend(found.iter().map(ToString::to_string));
    if !problems.is_empty() {
        problems.extend(model.recent().into_iter().map(|event| format!("{LATELY}{event}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Time;

    fn outcome(problems: &[&str]) -> Outcome {
        let problems = problems.iter().map(|problem| (*problem).to_owned()).collect();
        Outcome { problems, log: Log::new(Time::default()), counts: Counts::default() }
    }

    #[test]
    fn a_timeout_alone_shows_no_bug() {
        let late = format!("broker0: 60000 ms after the last fault {NOT_CONVERGED}");
        assert!(outcome(&[&late, "lately: {}"]).is_unsure());
        assert!(outcome(&["panicked at testing/sim/src/run.rs:1:1:\nno", "task 7 panicked"]).is_unsure());
        assert!(
            !outcome(&["panicked at crates/machines/shard/src/view.rs:1:1:\nno", "task 7 panicked"])
                .is_unsure()
        );
        assert!(!outcome(&[&late, "Part(1): offset 1 had another value"]).is_unsure());
        assert!(!outcome(&[]).is_unsure());
    }
}
