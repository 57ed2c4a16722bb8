//! Writes CSV with the quoting rules of RFC 4180.
//!
//! Contract: NULL is an empty cell, and the empty string is `""`, as in PostgreSQL. The exception is a row with a single NULL, which is
//! also `""` because readers skip empty lines.

use datafusion::{
    arrow::{
        array::{Array as _, RecordBatch},
        datatypes::DataType,
    },
    error::Result,
};

use super::text::columns;
use crate::number::Number;

/// The characters that start a spreadsheet formula, according to OWASP's advice on CSV injection. Spreadsheets in East Asian locales also
/// accept the full-width forms.
const FORMULA_PREFIXES: [char; 12] = ['=', '+', '-', '@', '\t', '\r', '\n', '\0', '＝', '＋', '－', '＠'];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Csv {
    Exact,
    /// Safe against formula injection: all cells except numbers are quoted, and get a leading apostrophe if they could be a formula.
    Safe,
}

impl Csv {
    /// Returns the header line. Safe CSV starts with a byte order mark, without which Excel assumes the system's code page.
    pub(super) fn header(self, names: &[String]) -> String {
        let bom = if self == Self::Safe { "\u{feff}" } else { "" };
        bom.to_owned() + &self.line_of(names)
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

    /// Appends one line. Each cell is paired with a flag that is true if its column is numeric.
    fn line<'a>(self, cells: impl Iterator<Item = (Option<&'a str>, bool)>, out: &mut String) {
        let start = out.len();
        for (index, (text, is_numeric)) in cells.enumerate() {
            out.extend((index > 0).then_some(','));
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
        // A spreadsheet may trim leading spaces on import, so also check the trimmed text.
        let is_formula =
            || text.starts_with(FORMULA_PREFIXES) || text.trim_start().starts_with(FORMULA_PREFIXES);
        out.extend([if is_guarded && is_formula() { "\"'" } else { "\"" }, &text.replace('"', "\"\""), "\""]);
    }
}

fn is_numeric(data_type: &DataType) -> bool {
    match data_type {
        DataType::Dictionary(_, values) => values.is_numeric(),
        other => other.is_numeric(),
    }
}
