//! Tests of imported GUIDs, and of fingerprints that another release computed.

use std::sync::Arc;

use klamm_registry::{Command, Content, Preconditions, Registration, RequestedVersion};
use klamm_registry_api::subject_has_schema;
use klamm_schema::SchemaId;
use serde_json::{Value, json};

use crate::host::{
    Broker, NONE, check, decide, from_backup, from_snapshot, record, record_with_references, with,
};

const FIRST: &str = "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0";
const SECOND: &str = "11111111-2222-3333-4444-555555555555";

fn imported(fields: &str, id: i32, guid: &str) -> Value {
    with(record(fields), json!({"id": id, "guid": guid}))
}

#[test]
fn an_import_keeps_its_guid() {
    check(|b| {
        b.set_mode("", "IMPORT");
        for _ in 0..2 {
            let registered = b.ok("POST /subjects/a/versions", &imported("x", 7, FIRST));
            assert_eq!(registered, json!({"id": 7, "version": 1, "guid": FIRST}));
        }
        // The source registry may have two ids and GUIDs for what is one schema here.
        b.register("b", &imported("x", 8, SECOND));
        b.set_mode("", "READWRITE");
        for state in [b.state(), from_snapshot(&b.state()), from_backup(&b.state())] {
            let b = Broker { controller: Arc::new(state.into()), ..Broker::default() };
            for (subject, id, guid) in [("a", 7, FIRST), ("b", 8, SECOND)] {
                for target in [
                    format!("/schemas/guids/{guid}"),
                    format!("/schemas/ids/{id}"),
                    format!("/subjects/{subject}/versions/1"),
                ] {
                    assert_eq!(b.get(&target)["guid"], guid, "{target}");
                }
                for line in
                    [format!("POST /subjects/{subject}"), format!("POST /subjects/{subject}/versions")]
                {
                    assert_eq!(b.ok(&line, &record("x"))["guid"], guid, "{line}");
                }
                let named = SchemaId::Guid(guid.parse().unwrap());
                assert!(
                    subject_has_schema(&b.state(), subject, named)
                        && !subject_has_schema(&b.state(), "c", named)
                );
                assert_eq!(
                    b.cache.get(&b.state(), subject, named).unwrap().decode(&[2], None).unwrap(),
                    r#"{"x":1}"#
                );
            }
            assert_eq!(b.get(&format!("/schemas/guids/{FIRST}/ids"))[0], json!({"context": ".", "id": 7}));
        }
    });
}

#[test]
fn existing_version_accepts_a_guid_only_in_import_mode() {
    check(|b| {
        let own = b.ok("POST /subjects/a/versions", &record("x"))["guid"].as_str().unwrap().to_owned();
        assert_eq!(b.ok("POST /subjects/a/versions", &imported("x", 1, FIRST))["guid"], own);
        b.set_mode("a", "IMPORT");
        let writer = Broker { permissions: Some(|_, subject| subject.is_some()), ..b.peer() };
        writer.fails(40301, "POST /subjects/a/versions", &imported("x", 1, FIRST));
        b.fails(40403, &format!("GET /schemas/guids/{FIRST}"), NONE);
        assert_eq!(b.register("a", &imported("x", 1, FIRST)), (1, 1));
        for guid in [FIRST, &own] {
            assert_eq!(b.get(&format!("/schemas/guids/{guid}"))["schema"], b.get("/schemas/ids/1")["schema"]);
        }
    });
}

#[test]
fn guid_cannot_be_rebound_to_another_schema() {
    check(|b| {
        let own = b.ok("POST /subjects/own/versions", &record("z"))["guid"].as_str().unwrap().to_owned();
        b.set_mode("", "IMPORT");
        b.register("a", &imported("x", 7, FIRST));
        let register = "POST /subjects/a/versions";
        assert!(b.fails(42205, register, &imported("x", 7, SECOND)).contains("another GUID"));
        b.fails(42201, register, &imported("y", 8, "nonsense"));
        b.remove("/subjects/a");
        b.fails(40403, &format!("GET /schemas/guids/{FIRST}"), NONE);
        for guid in [FIRST, &own] {
            assert!(b.fails(42205, register, &imported("y", 8, guid)).contains("another schema"));
        }
        assert_eq!(b.register("a", &imported("x", 7, FIRST)), (7, 1));
    });
}

#[test]
fn a_schema_with_the_fingerprint_of_another_release_is_found() {
    check(|b| {
        let other = Broker::default();
        other.register("a", &record("x"));
        let content =
            Content { fingerprint: [7; 32], ..(*other.state().latest("a").unwrap().content).clone() };
        let registration = Registration {
            subject: "a".into(),
            content: Arc::new(content),
            id: None,
            guid: None,
            version: RequestedVersion::Any,
            now_ms: 0,
            preconditions: Preconditions::default(),
        };
        decide(&mut b.controller.lock(), &Command::Register(registration));
        assert_eq!(b.ok("POST /subjects/a", &record("x"))["guid"], "07070707-0707-0707-0707-070707070707");
        assert_eq!(b.register("a", &record("x")), (1, 1));
        assert_eq!(b.register("a", &record("x y?")), (2, 2));
        assert_eq!(b.register("b", &record_with_references("B", &[("Row", "a", 1)])), (3, 1));
        b.set_mode("c", "IMPORT");
        assert_eq!(b.register("c", &with(record("x"), json!({"id": 1}))), (1, 1));
    });
}
