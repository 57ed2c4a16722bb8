//! Tests of `format=resolved`.

use klamm_schema::limits::IMPORT_DEPTH_MAX;
use serde_json::{Value, json};

use crate::host::{Broker, NONE, check, record, record_with_references, with};

const RESOLVED: &str = r#"{"type":"record","name":"A","fields":[{"name":"row","type":{"type":"record","name":"Row","fields":[{"name":"x","type":"int"}]}}]}"#;

fn referrer() -> Value {
    with(record_with_references("A", &[("Row", "row", 1)]), json!({"metadata": {"properties": {"a": "b"}}}))
}

#[test]
fn every_route_writes_out_referenced_types() {
    check(|b| {
        b.register("row", &record("x"));
        let stored = b.ok("POST /subjects/a/versions", &referrer());
        let by_guid = format!("GET /schemas/guids/{}?", stored["guid"].as_str().unwrap());
        for line in [
            "GET /schemas/ids/2?",
            &by_guid,
            "GET /subjects/a/versions/latest?",
            "GET /subjects/a/metadata?key=a&value=b&",
            "POST /subjects/a?",
            "POST /subjects/a/versions?",
        ] {
            let found = b.ok(&format!("{line}format=resolved"), &referrer());
            assert_eq!(found["schema"], RESOLVED, "{line}");
            assert_eq!((&found["guid"], &found["references"]), (&stored["guid"], &stored["references"]));
        }
        for target in ["/schemas/ids/2/schema", "/subjects/a/versions/1/schema"] {
            assert_eq!(b.raw(&format!("GET {target}?format=resolved"), "").body, RESOLVED);
        }
        assert_eq!(b.get("/schemas?format=resolved")[0]["schema"], RESOLVED);
        let without_metadata = record_with_references("A", &[("Row", "row", 1)]);
        assert_eq!(b.ok("POST /subjects/b/versions?format=resolved", &without_metadata)["schema"], RESOLVED);
        b.delete("/subjects/a");
        b.delete("/subjects/b");
        b.delete("/subjects/row");
        assert_eq!(b.get("/subjects/a/versions/1?deleted=true&format=resolved")["schema"], RESOLVED);
    });
}

#[test]
fn references_must_be_readable() {
    let b = Broker::default();
    b.register("row", &record("x"));
    b.register("a", &referrer());
    let reader = Broker { permissions: Some(|_, subject| subject == Some("a")), ..b.peer() };
    reader.get("/schemas/ids/2");
    for target in ["/schemas/ids/2", "/subjects/a/versions/1", "/schemas"] {
        reader.fails(40301, &format!("GET {target}?format=resolved"), NONE);
    }
}

#[test]
fn the_longest_chain_of_references_is_resolved() {
    let b = Broker::default();
    b.register("T0", &record_with_references("T0", &[]));
    for depth in 1..=IMPORT_DEPTH_MAX {
        let (name, inner) = (format!("T{depth}"), format!("T{}", depth - 1));
        b.register(&name, &record_with_references(&name, &[(&inner, &inner, 1)]));
    }
    let found = b.get(&format!("/subjects/T{IMPORT_DEPTH_MAX}/versions/1?format=resolved"));
    assert_eq!(found["schema"].as_str().unwrap().matches("record").count(), IMPORT_DEPTH_MAX + 1);
}

#[test]
fn excessive_nesting_is_refused() {
    let b = Broker::default();
    let link = |index: usize| {
        let inner = index.checked_sub(1).map_or("int".into(), |inner| format!("T{inner}"));
        json!({"type": "record", "name": format!("T{index}"), "fields": [{"name": "f", "type": inner}]})
    };
    b.register("chain", &json!({"schema": (0..3000).map(link).collect::<Value>().to_string()}));
    b.register("a", &record_with_references("A", &[("T2999", "chain", 1)]));
    assert!(b.fails(42209, "GET /schemas/ids/2?format=resolved", NONE).contains("nests deeper"));
    b.fails(40403, "POST /subjects/a", &record("x"));
}
