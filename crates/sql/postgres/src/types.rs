//! Which of PostgreSQL's types stands for which of Arrow's. Structs, maps and nested lists are text. Pure.

use datafusion::arrow::datatypes::{DataType, IntervalUnit, Schema, TimeUnit};
use pgwire::{
    api::Type,
    error::PgWireResult,
    messages::data::{FieldDescription, RowDescription},
};

use crate::wire::refusal;

/// PostgreSQL counts from 2000-01-01.
pub(crate) const EPOCH_DAYS: i32 = 10_957;
pub(crate) const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;

/// Each type that results have, with the type of its arrays, and its name in SQL.
const TYPES: [(Type, Type, &str); 14] = [
    (Type::BOOL, Type::BOOL_ARRAY, "boolean"),
    (Type::INT2, Type::INT2_ARRAY, "smallint"),
    (Type::INT4, Type::INT4_ARRAY, "integer"),
    (Type::INT8, Type::INT8_ARRAY, "bigint"),
    (Type::FLOAT4, Type::FLOAT4_ARRAY, "real"),
    (Type::FLOAT8, Type::FLOAT8_ARRAY, "double precision"),
    (Type::NUMERIC, Type::NUMERIC_ARRAY, "numeric"),
    (Type::TEXT, Type::TEXT_ARRAY, "text"),
    (Type::BYTEA, Type::BYTEA_ARRAY, "bytea"),
    (Type::DATE, Type::DATE_ARRAY, "date"),
    (Type::TIME, Type::TIME_ARRAY, "time without time zone"),
    (Type::TIMESTAMP, Type::TIMESTAMP_ARRAY, "timestamp without time zone"),
    (Type::TIMESTAMPTZ, Type::TIMESTAMPTZ_ARRAY, "timestamp with time zone"),
    (Type::INTERVAL, Type::INTERVAL_ARRAY, "interval"),
];

/// None if PostgreSQL lacks it.
pub(crate) fn counterpart(data_type: &DataType) -> Option<Type> {
    use DataType as D;
    Some(match data_type {
        D::Boolean => Type::BOOL,
        D::Int8 | D::UInt8 | D::Int16 => Type::INT2,
        D::UInt16 | D::Int32 => Type::INT4,
        D::UInt32 | D::Int64 => Type::INT8,
        D::Float16 | D::Float32 => Type::FLOAT4,
        D::Float64 => Type::FLOAT8,
        D::UInt64 | D::Decimal32(..) | D::Decimal64(..) | D::Decimal128(..) | D::Decimal256(..) => {
            Type::NUMERIC
        }
        D::Utf8 | D::LargeUtf8 | D::Utf8View => Type::TEXT,
        D::Binary | D::LargeBinary | D::BinaryView | D::FixedSizeBinary(_) => Type::BYTEA,
        D::Date32 | D::Date64 => Type::DATE,
        D::Time32(_) | D::Time64(_) => Type::TIME,
        D::Timestamp(_, None) => Type::TIMESTAMP,
        D::Timestamp(_, Some(_)) => Type::TIMESTAMPTZ,
        D::Interval(_) | D::Duration(_) => Type::INTERVAL,
        D::Dictionary(_, values) => return counterpart(values),
        D::List(item) | D::LargeList(item) | D::FixedSizeList(item, _) => {
            let item = if item.data_type().is_null() { Type::TEXT } else { counterpart(item.data_type())? };
            TYPES.into_iter().find(|(known, ..)| *known == item)?.1
        }
        _ => return None,
    })
}

/// The type in which a column is sent, and in which a client is asked for a parameter.
pub(crate) fn sent(data_type: &DataType) -> Type {
    counterpart(data_type).unwrap_or(Type::TEXT)
}

/// The type of an array's items. None for other types.
pub(crate) fn item(array: &Type) -> Option<Type> {
    let name = array.name().strip_prefix('_')?;
    let only_received =
        [Type::OID, Type::VARCHAR, Type::BPCHAR, Type::NAME, Type::JSON, Type::JSONB, Type::UUID];
    TYPES.into_iter().map(|(one, ..)| one).chain(only_received).find(|one| one.name() == name)
}

/// What PostgreSQL's `format_type` calls it.
pub(crate) fn name(data_type: &DataType) -> String {
    let sent = sent(data_type);
    match (data_type, TYPES.into_iter().find(|(one, many, _)| [one, many].contains(&&sent))) {
        (DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale), _) => {
            format!("numeric({precision},{scale})")
        }
        (_, Some((one, _, name))) => format!("{name}{}", if one == sent { "" } else { "[]" }),
        (_, None) => unreachable!("all types that are sent have names"),
    }
}

/// The type that a parameter is decoded to. Those of numbers with digits depend on their values. None if it is not supported.
pub(crate) fn received(sent: &Type) -> Option<DataType> {
    if let Some(item) = &item(sent) {
        return Some(DataType::new_list(received(item)?, true));
    }
    Some(match *sent {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::Int16,
        Type::INT4 => DataType::Int32,
        Type::INT8 | Type::OID => DataType::Int64,
        Type::FLOAT4 => DataType::Float32,
        Type::FLOAT8 => DataType::Float64,
        Type::NUMERIC => DataType::Decimal128(38, 15),
        Type::TEXT
        | Type::VARCHAR
        | Type::BPCHAR
        | Type::NAME
        | Type::CHAR
        | Type::JSON
        | Type::JSONB
        | Type::UUID => DataType::Utf8,
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date32,
        Type::TIME => DataType::Time64(TimeUnit::Nanosecond),
        Type::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
        Type::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
        Type::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => return None,
    })
}

/// For each of `count` values, whether it is binary. A message has no code, one for all, or one for each.
pub(crate) fn formats(codes: &[i16], count: usize) -> PgWireResult<Vec<bool>> {
    match codes {
        [] | [_] => Ok(vec![codes == [1]; count]),
        _ if codes.len() == count => Ok(codes.iter().map(|code| *code == 1).collect()),
        _ => Err(refusal("08P01", "the number of formats is not that of the values")),
    }
}

pub(crate) fn description(schema: &Schema, codes: &[i16]) -> PgWireResult<RowDescription> {
    let fields =
        schema.fields().iter().zip(formats(codes, schema.fields().len())?).map(|(field, is_binary)| {
            let modifier = match *field.data_type() {
                DataType::Decimal128(precision, scale @ 0..)
                | DataType::Decimal256(precision, scale @ 0..) => {
                    (i32::from(precision) << 16 | i32::from(scale)) + 4
                }
                _ => -1,
            };
            let name = field.name().replace('\0', "\\0");
            FieldDescription::new(name, 0, 0, sent(field.data_type()).oid(), -1, modifier, is_binary.into())
        });
    Ok(RowDescription::new(fields.collect()))
}
