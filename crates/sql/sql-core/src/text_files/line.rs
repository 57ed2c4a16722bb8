//! The dialect of records that are one line of CSV each.
//!
//! Contract: the default is RFC 4180 in UTF-8. Layouts store it, so new fields need defaults.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use serde::{Deserialize, Serialize};

use super::{
    csv::Syntax,
    encoding::wide_encoding,
    sniff::{DELIMITERS, vote},
    spelling::{Context, Observed, Spelling, is_typed},
};

/// So many lines are given to csv-nose.
const VOTING_LINES: usize = 100;

/// How the lines of a topic are written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LineDialect {
    delimiter: u8,
    has_decimal_commas: bool,
    /// Whether some column has only numbers that fit both decimal signs.
    has_doubtful_numbers: bool,
    /// Whether bytes that are no UTF-8 are Windows-1252.
    is_windows_1252: bool,
    /// The cells of a header that was written as a record.
    header: Option<Vec<String>>,
}

impl Default for LineDialect {
    fn default() -> Self {
        Self {
            delimiter: b',',
            has_decimal_commas: false,
            has_doubtful_numbers: false,
            is_windows_1252: false,
            header: None,
        }
    }
}

impl LineDialect {
    /// The dialect of a sample. `width` is the number of declared columns.
    pub fn sniff(values: &[&[u8]], width: Option<usize>) -> Self {
        let is_narrow = |value: &&&[u8]| wide_encoding(value).is_none();
        let (valid, invalid): (Vec<&[u8]>, Vec<_>) =
            values.iter().filter(is_narrow).partition(|value| str::from_utf8(value).is_ok());
        let is_text = |value: &&[u8]| value.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace());
        let is_windows_1252 = invalid.iter().any(is_text) && valid.iter().all(|value| value.is_ascii());
        let mut dialect = Self { is_windows_1252, ..Self::default() };
        let texts: Vec<_> = values.iter().filter_map(|value| dialect.text(value)).collect();
        let lines: Vec<_> = texts.iter().map(|text| &**text).collect();
        let mut fitting: Vec<_> =
            DELIMITERS.into_iter().map(|delimiter| (delimiter, table(&lines, delimiter, width))).collect();
        fitting.retain(|(_, rows)| rows.len() * 2 > lines.len() && rows[0].len() > 1);
        // A column of lists, such as `a|b`, does not make its sign the delimiter.
        let typed = |rows: &[Vec<Cow<'_, str>>]| {
            let cells = || rows.iter().take(VOTING_LINES).flatten();
            cells().filter(|cell| is_typed(cell)).count() * 100 / cells().count()
        };
        let is_cut_in_numbers = |rows: &[Vec<Cow<'_, str>>]| {
            rows.iter().all(|row| row.iter().all(|cell| !cell.contains(',') || is_typed(cell)))
        };
        if fitting.len() > 1 {
            let voted = vote(&lines[..lines.len().min(VOTING_LINES)]);
            fitting.sort_by_cached_key(|(delimiter, rows)| {
                let explains_commas = *delimiter != b',' && is_cut_in_numbers(rows);
                std::cmp::Reverse((explains_commas, rows.len(), typed(rows), Some(*delimiter) == voted))
            });
        }
        let (delimiter, rows) =
            fitting.into_iter().next().unwrap_or_else(|| (b',', table(&lines, b',', width)));
        dialect.delimiter = delimiter;
        dialect.header = header(&rows);
        let mut columns = vec![Observed::default(); rows.first().map_or(0, Vec::len)];
        for row in rows.iter().filter(|row| delimiter != b',' && !dialect.is_header(row)) {
            let filled = columns.iter_mut().zip(row).filter(|(_, cell)| !cell.is_empty());
            filled.for_each(|(column, cell)| column.observe(cell));
        }
        let context = Context::of(delimiter, columns.iter());
        dialect.has_decimal_commas = context.decimal == Some(Spelling::Comma);
        dialect.has_doubtful_numbers = columns.iter().any(|column| column.has_doubtful_numbers(context));
        dialect
    }

    /// Whether it is RFC 4180 in UTF-8.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The sign between cells.
    pub fn delimiter(&self) -> u8 {
        self.delimiter
    }

    /// Whether one and a half is `1,5`.
    pub fn has_decimal_commas(&self) -> bool {
        self.has_decimal_commas
    }

    /// The warnings about what was guessed on weak evidence.
    pub fn remarks(&self, topic: &str) -> impl Iterator<Item = String> {
        let encoding = self
            .is_windows_1252
            .then(|| format!("records of {topic} that are not UTF-8 are read as Windows-1252"));
        let numbers = self.has_doubtful_numbers.then(|| {
            let reading = if self.has_decimal_commas { "1234" } else { "a fraction, and 1,234 as text" };
            format!("{topic} has ambiguous numbers, and 1.234 is read as {reading}; declare such a column as TEXT to convert it yourself")
        });
        encoding.into_iter().chain(numbers)
    }

    /// A value without its byte order mark and its line ending. None if it is no text.
    pub fn text<'a>(&self, value: &'a [u8]) -> Option<Cow<'a, str>> {
        let (encoding, mark) = Encoding::for_bom(value).unwrap_or_else(|| {
            (
                value
                    .iter()
                    .take(2)
                    .any(|byte| *byte == 0)
                    .then(|| wide_encoding(value))
                    .flatten()
                    .unwrap_or(UTF_8),
                0,
            )
        });
        let decode = |encoding: &'static Encoding| {
            encoding.decode_without_bom_handling_and_without_replacement(&value[mark..])
        };
        Some(match decode(encoding).or_else(|| decode(WINDOWS_1252).filter(|_| self.is_windows_1252))? {
            Cow::Borrowed(text) => text.trim_matches(['\r', '\n']).into(),
            Cow::Owned(text) => text.trim_matches(['\r', '\n']).to_owned().into(),
        })
    }

    /// The cells of a text. None unless it is one line of CSV.
    pub fn cells<'a>(&self, text: &'a str) -> Option<Vec<Cow<'a, str>>> {
        cells(text, self.delimiter)
    }

    /// Whether these are the names of the columns.
    pub fn is_header(&self, cells: &[Cow<'_, str>]) -> bool {
        self.header.as_ref().is_some_and(|header| header.iter().eq(cells.iter()))
    }

    /// A cell with a number as programs write it. Other cells stay.
    pub fn standard<'a>(&self, cell: &'a str) -> Cow<'a, str> {
        self.has_decimal_commas.then(|| Spelling::Comma.standard(cell)).flatten().unwrap_or(cell.into())
    }
}

