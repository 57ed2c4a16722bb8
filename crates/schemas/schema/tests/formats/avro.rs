//! Tests of Avro schemas and records, and their shared helpers.

mod compatibility;
mod records;
mod resolution;
mod schemas;

use klamm_schema::{Schema, SchemaType};

fn parse(text: &str) -> Schema {
    Schema::parse(SchemaType::Avro, text, Vec::new()).unwrap_or_else(|error| panic!("{text:.300}: {error}"))
}

/// Returns the schema text of a record `R` with the given fields.
fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

/// Returns the schema text of a record `R` with a single field `f` of the given type.
fn record_with_field(field_type: &str) -> String {
    record(&format!(r#"{{"name":"f","type":{field_type}}}"#))
}

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

fn decimal(precision: u32, scale: u32) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
}

/// Returns a schema with `levels` record types, each of which has two fields of the previous type, starting from `leaf`. The text grows
/// linearly but the expanded type exponentially. The last field has the largest type.
fn exponential_schema(levels: usize, leaf: &str, default: &str) -> String {
    let field = |level: usize| {
        let inner = if level == 0 { leaf.to_owned() } else { format!(r#""T{}""#, level - 1) };
        let fields =
            format!(r#"{{"name":"a","type":{inner}{default}}},{{"name":"b","type":{inner}{default}}}"#);
        format!(
            r#"{{"name":"f{level}","type":["null",{{"type":"record","name":"T{level}","fields":[{fields}]}}],"default":null}}"#
        )
    };
    record(&(0..levels).map(field).collect::<Vec<_>>().join(","))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, expected_text: &str) {
    let error = result.map_err(|error| error.to_string()).expect_err(expected_text);
    assert!(error.contains(expected_text), "{error:.500} lacks {expected_text}");
}
