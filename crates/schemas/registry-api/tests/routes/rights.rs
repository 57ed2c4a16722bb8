//! Tests of authorization for callers with limited permissions.

use klamm_registry_api::Action;
use serde_json::json;

use crate::host::{Broker, NONE, check, record, record_with_references, with};

/// Returns a broker whose caller has all permissions on the subject "own", and only write permission on the subject "drop".
fn restricted_broker(admin: &Broker) -> Broker {
    let rights = |action, subject: Option<&str>| {
        subject == Some("own") || (action, subject) == (Action::Write, Some("drop"))
    };
    Broker { permissions: Some(rights), ..admin.peer() }
}

#[test]
fn listings_contain_only_readable_subjects() {
    check(|admin| {
        for subject in ["hidden", "own", ":.dev:own", ":.prod:hidden"] {
            admin.register(subject, &record("x"));
        }
        admin.register("referrer", &record_with_references("A", &[("Row", "own", 1)]));
        let b = restricted_broker(admin);
        assert_eq!(b.get("/subjects"), json!(["own", ":.dev:own"]));
        assert_eq!(b.get("/contexts"), json!([".", ".dev"]));
        assert_eq!(b.get("/schemas").as_array().unwrap().len(), 1);
        assert_eq!(b.get("/schemas/ids/1/subjects"), json!(["own"]));
        assert_eq!(b.get("/schemas/ids/1?subject=hidden").get("version"), None);
        assert_eq!(b.get("/subjects/own/versions/1/referencedby"), json!([]));
        assert!(b.audit.lock().is_empty());
        assert!(!b.fails(42206, "DELETE /subjects/own", NONE).contains("referrer"));
    });
}

#[test]
fn denials_reveal_nothing() {
    check(|admin| {
        let guid = admin.ok("POST /subjects/hidden/versions", &record("secret"))["guid"]
            .as_str()
            .unwrap()
            .to_owned();
        admin.register("drop", &with(record("secret"), json!({"metadata": {"properties": {"a": "secret"}}})));
        let b = restricted_broker(admin);
        for target in [
            "ids/1",
            "ids/1/schema",
            "ids/1/versions",
            &format!("guids/{guid}"),
            &format!("guids/{guid}/ids"),
        ] {
            assert!(!b.fails(40301, &format!("GET /schemas/{target}"), NONE).contains("hidden"));
            assert_eq!(b.audit.lock().pop().unwrap(), "no Read on hidden");
        }
        for subject in ["hidden", "missing"] {
            for (action, line) in [
                ("Read", "GET /subjects/@/versions"),
                ("Read", "GET /subjects/@/versions/1"),
                ("Read", "GET /subjects/@/versions/1/referencedby"),
                ("Read", "GET /subjects/@/metadata"),
                ("Read", "POST /subjects/@"),
                ("Read", "POST /compatibility/subjects/@/versions"),
                ("Read", "GET /config/@"),
                ("Read", "GET /mode/@"),
                ("Write", "POST /subjects/:.dev:@/versions"),
                ("Delete", "DELETE /subjects/@"),
                ("Delete", "DELETE /subjects/@/versions/1"),
                ("Configure", "PUT /config/@"),
                ("Configure", "DELETE /config/@"),
                ("Configure", "PUT /mode/@"),
                ("Configure", "DELETE /mode/@"),
            ] {
                assert_eq!(
                    b.fails(40301, &line.replace('@', subject), &record("x")),
                    format!("no {action} on {subject}")
                );
            }
            b.fails(
                40301,
                "POST /subjects/own/versions",
                &record_with_references("A", &[("Row", subject, 1)]),
            );
        }
        assert_eq!(b.fails(40301, "PUT /config/:.dev:", NONE), "no Configure on the registry");
        admin.set_level("drop", "FULL");
        assert!(!b.fails(409, "POST /subjects/drop/versions", &record("x")).contains("secret"));
        admin.set_level("drop", "NONE");
        assert!(!b.ok("POST /subjects/drop/versions", &record("x")).to_string().contains("secret"));
    });
}

#[test]
fn lookup_by_id_catches_up_before_denying() {
    let admin = Broker::default();
    admin.register("hidden", &record("x"));
    let b = restricted_broker(&admin);
    b.fails(40301, "GET /schemas/ids/1", NONE);
    admin.register("own", &record("x"));
    assert_eq!(b.get("/schemas/ids/1")["schemaType"], "AVRO");
}

#[test]
fn importing_an_id_requires_permission_to_configure_the_context() {
    check(|admin| {
        let b = restricted_broker(admin);
        b.set_mode("own", "IMPORT");
        b.fails(40301, "POST /subjects/own/versions", &with(record("x"), json!({"id": i32::MAX})));
        assert_eq!(*b.audit.lock(), ["own: set mode=IMPORT", "no Configure on the registry"]);
    });
}

#[test]
fn references_require_read_permission_at_any_depth() {
    check(|admin| {
        admin.register("hidden", &record("secret"));
        admin.register("own", &record_with_references("A", &[("Row", "hidden", 1)]));
        let b = restricted_broker(admin);
        let through_own = record_with_references("B", &[("A", "own", 1)]);
        // The first schema is compared with the stored version of "own". The second references that version.
        for body in [record("x"), through_own.clone()] {
            for line in
                ["POST /compatibility/subjects/own/versions?verbose=true", "POST /subjects/own/versions"]
            {
                assert!(!b.fails(40301, line, &body).contains("hidden"));
                assert_eq!(b.audit.lock().pop().unwrap(), "no Read on hidden");
            }
        }
        b.fails(40301, "POST /subjects/drop/versions", &through_own);
        admin.register("drop", &through_own);
        assert_eq!(b.get("/subjects/own/versions/1")["references"][0]["subject"], "hidden");
    });
}
