//! Tests of concurrent requests whose validation and commands interleave.

use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_registry::Outcome;
use klamm_registry_api::Response;
use serde_json::{Value, json};

use crate::host::{
    Broker, NONE, check, id_and_version, interleave, json_of, record, record_with_references, with,
};

/// Runs registrations concurrently, so that all are validated before any is decided. Returns the responses and the number of `Stale`
/// outcomes.
fn race(cluster: &Broker, registrations: impl Iterator<Item = (String, Value)>) -> (Vec<Response>, usize) {
    let callers: Vec<_> = registrations
        .map(|(subject, body)| (cluster.peer(), format!("POST /subjects/{subject}/versions"), body))
        .collect();
    let responses =
        interleave(callers.iter().map(|(broker, line, body)| broker.request(line, body.to_string())));
    let outcomes = callers.iter().flat_map(|(broker, ..)| broker.outcomes.lock().clone());
    (responses, outcomes.filter(|outcome| *outcome == Outcome::Stale).count())
}

fn ids_and_versions(responses: &[Response]) -> Vec<(i64, i64)> {
    responses.iter().map(|response| id_and_version(&json_of(response))).collect()
}

/// Returns a broker whose first command loses a race: `other` runs on a peer after the request is validated and before the command is
/// decided.
fn broker_losing_race_to(cluster: &Broker, other: fn(&Broker)) -> Broker {
    let (peer, once) = (cluster.peer(), std::sync::Once::new());
    Broker { before_submit: Some(Box::new(move || once.call_once(|| other(&peer)))), ..cluster.peer() }
}

#[test]
fn concurrent_registrations_of_one_schema_get_one_id() {
    check(|b| {
        let (responses, stale) = race(b, (0..6).map(|index| (format!("s{}", index % 2), record("x"))));
        assert_eq!((ids_and_versions(&responses), stale), (vec![(1, 1); 6], 0));
    });
}

#[test]
fn subjects_do_not_make_each_other_stale() {
    check(|b| {
        let (responses, stale) =
            race(b, (1..=4).map(|index| (format!("s{index}"), record(&format!("f{index}")))));
        assert_eq!((ids_and_versions(&responses), stale), (vec![(1, 1), (2, 1), (3, 1), (4, 1)], 0));
    });
}

#[test]
fn race_loser_is_checked_against_the_winning_version() {
    check(|b| {
        let (responses, _) = race(b, ["x", "y"].into_iter().map(|fields| ("a".to_owned(), record(fields))));
        assert_eq!([responses[0].status, responses[1].status], [200, 409]);
        let (responses, stale) =
            race(b, (2..=4).map(|index| ("a".to_owned(), record(&format!("f{index}?")))));
        assert_eq!((ids_and_versions(&responses), stale), (vec![(2, 2), (3, 3), (4, 4)], 3));
    });
}

#[test]
fn changed_preconditions_are_validated_again() {
    check(|b| {
        b.register("a", &record("x"));
        broker_losing_race_to(b, |b| b.set_level("", "FULL")).fails(
            409,
            "POST /subjects/a/versions",
            &record("y?"),
        );
        broker_losing_race_to(b, |b| b.set_mode("a", "READONLY")).fails(
            42205,
            "POST /subjects/a/versions",
            &record("x y?"),
        );
        b.register("row", &record("r"));
        broker_losing_race_to(b, |b| b.remove("/subjects/row")).fails(
            42201,
            "POST /subjects/b/versions",
            &record_with_references("B", &[("Row", "row", 1)]),
        );
        b.register("row", &record("r"));
        broker_losing_race_to(b, |b| _ = b.register("b", &record_with_references("B", &[("Row", "row", 1)])))
            .fails(42206, "DELETE /subjects/row", NONE);
        b.set_level("c", "NONE");
        broker_losing_race_to(b, |b| _ = b.register("c", &with(record("x"), json!({"ruleSet": {"a": 1}}))))
            .register("c", &record("y"));
        assert_eq!(b.get("/subjects/c/versions/2")["ruleSet"], json!({"a": 1}));
    });
}

#[test]
fn a_late_deletion_spares_a_version_that_reuses_the_number() {
    check(|b| {
        b.register("a", &record("x"));
        let late = broker_losing_race_to(b, |b| {
            b.remove("/subjects/a");
            b.register("a", &record("y"));
        });
        late.delete("/subjects/a/versions/latest");
        assert_eq!(b.get("/subjects/a/versions/1")["id"], 2);
    });
}

#[test]
fn stale_registration_retries_are_bounded() {
    let cluster = Broker::default();
    let (peer, count) = (cluster.peer(), AtomicUsize::new(0));
    let overtake =
        move || _ = peer.register("a", &record(&format!("f{}?", count.fetch_add(1, Ordering::Relaxed))));
    let b = Broker { before_submit: Some(Box::new(overtake)), ..cluster.peer() };
    b.fails(50002, "POST /subjects/a/versions", &record("x?"));
    assert_eq!(b.outcomes.lock().len(), 100);
}
