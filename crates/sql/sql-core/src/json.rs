//! Makes columns of JSON objects, in one pass and without a tree. Fields that nobody wants are skipped.
//!
//! Contract: each value gives one row. A value that is no JSON object gives a row of NULLs. A field that does not fit its column is NULL, and
//! the other fields stay. Both are reported. A declared text column takes any JSON.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, RecordBatch},
        datatypes::{Fields, SchemaRef},
    },
    common::exec_err,
    error::Result,
};
use jiter::Peek;
use serde_json::Value;

pub use crate::render::json::{lines, values};
use crate::{Fault, FaultKind, column::Object, infer::Inference, json_syntax::parser};

/// Columns, and what is wrong with some rows.
#[derive(Debug, Default)]
pub struct Decoded {
    /// One for each wanted field.
    pub columns: Vec<ArrayRef>,
    /// The rows that could not be read at all, each with a reason.
    pub errors: Vec<(usize, String)>,
    /// The values that their columns don't hold as they are. With inferred columns, each proves the inference wrong.
    pub faults: Vec<Fault>,
}

/// Decodes values into some of their columns.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The columns that the values have.
    pub all: &'a Fields,
    /// Those of them that are decoded.
    pub wanted: &'a Fields,
    /// What the columns were inferred from. None if they are declared.
    pub inference: Option<&'a Inference>,
}

impl<'a> Reader<'a> {
    /// For all of these declared columns.
    pub fn declared(fields: &'a Fields) -> Self {
        Self { all: fields, wanted: fields, inference: None }
    }

    /// An absent value gives NULLs, and is no error.
    ///
    /// # Errors
    /// If a field has a type that can't be made of JSON.
    pub fn decode<'v>(&self, values: impl ExactSizeIterator<Item = Option<&'v [u8]>>) -> Result<Decoded> {
        let rows = values.len();
        let (mut object, mut errors) = (Object::new(self.all, self.wanted, self.inference, rows), Vec::new());
        for (row, value) in values.enumerate() {
            let Some(value) = value.filter(|value| !object.read_with_template(value, row)) else { continue };
            let mut json = parser(value);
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
        let (columns, mut faults) = object.finish(rows)?;
        faults.sort_by_key(|fault| fault.row);
        Ok(Decoded { columns, errors, faults })
    }
}

