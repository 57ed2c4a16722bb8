//! The rules of ADR 0073 hold together, and each clause is necessary. `--nocapture` prints the counterexamples.

use klamm_journal_model::bundles::{Bounds, Outcome, Report, Rule, Rules, Violation, search};

const TWO_SHARDS: Bounds = Bounds { states_max: 1_000_000, ..Bounds::DEFAULT };
const PIPELINED: Bounds = Bounds { appends: [2, 0], ..TWO_SHARDS };

#[track_caller]
fn check_holds(bounds: Bounds) -> Report {
    let report = search(Rules::ALL, bounds);
    assert!(report.outcome == Outcome::Complete, "{report}");
    report
}

#[test]
fn rules_hold_for_two_shards_with_a_sweeper() {
    check_holds(Bounds { logs: 1, sweeper: true, ..TWO_SHARDS });
}

#[test]
fn rules_hold_for_pipelined_puts_and_cached_reads() {
    let report = check_holds(Bounds { keep: true, ..PIPELINED });
    assert!(report.has_witness, "no run takes over, deletes a bundle and links a second log");
}

#[test]
fn rules_hold_for_concurrent_candidates() {
    check_holds(Bounds { appends: [1, 0], candidates: 2, sweeper: true, keep: true, ..TWO_SHARDS });
}

#[test]
fn dropping_any_clause_gives_a_counterexample() {
    use Violation::*;
    // The head must pass a bundled entry before the log is deleted, and a third entry races with the Takeover.
    let three = Bounds { appends: [3, 0], in_flight: 1, logs: 1, ..TWO_SHARDS };
    for rule in Rule::ALL {
        let (bounds, expected, steps) = match rule {
            Rule::LinkedLog => (PIPELINED, AckedLost, 4),
            Rule::MarkerLink => (PIPELINED, ScanMissesAcked, 9),
            Rule::PutIfAbsent => (PIPELINED, AckedLost, 13),
            Rule::OneInFlight => (PIPELINED, AckedLost, 15),
            Rule::StopOnFailure => (PIPELINED, AckedLost, 15),
            Rule::SameBytes => (PIPELINED, AckedLost, 6),
            Rule::SameLink => (PIPELINED, AckedLost, 10),
            Rule::Seal => (PIPELINED, AckedLost, 10),
            Rule::RetrySeal => (PIPELINED, AckedLost, 15),
            Rule::CheckLog => (PIPELINED, AckedLost, 13),
            Rule::ReadLog => (PIPELINED, ScanMissesAcked, 8),
            Rule::ReadDirect => (PIPELINED, ScanMissesAcked, 6),
            Rule::Predecessor => (PIPELINED, ScanMissesAcked, 13),
            Rule::Closed => (three, AckedLost, 25),
            Rule::HeadBeyond => (PIPELINED, AckedLost, 7),
            Rule::EveryShard => (TWO_SHARDS, AckedLost, 6),
            Rule::FailedKeys => (three, AckedLost, 25),
            Rule::SweeperSeals => (Bounds { sweeper: true, ..three }, AckedLost, 25),
            Rule::SealsStay => (PIPELINED, ConflictingAcks, 17),
            Rule::ConfirmMarker => (PIPELINED, ConflictingAcks, 15),
        };
        let report = search(Rules::ALL.without(*rule), bounds);
        println!("without {rule}: {}\n{report}\n", rule.without());
        let Outcome::Violated { violation, trace } = report.outcome else {
            panic!("no counterexample without {rule}");
        };
        assert_eq!((violation, trace.len()), (expected, steps), "{rule}");
    }
}
