//! Tests of schema contexts, selected in subject names or by a path prefix.

use serde_json::json;

use crate::host::{NONE, check, record, record_with_references};

#[test]
fn each_context_has_its_own_ids() {
    check(|b| {
        assert_eq!(b.register(":.:1st", &record("x")), (1, 1));
        assert_eq!(b.register("%3A.dev%3Aa", &record("y")), (1, 1));
        assert_eq!(b.ok("POST /contexts/.dev/subjects/b/versions", &record("x"))["id"], 2);
        assert_eq!(b.register("z", &record("x")), (1, 1));
        assert_eq!(b.get("/contexts"), json!([".", ".dev"]));
        assert_eq!(b.get("/contexts?contextPrefix=.d"), json!([".dev"]));
        assert_eq!(b.get("/subjects"), json!(["1st", "z", ":.dev:a", ":.dev:b"]));
        assert_eq!(b.get("/subjects?subjectPrefix="), json!(["1st", "z"]));
        assert_eq!(b.get("/subjects?subjectPrefix=:*:a"), json!([":.dev:a"]));
        assert_eq!(b.get("/schemas/ids/1/subjects"), json!(["1st", "z"]));
        for target in
            ["/contexts/dev/subjects", "/contexts/:.dev:/subjects/", "/subjects?subjectPrefix=:.dev:"]
        {
            assert_eq!(b.get(target), json!([":.dev:a", ":.dev:b"]));
        }
        let guid = b.get("/subjects/:.dev:a/versions/1")["guid"].clone();
        for target in [
            "/contexts/.dev/schemas/ids/1",
            "/schemas/ids/1?subject=:.dev:",
            "/schemas/ids/1?subject=:.dev:a",
        ] {
            assert_eq!(b.get(target)["guid"], guid);
        }
        b.fails(40403, "GET /schemas/ids/2", NONE);
        let guid = b.get("/contexts/./schemas/ids/1")["guid"].as_str().unwrap().to_owned();
        assert_eq!(
            b.get(&format!("/schemas/guids/{guid}/ids")),
            json!([{"context": ".", "id": 1}, {"context": ".dev", "id": 2}])
        );
    });
}

#[test]
fn settings_come_from_the_context_then_from_the_global_one() {
    check(|b| {
        let level = |scope: &str| {
            b.get(&format!("/config/{scope}?defaultToGlobal=true"))["compatibilityLevel"].clone()
        };
        b.set_level("", "NONE");
        assert_eq!([level("a"), level(":.dev:a")], ["NONE", "BACKWARD"]);
        b.set_level(":.__GLOBAL:", "FULL");
        assert_eq!([level("a"), level(":.dev:a")], ["NONE", "FULL"]);
        b.ok("PUT /contexts/.dev/config", &json!({"compatibility": "FORWARD"}));
        assert_eq!([level(":.dev"), level(":.dev:a"), level(":.prod:a")], ["FORWARD", "FORWARD", "FULL"]);
        b.set_mode(":.dev:", "READONLY");
        b.fails(42205, "POST /subjects/:.dev:a/versions", &record("x"));
        assert_eq!(b.register("a", &record("x")), (1, 1));
    });
}

#[test]
fn a_reference_is_in_its_referrers_context_unless_it_names_one() {
    check(|b| {
        b.register("row", &record("x"));
        b.fails(42201, "POST /subjects/:.dev:a/versions", &record_with_references("A", &[("Row", "row", 1)]));
        b.register(":.dev:row", &record("y"));
        assert_eq!(b.register(":.dev:a", &record_with_references("A", &[("Row", "row", 1)])), (2, 1));
        assert_eq!(
            b.get("/subjects/:.dev:a/versions/1?referenceFormat=qualified")["references"][0]["subject"],
            ":.dev:row"
        );
        b.register(":.dev:b", &record_with_references("B", &[("Row", ":.:row", 1)]));
        b.fails(42206, "DELETE /subjects/row", NONE);
        b.fails(42206, "DELETE /subjects/:.dev:row", NONE);
    });
}

#[test]
fn a_deleted_context_keeps_its_ids() {
    check(|b| {
        b.register(":.dev:a", &record("x"));
        b.fails(42211, "DELETE /contexts/.dev", NONE);
        b.remove("/subjects/:.dev:a");
        assert_eq!(b.raw("DELETE /contexts/.dev", "").status, 204);
        assert_eq!(b.get("/contexts"), json!(["."]));
        assert_eq!(b.register(":.dev:a", &record("y")), (2, 1));
    });
}

#[test]
fn an_id_is_found_in_the_context_that_has_the_subject() {
    check(|b| {
        let first = b.ok("POST /subjects/a/versions", &record("x"))["guid"].clone();
        b.peer().register(":.dev:b", &record("y"));
        b.peer().register(":.dev:a", &record("z"));
        assert_eq!(b.get("/schemas/ids/2?subject=a")["subject"], ":.dev:a");
        assert_eq!(b.get("/schemas/ids/1?subject=b")["subject"], ":.dev:b");
        for target in [
            "/schemas/ids/1?subject=a",
            "/schemas/ids/1?subject=c",
            "/schemas/ids/1?subject=:.:b",
            "/contexts/./schemas/ids/1?subject=b",
        ] {
            assert_eq!(b.get(target)["guid"], first, "{target}");
        }
        b.fails(40403, "GET /schemas/ids/2?subject=b", NONE);
    });
}
