//! The seeded search: random sequences of operations go to both brokers, and the outcomes are compared after each one.
//!
//! `steps` generates a sequence, and a `Session` performs it on one broker. The other modules add the operations of one feature each.
//! Only outcomes that an application sees are compared, and none that depends on timing, an epoch or an assignor.

mod classic;
mod members;
mod offsets;
mod quotas;
mod records;
mod retention;
mod session;
mod shares;
mod state;
mod steps;
mod topics;
mod transactions;

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{env, thread};

use klamm_conformance::{Server, unique};

use crate::compare::{Difference, differences};
use session::Session;
use steps::Step;

/// Runs a seed's steps on both brokers. Returns the first outcome that differs, with the steps that led to it.
fn run_seed(seed: u64, brokers: [&str; 2]) -> Option<String> {
    let suffix = unique("");
    let start_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let mut sessions = brokers.map(|address| Session::new(address, &suffix, start_ms));
    let report = first_difference(&steps::generate(seed), &mut sessions);
    sessions.into_iter().for_each(Session::clean_up);
    report
}

fn first_difference(steps: &[Step], sessions: &mut [Session; 2]) -> Option<String> {
    steps.iter().enumerate().find_map(|(number, &step)| {
        let outcomes = thread::scope(|scope| {
            let threads = sessions.each_mut().map(|session| scope.spawn(move || session.perform(step)));
            threads.map(|thread| thread.join().ok())
        });
        let problem = match outcomes {
            [Some(kafka), Some(klamm)] => {
                let mut found = kafka.iter().zip(&klamm).map(|(kafka, klamm)| differences(kafka, klamm));
                match found.find(|found| !found.is_empty()) {
                    Some(found) => found.iter().map(Difference::to_string).collect::<Vec<_>>().join("\n"),
                    None if kafka.len() == klamm.len() => return None,
                    None => "the numbers of outcomes differ".to_owned(),
                }
            }
            [None, _] => "the step failed on Kafka".to_owned(),
            [_, None] => "the step failed on Klamm".to_owned(),
        };
        let history = steps[..=number].iter().map(|step| format!("  {step:?}"));
        Some(history.chain([problem]).collect::<Vec<_>>().join("\n"))
    })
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
    // The periodic check of offsets would delete an empty group at another step than Kafka's does.
    let no_expiry = "offsets.retention.check.interval.ms=86400000";
    let klamm = Server::start_like_oracle(&["-c", no_expiry, "-c", "log.retention.check.interval.ms=50"]);
    let mut failed = Vec::new();
    for seed in seeds() {
        println!("seed {seed}");
        if let Some(report) = run_seed(seed, [&kafka, klamm.addr()]) {
            println!("{report}");
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "the brokers differ for the seeds {failed:?}");
}
