//! Tests that a schema registration is canceled if its client disconnects during the compatibility check.

use serde_json::{Value, json};

use super::{
    Site,
    http::{Connection, call, get},
    schema,
};

const REGISTER: &str = "POST /subjects/wide/versions";
const VERSIONS: usize = 10;
/// The check costs the square of this. It must stay far below the time limit of a registration, also on a busy machine.
const BRANCHES: usize = 120;

/// Returns a request body with a JSON Schema that is a wide union. All such schemas are compatible. They are quick to parse but slow to
/// compare, because the check searches one union for each branch of the other.
fn union_schema(title: &str) -> Value {
    let branches: Vec<Value> = (0..BRANCHES)
        .map(|number| json!({"type": "integer", "minimum": number * 10, "maximum": number * 10 + 1}))
        .collect();
    json!({"schemaType": "JSON", "schema": json!({"title": title, "anyOf": branches}).to_string()})
}

#[test]
fn an_abandoned_registration_adds_no_version() {
    let site = Site::new();
    let broker = site.launch(1, "--http", &[]).ready();
    let request = |line: &str, body: Value| call(&broker.http, line, &body).unwrap().ok();
    request("PUT /config/wide", json!({"compatibility": "NONE"}));
    for version in 1..=VERSIONS {
        request(REGISTER, union_schema(&version.to_string()));
    }
    request("PUT /config/wide", json!({"compatibility": "FULL_TRANSITIVE"}));

    let mut abandoned = Connection::open(&broker.http).unwrap();
    abandoned.write(REGISTER, &[], &union_schema("abandoned").to_string()).unwrap();
    // Give the broker time to start the registration: it does so while it handles this request, which is a single job.
    request("POST /compatibility/subjects/other/versions", schema(&["price"]));
    drop(abandoned);

    // This compatibility check costs the same and starts later, so the abandoned one would finish first if it were still running.
    assert_eq!(request(REGISTER, union_schema("kept"))["version"], VERSIONS + 1);
    assert_eq!(get(&broker.http, "/subjects/wide/versions").ok(), json!(Vec::from_iter(1..=VERSIONS + 1)));
}
