//! CSV with the quoting of RFC 4180.
//!
//! Contract: NULL is nothing, and the empty text is `""`, as in PostgreSQL. The exception is a row of a single NULL, which is `""` too:
//! readers skip empty lines.

use datafusion::{
    arrow::{
        array::{Array as _, RecordBatch},
        datatypes::DataType,
    },
    error::Result,
};

use super::text::columns;
use crate::number::Number;

/// What begins a formula, by OWASP's advice on CSV injection. Spreadsheets in East Asian locales take the full-width signs, too.
const FORMULA_SIGNS: [char; 12] = ['=', '+', '-', '@', '\t', '\r', '\n', '\0', '＝', '＋', '－', '＠'];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Csv {
    Exact,
    /// All but numbers are quoted, and have an apostrophe in front if they could be a formula.
    Safe,
}

impl Csv {
    /// Without the byte order mark, Excel takes the file to be in the system's code page.
    pub(super) fn head(self, names: &[String]) -> String {
        let mark = if self == Self::Safe { "\u{feff}" } else { "" };
        mark.to_owned() + &self.line_of(names)
    }

    pub(super) fn line_of(self, texts: &[String]) -> String {
        let mut line = String::new();
        self.line(texts.iter().map(|text| (Some(text.as_str()), false)), &mut line);
        line
    }

    pub(super) fn rows(self, rows: &RecordBatch) -> Result<String> {
        let (columns, mut out) = (columns(rows)?, String::new());
        let numeric: Vec<_> = rows.columns().iter().map(|column| is_numeric(column.data_type())).collect();
        for row in 0..rows.num_rows() {
            let texts = columns.iter().map(|column| column.is_valid(row).then(|| column.value(row)));
            self.line(texts.zip(numeric.iter().copied()), &mut out);
        }
        Ok(out)
    }

    /// Each cell comes with whether its column is numeric.
    fn line<'a>(self, cells: impl Iterator<Item = (Option<&'a str>, bool)>, out: &mut String) {
        let start = out.len();
        for (at, (text, is_numeric)) in cells.enumerate() {
            out.extend((at > 0).then_some(','));
            if let Some(text) = text {
                self.cell(text, is_numeric, out);
            }
        }
        *out += if out.len() == start { "\"\"\n" } else { "\n" };
    }

    fn cell(self, text: &str, is_numeric: bool, out: &mut String) {
        let is_guarded = self == Self::Safe && !(is_numeric && Number::parse(text).is_some());
        if !is_guarded && !text.is_empty() && !text.contains([',', '"', '\n', '\r']) {
            return out.push_str(text);
        }
        // An import may trim spaces.
        let is_formula = || text.starts_with(FORMULA_SIGNS) || text.trim_start().starts_with(FORMULA_SIGNS);
        out.extend([if is_guarded && is_formula() { "\"'" } else { "\"" }, &text.replace('"', "\"\""), "\""]);
    }
}

fn is_numeric(data_type: &DataType) -> bool {
    match data_type {
        DataType::Dictionary(_, values) => values.is_numeric(),
        other => other.is_numeric(),
    }
}
