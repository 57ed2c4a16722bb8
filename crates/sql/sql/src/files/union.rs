//! Merges the schemas of files: the result has every column name, each with a type that holds the values of all files.
//!
//! Contract: there is a warning for each column that some file lacks, and for each merged type that may not hold every value exactly.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::{DataType, Field, Fields},
    common::plan_err,
    error::Result,
};
use klamm_sql_core::number::decimal_type;

use super::file::ListedFile;

/// Returns the merged columns, and warnings as pairs of column name and text.
pub(super) fn merge_schemas(
    files: &[ListedFile],
    schemas: &[Fields],
) -> Result<(Fields, Vec<(String, String)>)> {
    if schemas.iter().all(|schema| *schema == schemas[0]) {
        return Ok((schemas[0].clone(), Vec::new()));
    }
    let (mut merged, mut warnings) = (Vec::<Field>::new(), Vec::new());
    for (file, schema) in files.iter().zip(schemas) {
        for field in schema {
            let (name, file_type) = (field.name(), field.data_type());
            let Some(known) = merged.iter_mut().find(|known| known.name() == name) else {
                merged.push(Field::new(name, file_type.clone(), true));
                continue;
            };
            let conflict = format!(
                "the column {name} is {file_type} in {}, and {} in the files before it",
                file.name,
                known.data_type()
            );
            let mut is_exact = true;
            let Some(wider) = common_supertype(known.data_type(), file_type, &mut is_exact) else {
                return plan_err!("{conflict}; read these files separately");
            };
            if !is_exact && !warnings.iter().any(|(column, _)| column == name) {
                warnings.push((name.clone(), format!("{conflict}; it is read as {wider}")));
            }
            known.set_data_type(wider);
        }
    }
    for name in merged.iter().map(Field::name) {
        if let Some((file, _)) = files.iter().zip(schemas).find(|(_, schema)| schema.find(name).is_none()) {
            warnings.push((
                name.clone(),
                format!("the column {name} is NULL for files that lack it, such as {}", file.name),
            ));
        }
    }
    Ok((merged.into(), warnings))
}

/// Returns a type that holds the values of both types, if there is one. Clears `is_exact` if values may be rounded or become text.
fn common_supertype(a: &DataType, b: &DataType, is_exact: &mut bool) -> Option<DataType> {
    use DataType::{Date32, Dictionary, LargeList, List, Null, Struct, Timestamp};
    Some(match (a, b) {
        _ if a == b => a.clone(),
        (Null, other) | (other, Null) => other.clone(),
        (Dictionary(_, values), other) | (other, Dictionary(_, values)) => {
            common_supertype(values, other, is_exact)?
        }
        (List(a) | LargeList(a), List(b) | LargeList(b)) => {
            DataType::new_list(common_supertype(a.data_type(), b.data_type(), is_exact)?, true)
        }
        (Struct(a), Struct(b)) => {
            let mut fields = Vec::new();
            for field in a.iter().chain(b.iter().filter(|field| a.find(field.name()).is_none())) {
                let other = b.find(field.name()).map_or(&Null, |(_, other)| other.data_type());
                fields.push(Arc::new(Field::new(
                    field.name(),
                    common_supertype(field.data_type(), other, is_exact)?,
                    true,
                )));
            }
            Struct(fields.into())
        }
        _ if a.is_nested() || b.is_nested() => return None,
        (Timestamp(a, a_zone), Timestamp(b, b_zone)) if a_zone.is_some() == b_zone.is_some() => {
            Timestamp(*a.max(b), a_zone.clone())
        }
        (Timestamp(a, _), Timestamp(b, _)) => {
            *is_exact = false;
            Timestamp(*a.max(b), Some("+00:00".into()))
        }
        (time @ Timestamp(_, None), Date32) | (Date32, time @ Timestamp(_, None)) => time.clone(),
        _ if a.is_string() && b.is_string() => DataType::Utf8View,
        _ if a.is_numeric() && b.is_numeric() => match (max_digits(a), max_digits(b)) {
            (Some(x), Some(y)) if a.is_integer() && b.is_integer() && x.0.max(y.0) < 20 => DataType::Int64,
            (Some(x), Some(y)) => decimal_type(x.0.max(y.0), x.1.max(y.1))?,
            (x, y) => {
                *is_exact &= x.or(y).is_none_or(|(whole, scale)| whole + scale <= f64::DIGITS);
                DataType::Float64
            }
        },
        _ => {
            *is_exact = false;
            DataType::Utf8View
        }
    })
}

/// Returns a numeric type's maximum number of digits before and after the decimal point, or `None` for a floating-point type.
fn max_digits(data_type: &DataType) -> Option<(u32, u32)> {
    use DataType::{Decimal32, Decimal64, Decimal128, Decimal256, Int64, UInt64};
    match data_type {
        Decimal32(precision, scale)
        | Decimal64(precision, scale)
        | Decimal128(precision, scale)
        | Decimal256(precision, scale) => {
            Some(((i32::from(*precision) - i32::from(*scale)).max(0) as u32, (*scale).max(0) as u32))
        }
        UInt64 => Some((20, 0)),
        Int64 => Some((19, 0)),
        other => other.is_integer().then_some((10, 0)),
    }
}