/// Rows for a table. As in `INSERT`, numbers and times are rounded to the scale of their columns.
///
/// # Errors
/// If a row is no object, has a field that the table lacks, or has a value that does not fit.
pub fn rows(schema: &SchemaRef, rows: &[Value]) -> Result<RecordBatch> {
    let is_column = |name: &str| schema.fields().iter().any(|field| field.name().eq_ignore_ascii_case(name));
    for (row, value) in rows.iter().enumerate() {
        let mut names = value.as_object().into_iter().flat_map(|object| object.keys());
        if let Some(name) = names.find(|name| !is_column(name)) {
            return exec_err!("row {row}: the table has no column {name}");
        }
    }
    let texts: Vec<_> = rows.iter().map(Value::to_string).collect();
    let decoded = Reader::declared(schema.fields()).decode(texts.iter().map(|text| Some(text.as_bytes())))?;
    let misfits = decoded.faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Misfit(_)));
    match misfits.map(|fault| (fault.row, fault.reason())).chain(decoded.errors).min() {
        Some((row, why)) => exec_err!("row {row}: {why}"),
        None => Ok(RecordBatch::try_new(Arc::clone(schema), decoded.columns)?),
    }
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::{datatypes::Field, util::display::array_value_to_string};

    use super::*;

    /// Each value, and what column `a` has then; `!` stands for an error.
    fn check(data_type: &str, cases: &[(&str, &str)]) {
        let fields = vec![Field::new("a", data_type.parse().unwrap(), true)].into();
        let decoded =
            Reader::declared(&fields).decode(cases.iter().map(|(value, _)| Some(value.as_bytes()))).unwrap();
        for (row, (value, expected)) in cases.iter().enumerate() {
            let faults = decoded.faults.iter().map(|fault| fault.row);
            let error = if faults.chain(decoded.errors.iter().map(|(at, _)| *at)).any(|at| at == row) {
                "!"
            } else {
                ""
            };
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

    #[test]
    fn declared_columns_take_ordinary_spellings() {
        check("Int32", &[(r#"{"a":" 025"}"#, "25"), (r#"{"A":1}"#, "1"), (r#"{"a":1,"A":2}"#, "1")]);
        check("Float64", &[(r#"{"a":"25"}"#, "25.0"), (r#"{"a":NaN}"#, "NaN"), (r#"{"a":1e400}"#, "!")]);
        check("Float32", &[(r#"{"a":1e39}"#, "!")]);
        check(
            "Decimal128(4, 2)",
            &[(r#"{"a":1.5E-1}"#, "0.15"), (r#"{"a":1.005}"#, "1.01!"), (r#"{"a":100}"#, "!")],
        );
        check("Boolean", &[(r#"{"a":1}"#, "true"), (r#"{"a":"No"}"#, "false"), (r#"{"a":2}"#, "!")]);
        check(
            "Date32",
            &[(r#"{"a":20454}"#, "2026-01-01"), (r#"{"a":"2026-01-01T10:00:00"}"#, "2026-01-01!")],
        );
        check(
            "Timestamp(µs)",
            &[
                (r#"{"a":"9999-12-31"}"#, "9999-12-31T00:00:00"),
                (r#"{"a":1767225600.5}"#, "2026-01-01T00:00:00.500"),
            ],
        );
        check(
            "Date32",
            &[
                (r#"{"a":20260131}"#, "2026-01-31"),
                (r#"{"a":"2026-1-5"}"#, "2026-01-05"),
                (r#"{"a":99999999}"#, "!"),
            ],
        );
        check("Timestamp(µs)", &[(r#"{"a":"20260131"}"#, "2026-01-31T00:00:00"), (r#"{"a":"25"}"#, "!")]);
        check("Binary", &[(r#"{"a":"\\x00ff"}"#, "00ff")]);
    }

    /// The second of two records alike is read by a template.
    #[test]
    fn templates_read_as_the_parser_does() {
        let values = [
            "0",
            "-0",
            "-0.0",
            "7",
            "-12.50",
            "0.1",
            "01",
            "1.",
            ".5",
            "-",
            "1e3",
            "1.5E-1",
            "0.000000000000001",
            "999999999999999.9",
            "123456789.012345",
            "9007199254740993",
            "999999999999999999",
            "99999999999999999999",
            "NaN",
            "null",
            "true",
            "nul",
            " 1",
            "1 ",
            "[1]",
            r#"{"b":1}"#,
            r#""25""#,
            r#""""#,
            r#""a\"b""#,
            r#""ä""#,
            "\"\t\"",
            r#""a"#,
            r#""2026-01-01T00:00:00Z""#,
            r#"1,"a":2"#,
        ];
        for data_type in [
            "Int64",
            "Int8",
            "Float64",
            "Float32",
            "Decimal128(20, 2)",
            "Utf8",
            "Timestamp(µs)",
            "List(Int64)",
        ] {
            let all: Fields =
                ["a", "z"].map(|name| Field::new(name, data_type.parse().unwrap(), true)).to_vec().into();
            for (wanted, value) in
                [&all[..1], &all[1..]].into_iter().flat_map(|wanted| values.map(|value| (wanted, value)))
            {
                let record = format!(r#"{{"a":{value}, "z": 1}}"#);
                let second = |first: Option<&str>| {
                    let reader = Reader { all: &all, wanted: &wanted.into(), inference: None };
                    let decoded = reader
                        .decode([first.map(str::as_bytes), Some(record.as_bytes())].into_iter())
                        .unwrap();
                    let faults = decoded.faults.iter().filter(|fault| fault.row == 1).map(Fault::reason);
                    (
                        array_value_to_string(&decoded.columns[0], 1).unwrap(),
                        decoded.errors,
                        faults.collect::<Vec<_>>(),
                    )
                };
                assert_eq!(second(Some(r#"{"a":null, "z": null}"#)), second(None), "{record} as {data_type}");
            }
        }
    }

    /// Otherwise a statement would widen a column again and again, or miss that it has to.
    #[test]
    fn a_value_fits_once_it_is_observed() {
        let values = [
            "null",
            "true",
            "1",
            "1.0",
            "2.5",
            "-0",
            "NaN",
            "1e400",
            "1e-400",
            "5e-324",
            "9007199254740993",
            "1e30",
            "123456789012345678901234",
            "0.1234567890123456789",
            "1e99999999999",
            r#""25""#,
            r#""2.5""#,
            r#""01""#,
            r#""NaN""#,
            r#""a""#,
            r#""""#,
            r#""2026-01-01""#,
            r#""2026-01-01T00:00:00Z""#,
            r#""9999-12-31T00:00:00Z""#,
            r#""2026-01-01T00:00:00.000000001Z""#,
            r#""2026-01-01 00:00:00""#,
            "[]",
            "[1]",
            "[[2.5]]",
            "{}",
            r#"{"b":1}"#,
            r#"{"c":{"d":null}}"#,
        ];
        let records = values.map(|value| format!(r#"{{"a":{value}}}"#));
        for pair in records.iter().flat_map(|first| records.iter().map(move |second| [first, second])) {
            let mut inference = Inference::default();
            // A number that no parser takes is no record.
            let pair: Vec<_> =
                pair.into_iter().filter(|record| inference.observe_json(record.as_bytes())).collect();
            let fields = inference.fields(10);
            let reader = Reader { all: &fields, wanted: &fields, inference: Some(&inference) };
            let decoded = reader.decode(pair.iter().map(|record| Some(record.as_bytes()))).unwrap();
            assert_eq!((decoded.errors, decoded.faults), (vec![], vec![]), "{pair:?}");
        }
    }
}
