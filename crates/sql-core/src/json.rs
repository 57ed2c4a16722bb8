//! Makes columns of JSON objects, in one pass and without a tree. Fields that nobody wants are skipped.
//!
//! Contract: each value gives one row. A value that is no JSON object gives a row of NULLs. A field that does not fit its column is NULL, and
//! the other fields stay. A text column takes any JSON. A timestamp is a text (RFC 3339) or milliseconds since 1970.

mod column;
mod infer;

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, RecordBatch},
        datatypes::{Fields, SchemaRef},
        json::{WriterBuilder, writer::LineDelimited},
    },
    common::exec_err,
    error::Result,
};
use jiter::{Jiter, Peek};
use serde_json::Value;

use self::column::Object;
pub use self::infer::infer;

/// Columns, and what is wrong with some rows.
#[derive(Debug, Default)]
pub struct Decoded {
    /// One for each field.
    pub columns: Vec<ArrayRef>,
    /// The numbers of rows, each with a reason.
    pub errors: Vec<(usize, String)>,
}

/// Decodes values. An absent value gives NULLs, and is no error.
///
/// # Errors
/// If a field has a type that can't be made of JSON.
pub fn decode<'a>(
    fields: &Fields,
    values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
) -> Result<Decoded> {
    let rows = values.len();
    let (mut object, mut errors) = (Object::new(fields, rows), Vec::new());
    for (row, value) in values.enumerate() {
        let Some(value) = value else { continue };
        let mut json = Jiter::new(value);
        let read = match json.peek() {
            Ok(Peek::Object) => object
                .read(&mut json, row)
                .and_then(|()| json.finish())
                .map_err(|error| format!("not JSON: {error}")),
            _ => Err("not a JSON object".to_owned()),
        };
        if let Err(why) = read {
            object.resize(row);
            errors.push((row, why));
        }
    }
    let mut misfit = |row, field: usize| {
        errors.push((
            row,
            format!("field {} is not a valid {}", fields[field].name(), fields[field].data_type()),
        ))
    };
    let columns = object.finish(rows, &mut misfit)?;
    Ok(Decoded { columns, errors })
}

/// Rows for a table. Nothing is lost silently here.
///
/// # Errors
/// If a row is no object, has a field that the table lacks, or has a value that does not fit.
pub fn rows(schema: &SchemaRef, rows: &[Value]) -> Result<RecordBatch> {
    for (row, value) in rows.iter().enumerate() {
        let mut names = value.as_object().into_iter().flat_map(|object| object.keys());
        if let Some(name) = names.find(|name| schema.column_with_name(name).is_none()) {
            return exec_err!("row {row}: the table has no column {name}");
        }
    }
    let texts: Vec<_> = rows.iter().map(Value::to_string).collect();
    let decoded = decode(schema.fields(), texts.iter().map(|text| Some(text.as_bytes())))?;
    match decoded.errors.iter().min() {
        Some((row, why)) => exec_err!("row {row}: {why}"),
        None => Ok(RecordBatch::try_new(Arc::clone(schema), decoded.columns)?),
    }
}

/// A line with an object for each row.
///
/// # Errors
/// If a column can't be written as JSON.
pub fn lines(rows: &RecordBatch) -> Result<Vec<u8>> {
    let mut writer = WriterBuilder::new().with_explicit_nulls(true).build::<_, LineDelimited>(Vec::new());
    writer.write(rows)?;
    Ok(writer.into_inner())
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::{datatypes::Field, util::display::array_value_to_string};

    use super::*;

    /// Each value, and what column `a` has then; `!` stands for an error.
    fn check(data_type: &str, cases: &[(&str, &str)]) {
        let fields = vec![Field::new("a", data_type.parse().unwrap(), true)].into();
        let decoded = decode(&fields, cases.iter().map(|(value, _)| Some(value.as_bytes()))).unwrap();
        for (row, (value, expected)) in cases.iter().enumerate() {
            let error = if decoded.errors.iter().any(|(at, _)| *at == row) { "!" } else { "" };
            assert_eq!(
                array_value_to_string(&decoded.columns[0], row).unwrap() + error,
                *expected,
                "{value}"
            );
        }
    }

    #[test]
    fn a_bad_value_spoils_no_other() {
        check(
            "Int64",
            &[
                (r#"{"a":1,"#, "!"),
                ("{}", ""),
                (r#"{"a":1}{"a":2}"#, "!"),
                ("[1]", "!"),
                ("", "!"),
                (r#" {"b":{},"\u0061":2} "#, "2"),
            ],
        );
        check(
            "List(Utf8)",
            &[(r#"{"a":["x","y"#, "!"), (r#"{"a":["z"]}"#, "[z]"), (r#"{"a":["x"],"a":[]}"#, "[]")],
        );
        check(
            r#"Struct("b": Int64)"#,
            &[(r#"{"a":{"b":1,"#, "!"), (r#"{"a":{}}"#, "{b: }"), (r#"{"a":{"b":"x"}}"#, "{b: }!")],
        );
        check("Utf8", &[(&format!(r#"{{"a":{}"#, "[".repeat(100_000)), "!")]);
    }

    #[test]
    fn nothing_is_cut_off() {
        check(
            "Int64",
            &[
                (r#"{"a":1e3}"#, "1000"),
                (r#"{"a":1.5}"#, "!"),
                (r#"{"a":9223372036854775807}"#, "9223372036854775807"),
                (r#"{"a":9223372036854775808}"#, "!"),
            ],
        );
        check("Int8", &[(r#"{"a":300}"#, "!"), (r#"{"a":null}"#, "")]);
        check("List(Int64)", &[(r#"{"a":[]}"#, "[]"), (r#"{"a":[true,1]}"#, "[, 1]!")]);
        check("Decimal128(30, 2)", &[(r#"{"a":12345678901234567890.12}"#, "12345678901234567890.12")]);
        check("Utf8", &[(r#"{"a":{"b": 1}}"#, r#"{"b": 1}"#)]);
        check(
            "Timestamp(ns)",
            &[
                (r#"{"a":1000}"#, "1970-01-01T00:00:01"),
                (r#"{"a":"2026-01-01T01:00:00+01:00"}"#, "2026-01-01T00:00:00"),
                (r#"{"a":"soon"}"#, "!"),
            ],
        );
    }
}
