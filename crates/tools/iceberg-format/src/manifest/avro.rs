//! The Avro schemas of manifests and manifest lists, and access to their records.

use apache_avro::{Reader, Schema, Writer, types::Value, writer::datum::GenericDatumWriter};
use serde_json::{Value as Json, json};

use crate::{FormatError, metadata::PartitionField, schema::Primitive};

/// Readers only compare the marker after each block, so it need not be random.
const SYNC_MARKER: [u8; 16] = *b"klamm-manifest\xf3\x9d";

fn required(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "field-id": id, "type": kind.into()})
}

fn optional(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "field-id": id, "type": ["null", kind.into()], "default": null})
}

fn record_type(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

/// Returns a field that maps column ids to values. The value's field id follows the key's.
fn by_column(id: i32, name: &str, key_id: i32, kind: &str) -> Json {
    let fields = [required(key_id, "key", "int"), required(key_id + 1, "value", kind)];
    let entry = record_type(&format!("k{key_id}_v{}", key_id + 1), &fields);
    optional(id, name, json!({"type": "array", "logicalType": "map", "items": entry}))
}

pub(super) fn entry_schema(partition: Option<(&PartitionField, Primitive)>) -> Json {
    let partition = partition.iter().map(|(field, kind)| match kind {
        Primitive::Date => {
            optional(field.field_id, &field.name, json!({"type": "int", "logicalType": "date"}))
        }
        _ => optional(field.field_id, &field.name, kind.to_string()),
    });
    let file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record_type("r102", &partition.collect::<Vec<_>>())),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        by_column(108, "column_sizes", 117, "long"),
        by_column(109, "value_counts", 119, "long"),
        by_column(110, "null_value_counts", 121, "long"),
        by_column(125, "lower_bounds", 126, "bytes"),
        by_column(128, "upper_bounds", 129, "bytes"),
        optional(143, "referenced_data_file", "string"),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record_type("r2", &file)),
    ];
    record_type("manifest_entry", &entry)
}

pub(super) fn list_schema() -> Json {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = [
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(
            507,
            "partitions",
            json!({"type": "array", "element-id": 508, "items": record_type("r508", &summary)}),
        ),
    ];
    record_type("manifest_file", &manifest)
}

/// Encodes a container file. The header has the schema's own text, because the library drops attributes that Iceberg needs.
pub(super) fn encode(
    schema: &Json,
    properties: &[(&str, String)],
    records: &mut dyn Iterator<Item = Value>,
) -> Result<Vec<u8>, FormatError> {
    let fixed = [
        ("avro.schema", schema.to_string()),
        ("avro.codec", "null".to_owned()),
        ("format-version", "2".to_owned()),
    ];
    let header = fixed
        .iter()
        .chain(properties)
        .map(|(key, value)| ((*key).to_owned(), Value::Bytes(value.clone().into())));
    let header_schema = Schema::parse_str(r#"{"type": "map", "values": "bytes"}"#)?;
    let header = GenericDatumWriter::builder(&header_schema)
        .build()?
        .write_value_to_vec(Value::Map(header.collect()))?;
    let schema = Schema::parse_str(&schema.to_string())?;
    let mut writer =
        Writer::append_to(&schema, [&b"Obj\x01"[..], &header, &SYNC_MARKER].concat(), SYNC_MARKER)?;
    for record in records {
        writer.unvalidated_append_value_ref(&record)?;
    }
    Ok(writer.into_inner()?)
}

pub(super) fn decode<T>(bytes: &[u8], parse: fn(&Value) -> Option<T>) -> Result<Vec<T>, FormatError> {
    Reader::new(bytes)?.map(|record| parse(&record?).ok_or(FormatError::Invalid("entry"))).collect()
}

pub(super) fn record(fields: Vec<(&str, Value)>) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Returns a record's field, without the union around an optional one.
pub(super) fn field<'a>(record: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Record(fields) = record else { return None };
    let (_, value) = fields.iter().find(|(key, _)| key == name)?;
    Some(if let Value::Union(_, value) = value { value } else { value })
}

pub(super) fn number(record: &Value, name: &str) -> Option<i64> {
    match field(record, name)? {
        Value::Int(number) | Value::Date(number) => Some((*number).into()),
        Value::Long(number) => Some(*number),
        _ => None,
    }
}

pub(super) fn text(record: &Value, name: &str) -> Option<String> {
    if let Value::String(text) = field(record, name)? { Some(text.clone()) } else { None }
}

pub(super) fn items<'a>(record: &'a Value, name: &str) -> &'a [Value] {
    if let Some(Value::Array(items)) = field(record, name) { items } else { &[] }
}
