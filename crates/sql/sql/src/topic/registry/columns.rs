//! The columns of schemas, and what two versions of a schema disagree on. Pure.
//!
//! Contract: a column holds each value of its field. What has no type in SQL is JSON text.

use std::{collections::HashMap, sync::Arc};

use datafusion::arrow::datatypes::{DataType, Field, Fields, TimeUnit};
use klamm_schema::Shape;

/// The only column of a schema without fields.
pub(super) const VALUE: &str = "value";
/// What is nested deeper stays JSON text.
const DEPTH_MAX: usize = 12;
/// Even an empty record takes room in each nested field. Records beyond so many stay JSON text.
const NESTED_FIELDS_MAX: usize = 4096;

/// None if its records are not objects with known fields.
pub(super) fn fields_of(shape: &Shape) -> Option<&[klamm_schema::Field]> {
    match shape {
        Shape::Record(fields) if !fields.is_empty() => Some(fields),
        _ => None,
    }
}

/// The field that a column stands for. A declared one may differ in case.
pub(super) fn field_named<'a>(shape: &'a Shape, column: &str) -> Option<&'a klamm_schema::Field> {
    let fields = fields_of(shape)?;
    let exact = fields.iter().find(|field| field.name == column);
    exact.or_else(|| fields.iter().find(|field| field.name.eq_ignore_ascii_case(column)))
}

/// The fields of all these types. A name with several types is text.
pub(super) fn of_shapes(shapes: &[Shape]) -> Fields {
    let (mut columns, mut places, mut room) = (Vec::<Field>::new(), HashMap::new(), NESTED_FIELDS_MAX);
    for shape in shapes {
        let fields = match fields_of(shape) {
            Some(fields) => fields.iter().map(|field| (&*field.name, &field.shape)).collect(),
            None => vec![(VALUE, shape)],
        };
        for (name, shape) in fields {
            let own = data_type(shape, 0, &mut room);
            let Some(&place) = places.get(name) else {
                places.insert(name, columns.len());
                columns.push(Field::new(name, own, true));
                continue;
            };
            let known = &mut columns[place];
            if *known.data_type() != own {
                let are_whole = known.data_type().is_signed_integer() && own.is_signed_integer();
                known.set_data_type(if are_whole { DataType::Int64 } else { DataType::Utf8 });
            }
        }
    }
    columns.into()
}

fn data_type(shape: &Shape, depth: usize, room: &mut usize) -> DataType {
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
        Shape::List(item) if depth < DEPTH_MAX => DataType::new_list(data_type(item, depth + 1, room), true),
        Shape::Map(value) if depth < DEPTH_MAX => {
            let entry = [
                Field::new("keys", DataType::Utf8, false),
                Field::new("values", data_type(value, depth + 1, room), true),
            ];
            DataType::Map(Arc::new(Field::new_struct("entries", entry.to_vec(), false)), false)
        }
        Shape::Record(fields) if depth < DEPTH_MAX && (1..=*room).contains(&fields.len()) => {
            *room -= fields.len();
            let fields = fields
                .iter()
                .map(|field| Field::new(&field.name, data_type(&field.shape, depth + 1, room), true));
            DataType::Struct(fields.collect())
        }
        _ => DataType::Utf8,
    }
}

/// What is doubtful if the `wanted` columns of the reader are filled from the writer's fields of the same names.
pub(super) fn doubt(reader: &Shape, writer: &Shape, wanted: &Fields) -> Option<String> {
    let (path, what) = match fields_of(reader) {
        Some(fields) => {
            let mut read = fields.iter().filter(|field| wanted.find(&field.name).is_some());
            read.find_map(|field| field_difference(field, writer))
        }
        None => difference(reader, writer).map(|(path, what)| (format!("{VALUE}{path}"), what)),
    }?;
    Some(format!("field {path:.200} {what}"))
}

fn field_difference(field: &klamm_schema::Field, writer: &Shape) -> Option<(String, &'static str)> {
    match field_named(writer, &field.name) {
        Some(written) => difference(&field.shape, &written.shape),
        None => Some((String::new(), "is missing")),
    }
    .map(|(path, what)| (format!("{}{path}", field.name), what))
}

/// Numbers and times of other sizes are no difference: their columns check each value.
fn difference(reader: &Shape, writer: &Shape) -> Option<(String, &'static str)> {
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
        (List(reader), List(writer)) | (Map(reader), Map(writer)) => difference(reader, writer),
        (Record(fields), Record(_)) => {
            let (path, what) = fields.iter().find_map(|field| field_difference(field, writer))?;
            Some((format!(".{path}"), what))
        }
        _ => (reader != writer).then(|| (String::new(), "has another type")),
    }
}
