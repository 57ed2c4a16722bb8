//! Tests of the limits and checks that all schema formats share.

use std::sync::Arc;

use klamm_schema::{Import, InvalidSchema, Schema, SchemaType, limits::*};
use serde_json::{Map, json};

fn parse(text: &str, imports: Vec<Import>) -> Result<Arc<Schema>, InvalidSchema> {
    Schema::parse(SchemaType::Json, text, imports).map(Arc::new)
}

fn copies(schema: &Arc<Schema>, count: usize) -> Vec<Import> {
    (0..count).map(|index| Import { name: format!("i{index}"), schema: schema.clone() }).collect()
}

#[track_caller]
fn assert_refused(imports: Vec<Import>, cause: &str) {
    let InvalidSchema(message) = parse("{}", imports).unwrap_err();
    assert!(message.contains(cause), "{message}");
}

#[test]
fn sizes_are_limited() {
    let text = format!(r#"{{"description":"{}"}}"#, "a".repeat(SCHEMA_BYTES_MAX - 18));
    let largest = parse(&text, Vec::new()).unwrap();
    for kind in [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json] {
        let error = Schema::parse(kind, &format!("{text} "), Vec::new()).unwrap_err();
        assert_eq!(error.0, "the schema has 1048577 bytes, and the limit is 1048576");
    }
    assert_refused(
        copies(&largest, CLOSURE_BYTES_MAX / SCHEMA_BYTES_MAX),
        "and its references have more than",
    );
}

#[test]
fn import_limit_counts_indirect_imports_and_ignores_duplicates() {
    let leaf = parse("true", Vec::new()).unwrap();
    let full = parse("{}", copies(&leaf, IMPORTS_MAX)).unwrap();
    assert_refused(vec![Import { name: "full".to_owned(), schema: full }], "more than 1000 others");
    let same = Import { name: "same".to_owned(), schema: leaf };
    assert!(parse("{}", vec![same; IMPORTS_MAX + 1]).is_ok());
}

#[test]
fn import_depth_is_limited_and_shared_imports_are_visited_once() {
    let mut schema = parse("{}", Vec::new()).unwrap();
    for level in 0..IMPORT_DEPTH_MAX {
        schema = parse(&json!({"title": level.to_string()}).to_string(), copies(&schema, 2)).unwrap();
    }
    assert_refused(copies(&schema, 1), "longer than 64");
}

#[test]
fn imports_need_the_same_format_and_distinct_names() {
    let avro = Arc::new(Schema::parse(SchemaType::Avro, "\"int\"", Vec::new()).unwrap());
    assert_refused(copies(&avro, 1), "the reference i0 is AVRO, not JSON");
    let [yes, no] = ["true", "false"].map(|text| parse(text, Vec::new()).unwrap());
    assert_refused([copies(&yes, 1), copies(&no, 1)].concat(), "two references have the name i0");
    assert_eq!(yes.incompatibilities(&avro), ["the reader is JSON, and the writer is AVRO"]);
}

#[test]
fn only_protobuf_has_messages() {
    let schema = parse("{}", Vec::new()).unwrap();
    assert!(schema.shape(Some("M")).is_err() && schema.encode("1", Some("M")).is_err());
    assert_eq!("json".parse(), Ok(SchemaType::Json));
    assert!("XML".parse::<SchemaType>().unwrap_err().0.contains("'XML'"));
}

#[test]
fn reasons_are_limited() {
    let [reader, writer] = ["null", "string"].map(|kind| {
        let properties: Map<_, _> =
            (0..2 * INCOMPATIBILITIES_MAX).map(|index| (index.to_string(), json!({"type": kind}))).collect();
        parse(&json!({ "properties": properties }).to_string(), Vec::new()).unwrap()
    });
    assert_eq!(reader.incompatibilities(&writer).len(), INCOMPATIBILITIES_MAX);
}
