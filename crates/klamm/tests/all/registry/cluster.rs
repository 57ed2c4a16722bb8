//! Three brokers on their own disks: any of them responds, and no failure loses a schema or gives its id away again.

use std::{collections::BTreeMap, thread};

use klamm_testing::Signal;
use serde_json::{Value, json};

use super::{
    Launched, Site, free_address,
    http::{Response, call, get},
    schema,
};
use crate::common::stores::{Broker, eventually};

/// Repeats a request while the cluster is unavailable. Any other response counts, so a stale one fails the test.
fn settled(broker: &Broker, line: &str, body: &Value) -> Response {
    eventually(|| match call(&broker.http, line, body) {
        Ok(response) if response.status < 500 => Ok(response),
        other => Err(format!("{line}: {other:?}")),
    })
}

fn read(broker: &Broker, target: &str) -> Response {
    settled(broker, &format!("GET {target}"), &Value::Null)
}

/// Registers a schema with one field, and gives its id.
fn register(broker: &Broker, subject: &str, field: &str) -> u64 {
    let response = settled(broker, &format!("POST /subjects/{subject}/versions"), &schema(&[field]));
    response.ok()["id"].as_u64().expect("an id")
}

/// Registers at all brokers at once.
fn register_at_all(brokers: &[Broker], subject: &str, field: impl Fn(usize) -> String) -> Vec<u64> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (number, broker) in brokers.iter().enumerate() {
            let field = field(number);
            threads.push(scope.spawn(move || register(broker, subject, &field)));
        }
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// The acknowledged schemas: the name of the field, by id.
#[derive(Default)]
struct Acknowledged(BTreeMap<u64, String>);

impl Acknowledged {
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

/// Takes the controller out of the brokers, which are in the order of their ids. Gives its id, too.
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
fn ids_and_versions_hold_through_failures() {
    let (site, peers) = (Site::new(), [(); 3].map(|()| free_address()).join(","));
    let launch = |id| site.launch(id, "--http", &["--cluster", &peers]);

    // It can't start without the others.
    let first = launch(1);
    let starting =
        eventually(|| call(&first.http, "GET /subjects", &Value::Null).map_err(|error| error.to_string()));
    starting.check_error(503, "the broker is starting");
    let mut brokers = Vec::from([first, launch(2), launch(3)].map(Launched::ready));
    let mut acknowledged = Acknowledged::default();

    let ids = register_at_all(&brokers, "same-value", |_| "same".to_owned());
    assert_eq!(ids, [ids[0]; 3]);
    acknowledged.add(ids[0], "same");
    assert_eq!(read(&brokers[1], "/subjects/same-value/versions").ok(), json!([1]));
    let ids = register_at_all(&brokers, "other-value", |number| format!("other{number}"));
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

    // A controller that was replaced while it stood still does not respond from its old state.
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

    // The highest id leaves no schema behind. A deletion that is repeated finds nothing.
    let deleted = register(&brokers[1], "deleted-value", "deleted");
    for line in ["DELETE /subjects/deleted-value", "DELETE /subjects/deleted-value?permanent=true"] {
        let response = settled(&brokers[0], line, &Value::Null);
        assert!([200, 404].contains(&response.status), "{response:?}");
    }

    drop(brokers);
    let brokers = [1, 2, 3].map(launch).map(Launched::ready);
    brokers.iter().for_each(|broker| acknowledged.check(broker));
    read(&brokers[0], &format!("/schemas/ids/{deleted}")).check_error(404, "");
    assert!(register(&brokers[1], "own-value", "last") > deleted);
    assert_eq!(read(&brokers[2], "/subjects/own-value/versions").ok(), json!([1, 2, 3, 4, 5, 6]));
}
