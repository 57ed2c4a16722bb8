//! The mapping between Arrow's and PostgreSQL's types. Structs, maps and nested lists are sent as text. No I/O.

use datafusion::arrow::datatypes::{DataType, Field, IntervalUnit, Schema, TimeUnit};
use pgwire::{
    api::Type,
    error::PgWireResult,
    messages::data::{FieldDescription, RowDescription},
};

use crate::wire::user_error;

/// PostgreSQL's epoch, 2000-01-01, in days since the Unix epoch.
pub(crate) const EPOCH_DAYS: i32 = 10_957;
pub(crate) const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;

/// Each type that can occur in a result, with its array type.
const RESULT_TYPES: [(Type, Type); 14] = [
    (Type::BOOL, Type::BOOL_ARRAY),
    (Type::INT2, Type::INT2_ARRAY),
    (Type::INT4, Type::INT4_ARRAY),
    (Type::INT8, Type::INT8_ARRAY),
    (Type::FLOAT4, Type::FLOAT4_ARRAY),
    (Type::FLOAT8, Type::FLOAT8_ARRAY),
    (Type::NUMERIC, Type::NUMERIC_ARRAY),
    (Type::TEXT, Type::TEXT_ARRAY),
    (Type::BYTEA, Type::BYTEA_ARRAY),
    (Type::DATE, Type::DATE_ARRAY),
    (Type::TIME, Type::TIME_ARRAY),
    (Type::TIMESTAMP, Type::TIMESTAMP_ARRAY),
    (Type::TIMESTAMPTZ, Type::TIMESTAMPTZ_ARRAY),
    (Type::INTERVAL, Type::INTERVAL_ARRAY),
];

/// Returns the PostgreSQL equivalent of an Arrow type, or `None` if there is none.
pub(crate) fn postgres_equivalent(data_type: &DataType) -> Option<Type> {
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
        D::Dictionary(_, values) => return postgres_equivalent(values),
        D::List(_) if let Some(vector) = vector_type(data_type) => vector,
        D::List(element) | D::LargeList(element) | D::FixedSizeList(element, _) => {
            let element = if element.data_type().is_null() {
                Type::TEXT
            } else {
                postgres_equivalent(element.data_type())?
            };
            RESULT_TYPES.into_iter().find(|(known, _)| *known == element)?.1
        }
        _ => return None,
    })
}

/// Returns the PostgreSQL type in which a column is sent, or in which a parameter is requested from the client. The fallback is `text`.
pub(crate) fn wire_type(data_type: &DataType) -> Type {
    postgres_equivalent(data_type).unwrap_or(Type::TEXT)
}

/// Returns the element type of an array type, or `None` for other types.
pub(crate) fn element_type(array: &Type) -> Option<Type> {
    let name = array.name().strip_prefix('_')?;
    let parameter_only =
        [Type::OID, Type::VARCHAR, Type::BPCHAR, Type::NAME, Type::JSON, Type::JSONB, Type::UUID];
    RESULT_TYPES
        .into_iter()
        .map(|(scalar, _)| scalar)
        .chain(parameter_only)
        .find(|scalar| scalar.name() == name)
}

/// Returns PostgreSQL's type modifier, which holds the precision and scale of a `numeric`, and is -1 for other types.
pub(crate) fn modifier(data_type: &DataType) -> i32 {
    match data_type {
        DataType::Decimal128(precision, scale @ 0..) | DataType::Decimal256(precision, scale @ 0..) => {
            (i32::from(*precision) << 16 | i32::from(*scale)) + 4
        }
        DataType::List(item) => modifier(item.data_type()),
        _ => -1,
    }
}

/// Returns the Arrow type of an `int2vector` or an `oidvector` in the system tables. It is a list whose item field has the type's name.
pub(crate) fn vector(pg_type: &Type) -> DataType {
    let item = if *pg_type == Type::INT2_VECTOR { DataType::Int16 } else { DataType::Int32 };
    DataType::List(Field::new(pg_type.name(), item, true).into())
}

/// Returns the PostgreSQL type of a [`vector`], or `None` for other types. A vector's subscripts start at 0, and its text is `1 2 3`.
pub(crate) fn vector_type(data_type: &DataType) -> Option<Type> {
    let DataType::List(item) = data_type else { return None };
    [Type::INT2_VECTOR, Type::OID_VECTOR].into_iter().find(|known| known.name() == item.name())
}

/// Returns the Arrow type that a parameter of `pg_type` is decoded to, or `None` if it is not supported. The actual precision and scale of
/// a `numeric` depend on its value.
pub(crate) fn arrow_type(pg_type: &Type) -> Option<DataType> {
    if let Some(element) = &element_type(pg_type) {
        return Some(DataType::new_list(arrow_type(element)?, true));
    }
    Some(match *pg_type {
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

/// Expands format codes into one flag for each of `count` values, which is true for the binary format. A message has no code, one code for
/// all values, or one code per value.
pub(crate) fn binary_flags(codes: &[i16], count: usize) -> PgWireResult<Vec<bool>> {
    match codes {
        [] | [_] => Ok(vec![codes == [1]; count]),
        _ if codes.len() == count => Ok(codes.iter().map(|code| *code == 1).collect()),
        _ => Err(user_error("08P01", "the number of format codes does not match the number of values")),
    }
}

pub(crate) fn row_description(schema: &Schema, codes: &[i16]) -> PgWireResult<RowDescription> {
    let fields =
        schema.fields().iter().zip(binary_flags(codes, schema.fields().len())?).map(|(field, is_binary)| {
            let name = field.name().replace('\0', "\\0");
            FieldDescription::new(
                name,
                0,
                0,
                wire_type(field.data_type()).oid(),
                -1,
                modifier(field.data_type()),
                is_binary.into(),
            )
        });
    Ok(RowDescription::new(fields.collect()))
}
