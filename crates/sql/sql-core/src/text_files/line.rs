//! Detects the CSV dialect of a topic in which each record is one line of CSV.
//!
//! Contract: the default is RFC 4180 in UTF-8. Topic layouts store the dialect, so new fields need defaults.

use std::borrow::Cow;

use encoding_rs::{UTF_8, WINDOWS_1252};
use klamm_text_files::{CsvSyntax, DELIMITERS, LocaleSpelling, is_typed};
use serde::{Deserialize, Serialize};

use super::{
    spelling::{ColumnObservations, SpellingHints},
    split::sniff_delimiter,
};

/// The number of lines that are passed to `csv-nose` to choose between delimiters.
const SNIFF_LINES: usize = 100;

/// The CSV dialect of a topic's records: their delimiter, decimal separator and header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicCsvDialect {
    delimiter: u8,
    has_decimal_commas: bool,
    /// Whether some column has only numbers that are valid with either decimal separator.
    has_doubtful_numbers: bool,
    /// Whether values that are not valid UTF-8 are read as Windows-1252. Only stored layouts have it.
    is_windows_1252: bool,
    /// The cells of a header line that was produced as a record.
    header: Option<Vec<String>>,
}

impl Default for TopicCsvDialect {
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

impl TopicCsvDialect {
    /// Detects the dialect from a sample of record values. `width` is the number of declared columns, if any.
    pub fn sniff(values: &[&[u8]], width: Option<usize>) -> Self {
        let mut dialect = Self::default();
        let texts: Vec<_> = values.iter().filter_map(|value| dialect.text(value)).collect();
        let lines: Vec<_> = texts.iter().map(|text| &**text).collect();
        let mut candidates: Vec<_> = DELIMITERS
            .into_iter()
            .map(|delimiter| (delimiter, rows_of_width(&lines, delimiter, width)))
            .collect();
        candidates.retain(|(_, rows)| rows.len() * 2 > lines.len() && rows[0].len() > 1);
        // Prefer the delimiter that yields more typed cells, so that a column of lists such as `a|b` does not make `|` the delimiter.
        let typed_percent = |rows: &[Vec<Cow<'_, str>>]| {
            let cells = || rows.iter().take(SNIFF_LINES).flatten();
            cells().filter(|cell| is_typed(cell)).count() * 100 / cells().count()
        };
        let has_commas_only_in_numbers = |rows: &[Vec<Cow<'_, str>>]| {
            rows.iter().all(|row| row.iter().all(|cell| !cell.contains(',') || is_typed(cell)))
        };
        if candidates.len() > 1 {
            let sniffed = sniff_delimiter(&lines[..lines.len().min(SNIFF_LINES)]);
            candidates.sort_by_cached_key(|(delimiter, rows)| {
                let explains_commas = *delimiter != b',' && has_commas_only_in_numbers(rows);
                std::cmp::Reverse((
                    explains_commas,
                    rows.len(),
                    typed_percent(rows),
                    Some(*delimiter) == sniffed,
                ))
            });
        }
        let (delimiter, rows) =
            candidates.into_iter().next().unwrap_or_else(|| (b',', rows_of_width(&lines, b',', width)));
        dialect.delimiter = delimiter;
        dialect.header = find_header(&rows);
        let mut columns = vec![ColumnObservations::default(); rows.first().map_or(0, Vec::len)];
        for row in rows.iter().filter(|row| delimiter != b',' && !dialect.is_header(row)) {
            let filled = columns.iter_mut().zip(row).filter(|(_, cell)| !cell.is_empty());
            filled.for_each(|(column, cell)| column.observe(cell));
        }
        let context = SpellingHints::from_columns(delimiter, columns.iter());
        dialect.has_decimal_commas = context.decimal == Some(LocaleSpelling::Comma);
        dialect.has_doubtful_numbers = columns.iter().any(|column| column.has_doubtful_numbers(context));
        dialect
    }

    /// Returns whether this is the default dialect, RFC 4180 in UTF-8.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the character that separates cells.
    pub fn delimiter(&self) -> u8 {
        self.delimiter
    }

    /// Returns whether numbers use a decimal comma, as in `1,5`.
    pub fn has_decimal_commas(&self) -> bool {
        self.has_decimal_commas
    }

