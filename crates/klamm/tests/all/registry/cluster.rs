//! Tests of the registry on three brokers with their own disks: any broker serves it, and no failure loses a schema or reuses its id.

use std::{collections::BTreeMap, thread};

use klamm_testing::{Broker, Launched, Signal, eventually, free_address};
use serde_json::{Value, json};

use super::{
    Site,
    http::{Response, call, get},
    schema,
};

/// Retries a request while the cluster is unavailable. Returns the first response below status 500, so a stale response fails the test.
fn call_with_retry(broker: &Broker, request_line: &str, body: &Value) -> Response {
    eventually(|| match call(&broker.http, request_line, body) {
        Ok(response) if response.status < 500 => Ok(response),
        other => Err(format!("{request_line}: {other:?}")),
    })
}

fn read(broker: &Broker, target: &str) -> Response {
    call_with_retry(broker, &format!("GET {target}"), &Value::Null)
}

/// Registers a schema with one field, and returns its id.
fn register(broker: &Broker, subject: &str, field: &str) -> u64 {
    let response = call_with_retry(broker, &format!("POST /subjects/{subject}/versions"), &schema(&[field]));
    response.ok()["id"].as_u64().expect("an id")
}

/// Registers a schema through each broker concurrently, and returns the ids. `field` maps a broker's index to the schema's field name.
fn register_concurrently(brokers: &[Broker], subject: &str, field: impl Fn(usize) -> String) -> Vec<u64> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (number, broker) in brokers.iter().enumerate() {
            let field = field(number);
            threads.push(scope.spawn(move || register(broker, subject, &field)));
        }
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// The schemas whose registration was acknowledged: maps each schema id to the name of the schema's only field.
#[derive(Default)]
struct AcknowledgedSchemas(BTreeMap<u64, String>);

impl AcknowledgedSchemas {
    fn add(&mut self, id: u64, field: &str) {
        assert_eq!(self.0.insert(id, field.to_owned()), None, "id {id} was given twice");
    }

    fn check(&self, broker: &Broker) {
        for (id, field) in &self.0 {
            let found = read(broker, &format!("/schemas/ids/{id}")).ok();
            let found: Value = serde_json::from_str(found["schema"].as_str().unwrap()).unwrap();
            assert_eq!(found["fields"][0]["name"], *field, "id {id}");
        }
    }
}

/// Removes the controller from `brokers`, which must be ordered by id. Returns the controller's id and the broker.
fn take_controller(brokers: &mut Vec<Broker>) -> (usize, Broker) {
    let id = eventually(|| {
        let metrics = get(&brokers[0].http, "/metrics").text;
        let line = metrics.lines().find(|line| line.starts_with("klamm_controller"));
        let id = line.and_then(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
        id.filter(|id| (1..=3).contains(id)).ok_or_else(|| format!("no controller: {line:?}"))
    });
    (id, brokers.remove(id - 1))
}

#[test]
fn ids_and_versions_survive_failures() {
    let (site, peers) = (Site::new(), [(); 3].map(|()| free_address()).join(","));
    let launch = |id| site.launch(id, "--http", &["--cluster", &peers]);

    // The first broker can't finish starting without its peers.
    let first = launch(1);
    let starting =
        eventually(|| call(&first.http, "GET /subjects", &Value::Null).map_err(|error| error.to_string()));
    starting.check_error(503, "the broker is starting");
    let mut brokers = Vec::from([first, launch(2), launch(3)].map(Launched::ready));
    let mut acknowledged = AcknowledgedSchemas::default();

    let ids = register_concurrently(&brokers, "same-value", |_| "same".to_owned());
    assert_eq!(ids, [ids[0]; 3]);
    acknowledged.add(ids[0], "same");
    assert_eq!(read(&brokers[1], "/subjects/same-value/versions").ok(), json!([1]));
    let ids = register_concurrently(&brokers, "other-value", |number| format!("other{number}"));
    ids.iter().enumerate().for_each(|(number, id)| acknowledged.add(*id, &format!("other{number}")));
    assert_eq!(read(&brokers[2], "/subjects/other-value/versions").ok(), json!([1, 2, 3]));

    for (number, writer) in brokers.iter().enumerate() {
        let field = format!("own{number}");
        let id = register(writer, "own-value", &field);
        acknowledged.add(id, &field);
        for reader in &brokers {
            assert_eq!(read(reader, "/subjects/own-value/versions/latest").ok()["id"], id);
        }
    }

    // A controller that was replaced while its process was frozen must not respond from its stale state.
    let (id, frozen) = take_controller(&mut brokers);
    frozen.process.freeze().unwrap();
    let meanwhile = register(&brokers[0], "own-value", "meanwhile");
    acknowledged.add(meanwhile, "meanwhile");
    frozen.process.signal(Signal::CONT).unwrap();
    assert_eq!(read(&frozen, "/subjects/own-value/versions/latest").ok()["id"], meanwhile);
    brokers.insert(id - 1, frozen);

    drop(take_controller(&mut brokers));
    acknowledged.add(register(&brokers[0], "own-value", "later"), "later");
    acknowledged.check(&brokers[1]);

    // Permanently delete the schema with the highest id, to check that the id is not reused. A retried deletion returns 404.
    let deleted = register(&brokers[1], "deleted-value", "deleted");
    for request_line in ["DELETE /subjects/deleted-value", "DELETE /subjects/deleted-value?permanent=true"] {
        let response = call_with_retry(&brokers[0], request_line, &Value::Null);
        assert!([200, 404].contains(&response.status), "{response:?}");
    }

    drop(brokers);
    let brokers = [1, 2, 3].map(launch).map(Launched::ready);
    brokers.iter().for_each(|broker| acknowledged.check(broker));
    read(&brokers[0], &format!("/schemas/ids/{deleted}")).check_error(404, "");
    assert!(register(&brokers[1], "own-value", "last") > deleted);
    assert_eq!(read(&brokers[2], "/subjects/own-value/versions").ok(), json!([1, 2, 3, 4, 5, 6]));
}