fn cells(text: &str, delimiter: u8) -> Option<Vec<Cow<'_, str>>> {
    let (syntax, mut cells) = (Syntax::new(delimiter), Vec::new());
    let (end, next) = syntax.record_end(text.as_bytes(), true)?;
    (text[next..].trim_ascii().is_empty() && syntax.split(&text[..end], &mut cells).is_ok()).then_some(cells)
}

/// The lines with this number of cells, or else with the most frequent one.
fn table<'a>(lines: &[&'a str], delimiter: u8, width: Option<usize>) -> Vec<Vec<Cow<'a, str>>> {
    let mut rows: Vec<_> = lines.iter().filter_map(|line| cells(line, delimiter)).collect();
    let mut widths: Vec<_> = rows.iter().map(Vec::len).collect();
    widths.sort_unstable();
    let width = width.or(widths.chunk_by(|a, b| a == b).max_by_key(|same| same.len()).map(|same| same[0]));
    rows.retain(|row| Some(row.len()) == width);
    rows
}

/// The one row that has names where all others have numbers or times. With one such column it must be the first: `n/a` is no name.
fn header(rows: &[Vec<Cow<'_, str>>]) -> Option<Vec<String>> {
    let is_name = |cell: &Cow<'_, str>| {
        cell.starts_with(|sign: char| sign.is_alphabetic() || sign == '_') && !is_typed(cell)
    };
    let found = rows.iter().find(|row| row.iter().all(is_name))?;
    let is_typed_column = |column: &usize| {
        let others = rows.iter().filter(|row| *row != found).map(|row| &row[*column]);
        let mut filled = others.filter(|cell| !cell.is_empty()).peekable();
        filled.peek().is_some() && filled.all(|cell| is_typed(cell))
    };
    let is_unique = found.iter().enumerate().all(|(at, name)| !found[..at].contains(name));
    let needed = if *found == rows[0] { 1 } else { 2 };
    (is_unique && (0..found.len()).filter(is_typed_column).count() >= needed)
        .then(|| found.iter().map(|name| name.to_string()).collect())
}