    /// Returns the warnings about the parts of the dialect that were guessed on weak evidence.
    pub fn warnings(&self, topic: &str) -> impl Iterator<Item = String> {
        let encoding = self
            .is_windows_1252
            .then(|| format!("records of {topic} that are not UTF-8 are read as Windows-1252"));
        let numbers = self.has_doubtful_numbers.then(|| {
            let reading = if self.has_decimal_commas { "1234" } else { "a fraction, and 1,234 as text" };
            format!("{topic} has ambiguous numbers, and 1.234 is read as {reading}; declare such a column as TEXT to convert it yourself")
        });
        encoding.into_iter().chain(numbers)
    }

    /// Decodes a record value, without its byte order mark and line ending. Returns `None` if it is not valid text.
    pub fn text<'a>(&self, value: &'a [u8]) -> Option<Cow<'a, str>> {
        // UTF-16 without a mark can be valid UTF-8, but has a zero in its first character if that is ASCII.
        if value.iter().take(2).any(|byte| *byte == 0) {
            return None;
        }
        let text = match UTF_8.decode(value) {
            (text, _, false) => text,
            (_, encoding, _) if self.is_windows_1252 && encoding == UTF_8 => {
                let unmarked = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
                WINDOWS_1252.decode_without_bom_handling(unmarked).0
            }
            _ => return None,
        };
        Some(match text {
            Cow::Borrowed(text) => text.trim_matches(['\r', '\n']).into(),
            Cow::Owned(text) => text.trim_matches(['\r', '\n']).to_owned().into(),
        })
    }

    /// Splits a text into cells. Returns `None` unless it is exactly one line of CSV.
    pub fn cells<'a>(&self, text: &'a str) -> Option<Vec<Cow<'a, str>>> {
        cells(text, self.delimiter)
    }

    /// Returns whether the cells equal the header line.
    pub fn is_header(&self, cells: &[Cow<'_, str>]) -> bool {
        self.header.as_ref().is_some_and(|header| header.iter().eq(cells.iter()))
    }

    /// Converts a number with a decimal comma to standard notation, if the dialect has decimal commas. Other cells are unchanged.
    pub fn normalize<'a>(&self, cell: &'a str) -> Cow<'a, str> {
        self.has_decimal_commas
            .then(|| LocaleSpelling::Comma.normalize(cell))
            .flatten()
            .unwrap_or(cell.into())
    }
}

fn cells(text: &str, delimiter: u8) -> Option<Vec<Cow<'_, str>>> {
    let (syntax, mut cells) = (CsvSyntax::new(delimiter), Vec::new());
    let (end, next) = syntax.record_end(text.as_bytes(), true)?;
    (text[next..].trim_ascii().is_empty() && syntax.split(&text[..end], &mut cells).is_ok()).then_some(cells)
}

/// Splits the lines into cells, and keeps the rows that have `width` cells, or the most frequent number of cells if `width` is `None`.
fn rows_of_width<'a>(lines: &[&'a str], delimiter: u8, width: Option<usize>) -> Vec<Vec<Cow<'a, str>>> {
    let mut rows: Vec<_> = lines.iter().filter_map(|line| cells(line, delimiter)).collect();
    let mut widths: Vec<_> = rows.iter().map(Vec::len).collect();
    widths.sort_unstable();
    let width = width.or(widths.chunk_by(|a, b| a == b).max_by_key(|same| same.len()).map(|same| same[0]));
    rows.retain(|row| Some(row.len()) == width);
    rows
}

/// Finds a header: a row that has names in the columns in which all other rows have numbers or timestamps. If there is only one such
/// column, the header must be the first row, so that `n/a` is not mistaken for a name.
fn find_header(rows: &[Vec<Cow<'_, str>>]) -> Option<Vec<String>> {
    let is_name = |cell: &Cow<'_, str>| {
        cell.starts_with(|character: char| character.is_alphabetic() || character == '_') && !is_typed(cell)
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

#[cfg(test)]
#[test]
fn a_stored_layout_reads_windows_1252_after_a_byte_order_mark() {
    let stored = TopicCsvDialect { is_windows_1252: true, ..TopicCsvDialect::default() };
    assert_eq!(stored.text(b"\xef\xbb\xbfK\xf6ln").as_deref(), Some("Köln"));
    assert_eq!(stored.text(b"\xff\xfeK"), None);
}
