//! Converts records, rewrites their files in the final layout, and reads the result with Parquet's own row reader.

use std::sync::Arc;

use bytes::Bytes;
use klamm_schema::{Schema, SchemaId, SchemaType, Side, frame};
use parquet::file::reader::{FileReader as _, SerializedFileReader};

use crate::{metadata::TableMetadata, system_columns::KafkaRecord, *};

fn encode(columns: &Columns) -> Bytes {
    let mut writer = FileWriter::new(&columns.layout);
    writer.write(columns).unwrap();
    writer.finish().unwrap().pieces.concat().into()
}

fn settings(mode: Mode, policy: OnIncompatible) -> Settings {
    Settings {
        mode,
        policy,
        keys: KeySettings::default(),
        has_several_partitions: false,
        knows_source_tables: true,
        truncations: Vec::new(),
    }
}

/// Exports pairs of a schema and a record in JSON. Returns each record's columns from the schema, or the reason why it has no row.
fn export(kind: SchemaType, policy: OnIncompatible, records: &[(&str, &str)]) -> Vec<String> {
    let mut table = TableMetadata::new(String::new(), String::new(), &Mapping::for_topic(), None);
    let mut files = Vec::new();
    for (text, json) in records {
        let id = records.iter().position(|(first, _)| first == text).unwrap() as i32 + 1;
        let schema = Arc::new(Schema::parse(kind, text, Vec::new()).unwrap());
        let value = frame(id, &schema.encode(json, None).unwrap());
        let mut converter = Converter::new(table.mapping().unwrap(), settings(Mode::Append, policy));
        converter.schemas.add_schema(Side::Value, SchemaId::Id(id), Ok(schema));
        files.push(loop {
            let mut columns = Columns::new(converter.layout());
            match converter.convert(&KafkaRecord { value: Some(&value), ..Default::default() }, &mut columns)
            {
                Ok(Outcome::Rejected(reason)) => break Err(reason.to_string()),
                Ok(_) => break Ok(encode(&columns)),
                Err(Interruption::Lookup(Lookup::Subject(side))) => {
                    converter.schemas.set_has_subject(side, true)
                }
                Err(Interruption::Incompatible(_, reason)) => break Err(reason.to_string()),
                Err(other) => assert_eq!(other, Interruption::LayoutChanged),
            }
        });
        table.set_mapping(converter.mapping());
        table = TableMetadata::decode(&table.encode()).unwrap();
    }
    let layout = table.mapping().unwrap().layout();
    let rewrite = |file: Bytes| {
        let (footer, mut copy) = (Footer::decode(&file, 1).unwrap(), Columns::new(&layout));
        let columns = footer
            .read(0, &layout, file.slice(footer.range(0, &layout).start as usize..))
            .unwrap()
            .next()
            .unwrap()
            .unwrap();
        copy.append_except(&columns, &[true]);
        copy.append_except(&columns, &[false]);
        let reader = SerializedFileReader::new(encode(&copy)).unwrap();
        let row = reader.get_row_iter(None).unwrap().next().unwrap().unwrap();
        row.get_column_iter()
            .skip(5)
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    files.into_iter().map(|file| file.map_or_else(|reason| reason, rewrite)).collect()
}

fn avro(fields: &str) -> String {
    format!(r#"{{"type": "record", "name": "R", "fields": [{fields}]}}"#)
}

#[test]
fn old_files_get_new_nested_columns() {
    let old = "syntax = \"proto3\"; message M { repeated I items = 1; } message I { repeated int32 a = 1; }";
    let new = "syntax = \"proto3\"; message M { repeated I parts = 1; } message I { repeated int64 a = 1; map<string, bool> b = 2; }";
    let records = [
        (old, r#"{"items": [{"a": [1, 2]}, {}]}"#),
        (old, "{}"),
        (new, r#"{"parts": [{"b": {"x": true}}]}"#),
        (old, r#"{"items": [{}]}"#),
    ];
    assert_eq!(
        export(SchemaType::Protobuf, OnIncompatible::Pause, &records),
        [
            "parts=[{a: [1, 2], b: null}, {a: [], b: null}]",
            "parts=[]",
            r#"parts=[{a: [], b: {"x" -> true}}]"#,
            "parts=[{a: [], b: null}]"
        ]
    );
}

#[test]
fn decimals_keep_their_values_in_each_wider_encoding() {
    let schemas = [5, 12, 19, 38].map(|digits| {
        avro(&format!(r#"{{"name": "d", "type": {{"type": "bytes", "logicalType": "decimal", "precision": {digits}, "scale": 2}}}}"#))
    });
    let records = schemas.each_ref().map(|schema| (&**schema, r#"{"d": -123.45}"#));
    assert_eq!(export(SchemaType::Avro, OnIncompatible::Pause, &records), ["d=-123.45"; 4]);
}

#[test]
fn incompatible_types_follow_the_policy() {
    let (old, new) = (avro(r#"{"name": "a", "type": "int"}"#), avro(r#"{"name": "a", "type": "string"}"#));
    let run = |policy| {
        export(
            SchemaType::Avro,
            policy,
            &[(&old, r#"{"a": 1}"#), (&new, r#"{"a": "x"}"#), (&old, r#"{"a": 2}"#)],
        )
    };
    assert_eq!(run(OnIncompatible::Pause), ["a=1", "the field a is string, and its column is int", "a=2"]);
    assert_eq!(run(OnIncompatible::AddColumn), ["a=1 a_2=null", "a=null a_2=\"x\"", "a=2 a_2=null"]);
    assert!(run(OnIncompatible::Reject)[1].starts_with("schema 2 is incompatible"));
}

#[test]
fn colliding_names_get_their_own_columns() {
    let schema = r#"{"type": "object", "properties": {"a": {"type": "integer"}, "A": {"type": "integer"},
        "kafka_offset": {"type": "integer"}, "_pos": {}, "x.y": {}}}"#;
    let records = [(schema, r#"{"A": 2, "a": 1, "kafka_offset": 3, "x.y": [4]}"#), (schema, r#"{"b": 1}"#)];
    assert_eq!(
        export(SchemaType::Json, OnIncompatible::Pause, &records),
        [
            "a=1 A_2=2 kafka_offset_2=3 _pos_2=null x_y=\"[4]\"",
            "the value can't be decoded: field b: the schema does not declare it"
        ]
    );
}
