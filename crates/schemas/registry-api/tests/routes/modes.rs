//! Tests of the read-only modes and of import mode.

use serde_json::{Value, json};

use crate::host::{NONE, check, record, with};

fn imported(fields: &str, id: i32, version: i32) -> Value {
    with(record(fields), json!({"id": id, "version": version}))
}

#[test]
fn read_only_mode_rejects_changes_but_returns_existing_versions() {
    check(|b| {
        b.register("a", &record("x"));
        assert_eq!(b.get("/mode"), json!({"mode": "READWRITE"}));
        b.set_mode("", "READONLY");
        assert_eq!(b.register("a", &record("x")), (1, 1));
        assert!(b.fails(42205, "POST /subjects/a/versions", &record("x y?")).contains("read-only"));
        b.fails(42205, "DELETE /subjects/a", NONE);
        b.fails(42205, "PUT /config/a", &json!({"compatibility": "NONE"}));
        b.fails(40409, "GET /mode/a", NONE);
        b.fails(40401, "DELETE /mode/a", NONE);
        assert_eq!(b.get("/mode/a?defaultToGlobal=true")["mode"], "READONLY");
        b.set_mode("a", "READWRITE");
        assert_eq!(b.register("a", &record("x y?")), (2, 2));
        b.set_mode("", "READONLY_OVERRIDE");
        b.fails(42205, "POST /subjects/a/versions", &record("x z?"));
        assert_eq!(b.delete("/mode")["mode"], "READONLY_OVERRIDE");
        assert_eq!(b.delete("/mode/a")["mode"], "READWRITE");
        assert_eq!(b.register("a", &record("x z?")), (3, 3));
        b.fails(42204, "PUT /mode", &json!({"mode": "FORWARD"}));
    });
}

#[test]
fn import_mode_requires_an_empty_scope_or_force() {
    check(|b| {
        let import = json!({"mode": "IMPORT"});
        b.register("a", &record("x"));
        for scope in ["", "a", ":.__GLOBAL:"] {
            assert!(b.fails(42205, &format!("PUT /mode/{scope}"), &import).contains("force=true"));
        }
        b.ok("PUT /mode/b", &import);
        b.ok("PUT /mode/:.dev:", &import);
        b.ok("PUT /mode?force=True", &import);
        assert_eq!(b.get("/subjects"), json!(["a"]));
    });
}

#[test]
fn an_import_keeps_ids_and_versions() {
    check(|b| {
        assert!(
            b.fails(42205, "POST /subjects/a/versions", &imported("x", 7, 3)).contains("not in IMPORT mode")
        );
        b.set_mode("", "IMPORT");
        assert!(b.fails(42205, "POST /subjects/a/versions", &record("x")).contains("must bring its id"));
        assert_eq!(b.register("a", &imported("x", 70, 5)), (70, 5));
        assert_eq!(b.register("a", &imported("x", 70, 5)), (70, 5));
        assert_eq!(b.register("a", &imported("incompatible", 7, 2)), (7, 2));
        assert_eq!(b.register("a", &imported("x", 71, 0)), (71, 6));
        assert_eq!(b.get("/schemas/ids/71/versions"), json!([{"subject": "a", "version": 6}]));
        b.fails(42205, "POST /subjects/b/versions", &imported("y", 70, 1));
        b.fails(42205, "POST /subjects/a/versions", &imported("y", 8, 5));
        b.delete("/subjects/a/versions/2");
        assert_eq!(b.register("a", &imported("incompatible", 7, 2)), (7, 2));
        b.set_mode("", "READWRITE");
        assert_eq!(b.register("a", &record("x y?")), (72, 7));
        assert_eq!(b.get("/subjects/a/versions"), json!([2, 5, 6, 7]));
    });
}

#[test]
fn removed_id_can_be_imported_only_with_its_original_schema() {
    check(|b| {
        b.register("a", &record("x"));
        b.remove("/subjects/a");
        b.set_mode("", "IMPORT");
        assert!(
            b.fails(42205, "POST /subjects/a/versions", &imported("y", 1, 1)).contains("never used twice")
        );
        assert_eq!(b.register("b", &imported("x", 1, 1)), (1, 1));
    });
}

#[test]
fn ids_and_versions_do_not_wrap_around() {
    check(|b| {
        b.set_mode("", "IMPORT");
        b.register("a", &imported("x", i32::MAX, i32::MAX));
        b.fails(42205, "POST /subjects/a/versions", &imported("y", 1, 0));
        b.set_mode("", "READWRITE");
        b.fails(42205, "POST /subjects/b/versions", &record("y"));
        assert_eq!(b.register("b", &record("x")), (i32::MAX.into(), 1));
    });
}

fn schema_with_an_invalid_default() -> serde_json::Value {
    let field = json!({"name": "x", "type": "int", "default": "0"});
    json!({"schema": json!({"type": "record", "name": "Row", "fields": [field]}).to_string()})
}

#[test]
fn defaults_are_checked_only_where_validate_new_schemas_is_set() {
    check(|b| {
        let loose = schema_with_an_invalid_default();
        assert_eq!(b.register("a", &loose), (1, 1));
        b.ok("PUT /config", &json!({"validateNewSchemas": true}));
        for line in ["POST /subjects/b/versions", "POST /compatibility/subjects/b/versions"] {
            assert!(b.fails(42201, line, &loose).contains("does not fit the type int"));
        }
        let config = json!({"compatibility": "NONE", "validateNewSchemas": false});
        assert_eq!(b.ok("PUT /config/b", &config), config);
        assert_eq!(b.get("/config/b"), json!({"compatibilityLevel": "NONE", "validateNewSchemas": false}));
        assert_eq!(b.register("b", &loose), (1, 1));

        b.ok("DELETE /subjects/b", &json!(null));
        b.ok("DELETE /subjects/b?permanent=true", &json!(null));
        b.fails(42201, "POST /subjects/b/versions", &loose);
        b.ok("PUT /config/c", &json!({"validateNewSchemas": false}));
        b.ok("DELETE /config/c", &json!(null));
        b.fails(42201, "POST /subjects/c/versions", &loose);
    });
}

#[test]
fn an_import_skips_validate_new_schemas() {
    check(|b| {
        let old = schema_with_an_invalid_default();
        b.ok("PUT /config", &json!({"validateNewSchemas": true}));
        b.set_mode("", "IMPORT");
        assert_eq!(b.register("a", &with(old.clone(), json!({"id": 7, "version": 1}))), (7, 1));
        b.set_mode("", "READWRITE");
        assert_eq!(b.ok("POST /subjects/a", &old)["id"], 7);
        assert_eq!(b.register("a", &old), (7, 1));
        assert_eq!(b.register("a", &record("x?")), (8, 2));
    });
}
