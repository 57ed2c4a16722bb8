//! Tests of registrations that have metadata or rules, but no schema.

use klamm_registry_api::Action;
use serde_json::{Value, json};

use crate::host::{Broker, check, id_and_version, interleave, json_of, record, record_with_references, with};

fn owner(name: &str) -> Value {
    json!({"metadata": {"properties": {"owner": name}}})
}

#[test]
fn the_latest_version_supplies_the_schema() {
    check(|b| {
        b.register(":.dev:row", &record("x"));
        b.register(":.dev:a", &record_with_references("A", &[("Row", "row", 1)]));
        let first = b.get("/subjects/:.dev:a/versions/1");
        for _ in 0..2 {
            let second = b.ok("POST /subjects/:.dev:a/versions", &owner("x"));
            assert_eq!(id_and_version(&second), (3, 2));
            assert_eq!((&second["schema"], &second["references"]), (&first["schema"], &first["references"]));
        }
        let rules = json!({"ruleSet": {"domainRules": [{"name": "r"}]}, "schema": ""});
        assert_eq!(b.register(":.dev:a", &rules), (4, 3));
        assert_eq!(b.get("/subjects/:.dev:a/versions/3")["metadata"], owner("x")["metadata"]);
        // Version 2 has this metadata too, but lacks the inherited rules.
        assert_eq!(b.register(":.dev:a", &owner("x")), (4, 3));
        b.fails(42201, "POST /subjects/:.dev:a/versions", &with(owner("y"), json!({"version": 9})));
        assert_eq!(b.register(":.dev:a", &with(owner("y"), json!({"version": 4}))), (5, 4));
    });
}

#[test]
fn the_type_is_inherited_and_deleted_versions_are_skipped() {
    check(|b| {
        b.set_level("", "NONE");
        for (kind, text) in [("PROTOBUF", "syntax = 'proto3'; message M {}"), ("JSON", r#"{"type":"null"}"#)]
        {
            b.register(kind, &json!({"schemaType": kind, "schema": text}));
            b.register(kind, &record("x"));
            b.delete(&format!("/subjects/{kind}/versions/2"));
            assert_eq!(b.register(kind, &owner("x")).1, 3);
            let latest = b.get(&format!("/subjects/{kind}/versions/latest"));
            assert_eq!((&latest["schemaType"], &latest["schema"]), (&json!(kind), &json!(text)));
        }
    });
}

#[test]
fn other_requests_need_a_schema() {
    check(|b| {
        b.fails(42201, "POST /subjects/a/versions", &owner("x"));
        b.register("a", &record("x"));
        b.fails(42201, "POST /subjects/a/versions", &json!({"schema": ""}));
        b.fails(42201, "POST /subjects/a", &owner("x"));
        b.fails(42201, "POST /compatibility/subjects/a/versions", &owner("x"));
        b.set_mode("a", "IMPORT");
        b.fails(42201, "POST /subjects/a/versions", &with(owner("x"), json!({"id": 9})));
    });
}

#[test]
fn a_concurrent_registration_is_not_reverted() {
    let b = Broker::default();
    b.set_level("", "NONE");
    b.register("a", &record("x"));
    let requests =
        [record("y"), owner("x")].map(|body| b.request("POST /subjects/a/versions", body.to_string()));
    assert_eq!(id_and_version(&json_of(&interleave(requests)[1])), (3, 3));
    assert_eq!(b.get("/subjects/a/versions/3")["schema"], b.get("/subjects/a/versions/2")["schema"]);
}

#[test]
fn a_writer_that_may_not_read_does_not_see_the_schema() {
    let b = Broker::default();
    b.register("a", &json!({"schema": r#"{"type":"record","name":"R","fields":[{"name":"secret","type":"int","default":""}]}"#}));
    b.ok("PUT /config", &json!({"validateNewSchemas": true}));
    let writer = Broker { permissions: Some(|action, _| action == Action::Write), ..b.peer() };
    assert!(
        !writer.ok("POST /subjects/a/versions?format=resolved", &owner("x")).to_string().contains("secret")
    );
}
