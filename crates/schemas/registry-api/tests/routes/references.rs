//! Tests of references between schemas.

use klamm_schema::{
    SchemaId,
    limits::{IMPORT_DEPTH_MAX, IMPORTS_MAX},
};
use serde_json::json;

use crate::host::{Broker, NONE, check, record, record_with_references, with};

#[test]
fn references_are_returned_and_listed() {
    check(|b| {
        b.register("row", &record("x"));
        assert_eq!(b.register("a", &record_with_references("A", &[("Row", "row", -1)])), (2, 1));
        assert_eq!(b.register("a", &record_with_references("A", &[("Row", "row", 1)])), (2, 1));
        let references = json!([{"name": "Row", "subject": "row", "version": 1}]);
        assert_eq!(b.get("/schemas/ids/2")["references"], references);
        assert_eq!(b.get("/subjects/a/versions/1")["references"], references);
        assert_eq!(b.ok("POST /subjects/a", &b.get("/schemas/ids/2"))["references"], references);
        assert_eq!(b.get("/subjects/row/versions/latest/referencedby"), json!([2]));
        assert_eq!(b.get("/subjects/a/versions/1/referencedby"), json!([]));
    });
}

#[test]
fn a_protobuf_file_imports_a_subject_with_slashes() {
    check(|b| {
        let file =
            |text: &str| json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {text}")});
        b.register("shop%2Fpart.proto", &file("message Part {}"));
        let order = file("import \"shop/part.proto\"; message Order { Part part = 1; }");
        b.fails(42201, "POST /subjects/a/versions", &order);
        let references =
            json!({"references": [{"name": "shop/part.proto", "subject": "shop/part.proto", "version": 1}]});
        assert_eq!(b.register("a", &with(order, references)), (2, 1));
        assert_eq!(b.register("a", &b.peer().get("/schemas/ids/2?format=serialized")), (2, 1));
    });
}

#[test]
fn a_referenced_version_is_not_deleted() {
    check(|b| {
        b.register("row", &record("x"));
        b.register("a", &record_with_references("A", &[("Row", "row", 1)]));
        b.fails(42206, "DELETE /subjects/row", NONE);
        b.fails(42206, "DELETE /subjects/row/versions/1", NONE);
        b.delete("/subjects/a");
        assert_eq!(b.get("/subjects/row/versions/1/referencedby"), json!([]));
        assert_eq!(b.get("/subjects/row/versions/1/referencedby?deleted=true"), json!([2]));
        b.delete("/subjects/row");
        b.fails(42206, "DELETE /subjects/row?permanent=true", NONE);
        b.fails(42201, "POST /subjects/b/versions", &record_with_references("B", &[("Row", "row", 1)]));
        // Registering the schema again creates a new version. The soft-deleted version is retained, because it is still referenced.
        assert_eq!(b.register("row", &record("x")), (1, 2));
        assert_eq!(b.get("/subjects/row/versions/1?deleted=true")["id"], 1);
        b.delete("/subjects/a?permanent=true");
        b.remove("/subjects/row");
    });
}

#[test]
fn self_referencing_subject_can_be_deleted_as_a_whole() {
    check(|b| {
        b.set_level("a", "NONE");
        b.register("a", &record("x"));
        b.register("a", &record_with_references("A", &[("Row", "a", 1)]));
        b.fails(42206, "DELETE /subjects/a/versions/1", NONE);
        b.remove("/subjects/a");
        assert_eq!(b.state().counts().schemas, 0);
    });
}

#[test]
fn reference_to_a_reused_version_number_gives_a_different_schema() {
    check(|b| {
        let guids = ["x", "y"].map(|field| {
            b.register("row", &record(field));
            let registered =
                b.ok("POST /subjects/a/versions", &record_with_references("A", &[("Row", "row", 1)]));
            let schema = b
                .cache
                .get(&b.state(), "a", SchemaId::Id(registered["id"].as_i64().unwrap() as i32))
                .unwrap();
            assert_eq!(schema.decode(&[2], None).unwrap(), json!({"row": {field: 1}}).to_string());
            b.remove("/subjects/a");
            b.remove("/subjects/row");
            registered["guid"].clone()
        });
        assert_ne!(guids[0], guids[1]);
    });
}

#[test]
fn bad_references_are_refused() {
    check(|b| {
        b.register("row", &record("x"));
        b.register("other", &record("y"));
        let long = "N".repeat(1025);
        for (targets, reason) in [
            (vec![("Row", "missing", 1)], "does not exist"),
            (vec![("Row", "row", 2)], "does not exist"),
            (vec![("A", "a", 1)], "does not exist"),
            (vec![("Row", "", 1)], "names no subject"),
            (vec![(&long, "row", 1)], "1024 bytes"),
            (vec![("Row", "row", 1), ("Row", "other", 1)], "two schemas"),
            (vec![("Row", "row", 1); IMPORTS_MAX + 1], "more than 1000"),
        ] {
            let message = b.fails(42201, "POST /subjects/a/versions", &record_with_references("A", &targets));
            assert!(message.contains(reason), "{message}");
        }
        b.fails(
            42201,
            "POST /subjects/a/versions",
            &with(record("x"), json!({"references": [{"name": "Row"}]})),
        );
    });
}

#[test]
fn a_chain_of_references_has_a_limit() {
    let b = Broker::default();
    // Each file imports the two previous files, so a traversal that did not track visited files would take exponential time.
    let link = |index: usize| {
        let before = (index.saturating_sub(2)..index).map(|at| format!("f{at}"));
        let imports: String = before.clone().map(|name| format!("import \"{name}\"; ")).collect();
        let references: Vec<_> =
            before.map(|name| json!({"name": name, "subject": name, "version": 1})).collect();
        json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {imports} message M{index} {{}}"), "references": references})
    };
    for index in 0..=IMPORT_DEPTH_MAX {
        b.register(&format!("f{index}"), &link(index));
    }
    assert!(
        b.peer().fails(42201, "POST /subjects/last/versions", &link(IMPORT_DEPTH_MAX + 1)).contains("chain")
    );
    assert_eq!(crate::host::from_backup(&b.state()).counts(), b.state().counts());
}

#[test]
fn avro_schema_may_inline_a_referenced_type() {
    check(|b| {
        b.register("row", &record("x"));
        let inlined = |fields: &str| {
            let row: serde_json::Value =
                serde_json::from_str(record(fields)["schema"].as_str().unwrap()).unwrap();
            let schema = json!({"type": "record", "name": "A", "fields": [{"name": "row", "type": row}]});
            with(record_with_references("A", &[("Row", "row", 1)]), json!({"schema": schema.to_string()}))
        };
        assert_eq!(b.register("a", &inlined("x")), (2, 1));
        assert_eq!(b.register("a", &inlined("x")), (2, 1));
        for line in ["POST /subjects/a", "POST /subjects/a?normalize=true"] {
            assert_eq!(b.ok(line, &inlined("x"))["id"], 2);
            assert_eq!(b.ok(line, &record_with_references("A", &[("Row", "row", 1)]))["id"], 2);
            assert_eq!(b.ok(line, &b.get("/schemas/ids/2"))["id"], 2);
        }
        let schema = b.peer().cache.get(&b.state(), "a", SchemaId::Id(2)).unwrap();
        assert_eq!(schema.decode(&[2], None).unwrap(), r#"{"row":{"x":1}}"#);
        b.fails(42201, "POST /subjects/b/versions", &inlined("y"));
    });
}
