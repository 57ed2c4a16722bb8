//! Derives SQL columns from registry schemas, and finds the differences between two versions of a schema. It performs no I/O.
//!
//! Contract: a column can hold every value of its field. A field that has no corresponding SQL type becomes JSON text.

use std::{collections::HashMap, sync::Arc};

use datafusion::arrow::datatypes::{DataType, Field, Fields, TimeUnit};
use klamm_schema::Shape;

/// The name of the only column of a schema that has no fields, such as a primitive type.
pub(super) const VALUE_COLUMN_NAME: &str = "value";
/// The maximum nesting depth of a column's type. Deeper values remain JSON text.
const TYPE_DEPTH_MAX: usize = 12;
/// The maximum total number of nested fields, each of which takes memory even for an empty record. Nested records beyond this limit remain
/// JSON text.
const NESTED_FIELDS_MAX: usize = 4096;

/// Returns the fields of a record type, or `None` if the shape is not a record with at least one field.
pub(super) fn fields_of(shape: &Shape) -> Option<&[klamm_schema::Field]> {
    match shape {
        Shape::Record(fields) if !fields.is_empty() => Some(fields),
        _ => None,
    }
}

/// Returns the schema field for a column. It falls back to a case-insensitive match, since a declared column may differ in case.
pub(super) fn field_named<'a>(shape: &'a Shape, column: &str) -> Option<&'a klamm_schema::Field> {
    let fields = fields_of(shape)?;
    let exact = fields.iter().find(|field| field.name == column);
    exact.or_else(|| fields.iter().find(|field| field.name.eq_ignore_ascii_case(column)))
}

/// Returns the union of the fields of all `shapes`, as columns. If a name has several types, integers merge to `Int64` and other types to
/// text.
pub(super) fn union_of_shapes(shapes: &[Shape]) -> Fields {
    let (mut columns, mut indexes, mut field_budget) =
        (Vec::<Field>::new(), HashMap::new(), NESTED_FIELDS_MAX);
    for shape in shapes {
        let fields = match fields_of(shape) {
            Some(fields) => fields.iter().map(|field| (&*field.name, &field.shape)).collect(),
            None => vec![(VALUE_COLUMN_NAME, shape)],
        };
        for (name, shape) in fields {
            let field_type = data_type(shape, 0, &mut field_budget);
            let Some(&index) = indexes.get(name) else {
                indexes.insert(name, columns.len());
                columns.push(Field::new(name, field_type, true));
                continue;
            };
            let known = &mut columns[index];
            if *known.data_type() != field_type {
                let are_integers = known.data_type().is_signed_integer() && field_type.is_signed_integer();
                known.set_data_type(if are_integers { DataType::Int64 } else { DataType::Utf8 });
            }
        }
    }
    columns.into()
}

fn data_type(shape: &Shape, depth: usize, field_budget: &mut usize) -> DataType {
    let unit = |unit: &klamm_schema::TimeUnit| match unit {
        klamm_schema::TimeUnit::Millis => TimeUnit::Millisecond,
        klamm_schema::TimeUnit::Micros => TimeUnit::Microsecond,
        klamm_schema::TimeUnit::Nanos => TimeUnit::Nanosecond,
    };
    match shape {
        Shape::Boolean => DataType::Boolean,
        Shape::Int32 => DataType::Int32,
        Shape::Int64 | Shape::UInt32 => DataType::Int64,
        Shape::UInt64 => DataType::Decimal128(20, 0),
        Shape::Float32 => DataType::Float32,
        Shape::Float64 => DataType::Float64,
        Shape::Decimal { precision: digits @ 1..=76, scale } if scale <= digits => match digits {
            ..=38 => DataType::Decimal128(*digits as u8, *scale as i8),
            _ => DataType::Decimal256(*digits as u8, *scale as i8),
        },
        Shape::Bytes => DataType::Binary,
        Shape::Date => DataType::Date32,
        Shape::Time(klamm_schema::TimeUnit::Nanos) => DataType::Time64(TimeUnit::Nanosecond),
        Shape::Time(_) => DataType::Time64(TimeUnit::Microsecond),
        Shape::Timestamp(precision) => DataType::Timestamp(unit(precision), Some("+00:00".into())),
        Shape::LocalTimestamp(precision) => DataType::Timestamp(unit(precision), None),
        Shape::List(item) if depth < TYPE_DEPTH_MAX => {
            DataType::new_list(data_type(item, depth + 1, field_budget), true)
        }
        Shape::Map(value) if depth < TYPE_DEPTH_MAX => {
            let entry = [
                Field::new("keys", DataType::Utf8, false),
                Field::new("values", data_type(value, depth + 1, field_budget), true),
            ];
            DataType::Map(Arc::new(Field::new_struct("entries", entry.to_vec(), false)), false)
        }
        Shape::Record(fields) if depth < TYPE_DEPTH_MAX && (1..=*field_budget).contains(&fields.len()) => {
            *field_budget -= fields.len();
            let fields = fields
                .iter()
                .map(|field| Field::new(&field.name, data_type(&field.shape, depth + 1, field_budget), true));
            DataType::Struct(fields.collect())
        }
        _ => DataType::Utf8,
    }
}

/// Describes the first `wanted` field of the reader's schema that is missing from the writer's schema or has an incompatible type there.
pub(super) fn describe_mismatch(reader: &Shape, writer: &Shape, wanted: &Fields) -> Option<String> {
    let (path, problem) = match fields_of(reader) {
        Some(fields) => {
            let mut read = fields.iter().filter(|field| wanted.find(&field.name).is_some());
            read.find_map(|field| field_incompatibility(field, writer))
        }
        None => first_incompatibility(reader, writer)
            .map(|(path, problem)| (format!("{VALUE_COLUMN_NAME}{path}"), problem)),
    }?;
    Some(format!("field {path:.200} {problem}"))
}

fn field_incompatibility(field: &klamm_schema::Field, writer: &Shape) -> Option<(String, &'static str)> {
    match field_named(writer, &field.name) {
        Some(written) => first_incompatibility(&field.shape, &written.shape),
        None => Some((String::new(), "is missing")),
    }
    .map(|(path, problem)| (format!("{}{path}", field.name), problem))
}

/// Returns the path and a description of the first incompatibility. Numbers and timestamps that differ only in size are compatible, because
/// their columns check each value.
fn first_incompatibility(reader: &Shape, writer: &Shape) -> Option<(String, &'static str)> {
    use Shape::{
        Decimal, Float32, Float64, Int32, Int64, Json, List, Map, Null, Record, Timestamp, UInt32, UInt64,
    };
    match (reader, writer) {
        (Json, _)
        | (_, Null)
        | (
            Int32 | Int64 | UInt32 | UInt64 | Decimal { .. },
            Int32 | Int64 | UInt32 | UInt64 | Decimal { .. },
        )
        | (Float64, Int32 | UInt32 | Float32)
        | (Timestamp(_), Timestamp(_)) => None,
        (List(reader), List(writer)) | (Map(reader), Map(writer)) => first_incompatibility(reader, writer),
        (Record(fields), Record(_)) => {
            let (path, problem) = fields.iter().find_map(|field| field_incompatibility(field, writer))?;
            Some((format!(".{path}"), problem))
        }
        _ => (reader != writer).then(|| (String::new(), "has another type")),
    }
}
