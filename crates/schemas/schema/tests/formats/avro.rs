//! Avro.

mod compatibility;
mod records;
mod resolution;
mod schemas;

use klamm_schema::{Schema, SchemaType};

fn parse(text: &str) -> Schema {
    Schema::parse(SchemaType::Avro, text, Vec::new()).unwrap_or_else(|why| panic!("{text:.300}: {why}"))
}

/// The text of a record `R`.
fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

/// The text of a record `R` with one field `f`.
fn holding(of: &str) -> String {
    record(&format!(r#"{{"name":"f","type":{of}}}"#))
}

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

fn decimal(precision: u32, scale: u32) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
}

/// A flat text in which each of `levels` records has two fields of the record before it, down to `leaf`. The last field has the largest.
fn doubling(levels: usize, leaf: &str, default: &str) -> String {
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
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, part: &str) {
    let why = result.map_err(|why| why.to_string()).expect_err(part);
    assert!(why.contains(part), "{why:.500} lacks {part}");
}
