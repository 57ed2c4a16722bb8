//! Columns and parameters in PostgreSQL's types. Structs, maps and nested lists are sent as text.

use std::sync::Arc;

use arrow_pg::datatypes::{
    arrow_schema_to_pg_fields, df::deserialize_parameters, encode_recordbatch, into_pg_type,
};
use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{DataType, SchemaRef, TimeUnit},
    },
    common::{ParamValues, ScalarValue},
};
use klamm_sql::as_text;
use pgwire::{
    api::{
        Type,
        portal::{Format, Portal},
        results::FieldInfo,
        stmt::StoredStatement,
    },
    error::PgWireResult,
    messages::{data::DataRow, extendedquery::Bind},
};

use crate::wire::{of_sql, refusal};

fn is_lacking(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) => is_lacking(item.data_type()) || item.data_type().is_nested(),
        other => other.is_nested() || other.is_null() || into_pg_type(other).is_err(),
    }
}

pub(crate) fn fields(schema: &SchemaRef, format: &Format) -> PgWireResult<Vec<FieldInfo>> {
    if matches!(format, Format::Individual(codes) if codes.len() != schema.fields().len()) {
        return Err(refusal("08P01", "the number of formats is not that of the columns"));
    }
    let sent = as_text(&RecordBatch::new_empty(Arc::clone(schema)), is_lacking).map_err(of_sql)?;
    arrow_schema_to_pg_fields(sent.schema_ref(), format, None)
}

pub(crate) fn rows(fields: Arc<Vec<FieldInfo>>, rows: &RecordBatch) -> PgWireResult<Vec<DataRow>> {
    encode_recordbatch(fields, as_text(rows, is_lacking).map_err(of_sql)?).collect()
}

/// The type of a parameter that the client has declared. None leaves it to the statement.
pub(crate) fn declared(declared: &Type) -> Option<DataType> {
    Some(match *declared {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::Int16,
        Type::INT4 => DataType::Int32,
        Type::INT8 => DataType::Int64,
        Type::FLOAT4 => DataType::Float32,
        Type::FLOAT8 => DataType::Float64,
        Type::TEXT | Type::VARCHAR => DataType::Utf8,
        Type::NUMERIC => DataType::Decimal128(38, 15),
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date32,
        Type::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
        Type::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
        _ => return None,
    })
}

/// The type that a client is asked to send.
pub(crate) fn expected(data_type: Option<&DataType>) -> Type {
    data_type
        .filter(|data_type| !is_lacking(data_type))
        .and_then(|data_type| into_pg_type(data_type).ok())
        .unwrap_or(Type::TEXT)
}

/// The values of a Bind, and the format of its results. `sent` has their types on the wire, and `wanted` those in the statement.
pub(crate) fn bound(
    bind: &Bind,
    sent: &[Type],
    wanted: &[Option<DataType>],
) -> PgWireResult<(Vec<ScalarValue>, Format)> {
    if bind.parameters.len() != sent.len() || ![0, 1, sent.len()].contains(&bind.parameter_format_codes.len())
    {
        return Err(refusal(
            "08P01",
            format!("the statement has {} parameters, and got {}", sent.len(), bind.parameters.len()),
        ));
    }
    let portal = Portal::try_new(
        bind,
        Arc::new(StoredStatement::new(String::new(), (), sent.iter().cloned().map(Some).collect())),
    )?;
    let ParamValues::List(values) = deserialize_parameters(&portal, &vec![None; sent.len()])? else {
        unreachable!("parameters have numbers")
    };
    let values = values.iter().zip(wanted).map(|(value, wanted)| {
        value.value().cast_to(wanted.as_ref().unwrap_or(&DataType::Utf8)).map_err(of_sql)
    });
    Ok((values.collect::<PgWireResult<_>>()?, portal.result_column_format))
}
