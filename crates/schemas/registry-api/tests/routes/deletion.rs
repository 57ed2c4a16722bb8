//! Tests of soft and permanent deletion.

use klamm_registry::Counts;
use serde_json::json;

use crate::host::{NONE, check, record};

#[test]
fn version_must_be_soft_deleted_before_permanent_deletion() {
    check(|b| {
        b.register("a", &record("x"));
        b.register("a", &record("x y?"));
        b.fails(40407, "DELETE /subjects/a/versions/2?permanent=true", NONE);
        assert_eq!(b.delete("/subjects/a/versions/latest"), 2);
        b.fails(40406, "DELETE /subjects/a/versions/2", NONE);
        b.fails(40402, "GET /subjects/a/versions/2", NONE);
        b.fails(40403, "POST /subjects/a", &record("x y?"));
        assert_eq!(b.ok("POST /subjects/a?deleted=true", &record("x y?"))["deleted"], true);
        assert_eq!(b.get("/subjects/a/versions/latest")["version"], 1);
        assert_eq!(b.get("/subjects/a/versions/2?deleted=true")["schema"], b.get("/schemas/ids/2")["schema"]);
        assert_eq!(b.get("/schemas/ids/2/versions"), json!([]));
        assert_eq!(b.get("/schemas/ids/2/subjects?deleted=true"), json!(["a"]));
        for (query, numbers) in [
            ("", json!([1])),
            ("deleted", json!([1, 2])),
            ("deletedOnly", json!([2])),
            ("deletedAsNegative", json!([1, -2])),
        ] {
            let query = if query.is_empty() { String::new() } else { format!("?{query}=true") };
            assert_eq!(b.get(&format!("/subjects/a/versions{query}")), numbers);
        }
        assert_eq!(b.delete("/subjects/a/versions/2?permanent=true"), 2);
        b.fails(40402, "DELETE /subjects/a/versions/2?permanent=true", NONE);
        b.fails(40403, "GET /schemas/ids/2", NONE);
        b.fails(40401, "DELETE /subjects/b/versions/1", NONE);
    });
}

#[test]
fn subject_must_be_soft_deleted_before_permanent_deletion() {
    check(|b| {
        b.register("a", &record("x"));
        b.register("a", &record("x y?"));
        b.set_level("a", "FULL");
        b.fails(40405, "DELETE /subjects/a?permanent=true", NONE);
        b.delete("/subjects/a/versions/1");
        assert_eq!(b.delete("/subjects/a"), json!([2]));
        b.fails(40404, "DELETE /subjects/a", NONE);
        b.fails(40401, "GET /subjects/a/versions", NONE);
        assert_eq!((b.get("/subjects"), b.state().counts().subjects), (json!([]), 0));
        assert_eq!(b.get("/config/a")["compatibilityLevel"], "FULL");
        assert_eq!(b.delete("/subjects/a?permanent=true"), json!([1, 2]));
        b.fails(40401, "DELETE /subjects/a?permanent=true", NONE);
        b.fails(40408, "GET /config/a", NONE);
        assert_eq!((b.get("/subjects?deleted=true"), b.state().counts()), (json!([]), Counts::default()));
    });
}

#[test]
fn version_numbers_are_reused_only_after_permanent_deletion_and_ids_never() {
    check(|b| {
        b.register("a", &record("x"));
        b.delete("/subjects/a");
        assert_eq!(b.register("a", &record("y")), (2, 2));
        b.delete("/subjects/a");
        assert_eq!(b.register("a", &record("x")), (1, 3));
        assert_eq!(b.get("/subjects/a/versions?deleted=true"), json!([2, 3]));
        b.remove("/subjects/a");
        assert_eq!(b.register("a", &record("y")), (3, 1));
        b.fails(40403, "GET /schemas/ids/2", NONE);
    });
}

#[test]
fn schema_is_retained_while_another_subject_uses_it() {
    check(|b| {
        b.register("a", &record("x"));
        b.register("b", &record("x"));
        b.remove("/subjects/a");
        assert_eq!(b.get("/schemas/ids/1/subjects"), json!(["b"]));
        assert_eq!(b.register("a", &record("x")), (1, 1));
    });
}
