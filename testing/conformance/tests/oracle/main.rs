//! The oracle's table: the same requests to Apache Kafka 4.4 and to Klamm, the decoded responses compared field by field.
//! `testing/conformance/differences.md` must list each difference, and each listed one must occur. The areas need Apache Kafka:
//! `testing/conformance/oracle/kafka with cargo test -p klamm-conformance --test oracle -- --include-ignored`. `./test cluster` runs the
//! comparison of three brokers.
#![allow(clippy::disallowed_methods)] // Drives real processes from outside; nothing here is simulated.

mod access;
mod authorizer;
mod cluster;
mod compare;
mod normal;
mod random;
mod reader;
mod rows;
mod run;
mod schema;
mod writer;

use std::panic::resume_unwind;
use std::thread::ScopedJoinHandle;
use std::{env, thread};

use klamm_conformance::{Server, unique};

use crate::compare::{Difference, differences, entries};
use crate::run::{Response, Responses, Run};

macro_rules! areas {
    ($($area:ident)*) => {
        /// The areas: a file of rows each.
        const AREAS: &[&str] = &[$(stringify!($area)),*];
        $(
            #[test]
            #[ignore = "needs Apache Kafka: testing/conformance/oracle/kafka with cargo test ... -- --include-ignored"]
            fn $area() {
                agree(stringify!($area), rows::$area::rows);
            }
        )*
    };
}

areas! { basics topics records groups consumer_groups share_groups offsets describing configs transactions }

/// Each API, as users who may do one thing each.
#[test]
#[ignore = "needs Apache Kafka: testing/conformance/oracle/kafka with cargo test ... -- --include-ignored"]
fn access() {
    let (kafka, klamm) = (access::Kafka::start(), access::klamm());
    compare_responses("access", [kafka.address.as_str(), klamm.addr()], |address, suffix, responses| {
        access::call(address, suffix, responses);
    });
}

/// Every API on three brokers, also while some of them are down.
#[test]
#[ignore = "starts three brokers of Apache Kafka: ./test cluster"]
fn three_brokers() {
    // Kafka starts first, so that its JVMs do not starve Klamm's heartbeats.
    let (kafka, klamm) = (cluster::Brokers::kafka(), cluster::Brokers::klamm());
    compare_responses(cluster::AREA, [kafka, klamm], cluster::call);
}

/// Sends all rows of an area to both brokers.
fn agree(area: &str, rows: fn(&mut Run)) {
    let kafka =
        env::var("KLAMM_CONFORMANCE_BOOTSTRAP").expect("KLAMM_CONFORMANCE_BOOTSTRAP names Apache Kafka");
    let klamm = Server::start_like_oracle(&["-c", "node.id=1"]);
    compare_responses(area, [kafka.as_str(), klamm.addr()], |address, suffix, responses| {
        rows(&mut Run::new(address, suffix, responses));
    });
}

/// Sends the requests to Kafka and Klamm at the same time, and compares the responses.
fn compare_responses<T: Send>(area: &str, [kafka, klamm]: [T; 2], call: impl Fn(T, &str, Responses) + Sync) {
    let suffix = unique("");
    let (theirs, ours) = (Responses::default(), Responses::default());
    let ends = thread::scope(|scope| {
        let start = |(target, responses): (T, Responses)| {
            let (suffix, call) = (&suffix, &call);
            scope.spawn(move || call(target, suffix, responses))
        };
        [(kafka, theirs.clone()), (klamm, ours.clone())].map(start).map(ScopedJoinHandle::join)
    });
    let (theirs, ours) = (theirs.lock().expect("whole"), ours.lock().expect("whole"));
    let verdict = judge(area, &theirs, &ours);
    for end in ends {
        if let Err(panic) = end {
            eprintln!("{}", verdict.as_ref().err().map_or("", String::as_str));
            resume_unwind(panic);
        }
    }
    match verdict {
        Ok(known) => println!("{area}: {} answers, {known} fields differ as documented", theirs.len()),
        Err(what) => panic!("{what}"),
    }
}

/// How many fields differ as documented; or what is not documented, and what is but does not differ.
fn judge(area: &str, theirs: &[Response], ours: &[Response]) -> Result<usize, String> {
    let entries = entries()?.into_iter().filter(|entry| entry.id.split('/').next() == Some(area));
    let mut entries: Vec<_> = entries.map(|entry| (entry, false)).collect();
    let (mut complaints, mut known) = (vec![], 0);
    for (kafka, klamm) in theirs.iter().zip(ours) {
        if kafka.row != klamm.row {
            complaints.push(format!("Kafka received {:?}, Klamm {:?}", kafka.row, klamm.row));
            break;
        }
        let is_documented = |difference: &Difference| {
            let mut covering = entries.iter_mut().filter(|(entry, _)| entry.covers(difference));
            covering.next().map(|(_, met)| *met = true).is_some()
        };
        let (documented, unknown): (Vec<_>, Vec<_>) =
            differences(kafka, klamm).into_iter().partition(is_documented);
        known += documented.len();
        if !unknown.is_empty() {
            let request: String = kafka.request.to_string().chars().take(600).collect();
            let lines: Vec<_> = unknown.iter().map(Difference::to_string).collect();
            complaints.push(format!("{}\n  on {request}", lines.join("\n")));
        }
    }
    if theirs.len() != ours.len() {
        let last = |of: &[Response]| of.last().map_or(String::new(), |response| response.row.clone());
        let (kafka, klamm) = (last(theirs), last(ours));
        let counts = (theirs.len(), ours.len());
        complaints
            .push(format!("Kafka gave {} answers (to {kafka:?}), Klamm {} ({klamm:?})", counts.0, counts.1));
    }
    let unmet = entries.iter().filter(|(_, met)| !met);
    complaints.extend(
        unmet.map(|(entry, _)| format!("testing/conformance/differences.md: {} does not differ", entry.id)),
    );
    if complaints.is_empty() { Ok(known) } else { Err(format!("{area}:\n{}", complaints.join("\n"))) }
}
