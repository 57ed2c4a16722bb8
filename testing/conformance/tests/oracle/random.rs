//! The seeded search: random sequences of operations on topics, records, one group and its offsets go to both brokers.
//!
//! It compares what an application sees: errors, assignments, offsets, and the group's type and state. Epochs are not compared. Each
//! member subscribes to its own topic, so no outcome depends on an assignor. At most one member is classic, so no join waits for another.

mod session;

use std::env;
use std::ops::Range;

use klamm_conformance::{Server, unique};

use crate::compare::{Difference, differences};
use crate::run::{Answers, Run};
use session::Session;

const STEPS_PER_SEED: usize = 60;
/// The number of topics, and of members.
const TOPICS: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Operation {
    CreateTopic,
    DeleteTopic,
    AddPartition,
    Produce,
    DeleteRecords,
    /// The member joins the group, or leaves it if it has joined.
    JoinOrLeave,
    /// The static member restarts with the other protocol.
    SwitchProtocol,
    /// The member commits an offset. If it has not joined, an administrator does.
    Commit,
    CommitTransaction,
    AbortTransaction,
    DeleteOffset,
    DeleteGroup,
}

/// Each operation with its relative frequency.
const WEIGHTS: [(Operation, usize); 12] = [
    (Operation::CreateTopic, 3),
    (Operation::DeleteTopic, 1),
    (Operation::AddPartition, 1),
    (Operation::Produce, 2),
    (Operation::DeleteRecords, 2),
    (Operation::JoinOrLeave, 6),
    (Operation::SwitchProtocol, 2),
    (Operation::Commit, 5),
    (Operation::CommitTransaction, 1),
    (Operation::AbortTransaction, 1),
    (Operation::DeleteOffset, 2),
    (Operation::DeleteGroup, 1),
];

/// An operation with its arguments. It ignores those that it does not need. The topic or the partition may not exist.
#[derive(Debug, Clone, Copy)]
struct Step {
    operation: Operation,
    member: usize,
    topic: usize,
    partition: usize,
    offset: usize,
}

/// Generates a seed's steps with a linear congruential generator (Knuth's MMIX constants).
fn steps(seed: u64) -> Vec<Step> {
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let operations: Vec<_> =
        WEIGHTS.iter().flat_map(|&(operation, weight)| vec![operation; weight]).collect();
    let step = |_| Step {
        operation: operations[below(operations.len())],
        member: below(TOPICS),
        topic: below(TOPICS),
        partition: below(3),
        offset: below(5),
    };
    (0..STEPS_PER_SEED).map(step).collect()
}

/// Runs a seed's steps on both brokers. Returns the first outcome that differs, with the steps that led to it.
fn first_difference(seed: u64, brokers: [&str; 2]) -> Option<String> {
    let (steps, suffix) = (steps(seed), unique(""));
    let answers = [Answers::default(), Answers::default()];
    let mut sessions = [0, 1].map(|at| Session::new(Run::new(brokers[at], &suffix, answers[at].clone())));
    for (number, step) in steps.iter().enumerate() {
        sessions.iter_mut().for_each(|session| session.perform(number, *step));
        let [kafka, klamm] =
            answers.each_ref().map(|kept| std::mem::take(&mut *kept.lock().expect("not poisoned")));
        let mut found = kafka.iter().zip(&klamm).map(|(kafka, klamm)| differences(kafka, klamm));
        if let Some(found) = found.find(|found| !found.is_empty()) {
            let history = steps[..=number].iter().map(|step| format!("  {step:?}"));
            let lines: Vec<_> = history.chain(found.iter().map(Difference::to_string)).collect();
            return Some(lines.join("\n"));
        }
        assert_eq!(kafka.len(), klamm.len(), "seed {seed}, step {number}: the numbers of outcomes");
    }
    sessions.iter_mut().for_each(Session::delete_topics);
    None
}

fn seeds() -> Range<u64> {
    let text = env::var("KLAMM_ORACLE_SEEDS").unwrap_or_else(|_| "0..10".into());
    let bounds = text.split_once("..").and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    bounds
        .filter(|seeds: &Range<u64>| !seeds.is_empty())
        .expect("KLAMM_ORACLE_SEEDS is a range such as 0..10")
}

#[test]
#[ignore = "a long search that needs Apache Kafka: see testing/conformance/README.md"]
fn sequences_have_the_same_outcomes() {
    let kafka =
        env::var("KLAMM_CONFORMANCE_BOOTSTRAP").expect("KLAMM_CONFORMANCE_BOOTSTRAP names Apache Kafka");
    // The periodic check would delete an empty group at another step than Kafka's does.
    let klamm = Server::start_like_oracle(&["-c", "offsets.retention.check.interval.ms=86400000"]);
    let mut failed = Vec::new();
    for seed in seeds() {
        println!("seed {seed}");
        if let Some(report) = first_difference(seed, [&kafka, klamm.addr()]) {
            println!("{report}");
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "the brokers differ for the seeds {failed:?}");
}
