//! Finds the dialect of a CSV file in its first rows: the delimiter, the titles and the header.
//!
//! Contract: rows are taken for titles only above a row that looks like a header, and a warning tells of them. A delimiter must be in the
//! header. Where several fit, csv-nose chooses.

use std::{borrow::Cow, collections::HashSet};

use csv_nose::Sniffer;

use super::{
    ReadOptions,
    csv::{QuoteError, Syntax},
    spelling::{Spelling, is_typed},
};
use crate::{Warnings, excerpt};

pub(super) const DELIMITERS: [u8; 4] = *b",;\t|";
const SAMPLE_ROWS: usize = 100;
const TITLE_ROWS_MAX: usize = 30;

/// How one file is written.
#[derive(Debug)]
pub(super) struct Dialect {
    pub(super) syntax: Syntax,
    /// Unique, each with whether it is made up for a gap in the header.
    pub(super) names: Vec<(String, bool)>,
    /// The header's line, if no row can look like it. Files that were joined have it several times.
    pub(super) header: Option<String>,
    pub(super) keeps_empty_rows: bool,
}

/// A record that is not blank.
struct Row<'a> {
    start: usize,
    next: usize,
    text: &'a str,
    cells: Vec<Cow<'a, str>>,
    error: Option<QuoteError>,
    follows_blank: bool,
}

/// The first rows, as one syntax reads them.
struct Table<'a> {
    syntax: Syntax,
    rows: Vec<Row<'a>>,
    /// How many of them are titles.
    titles: usize,
}

/// Why the dialect of a file cannot be determined.
#[derive(Debug, thiserror::Error)]
pub(super) enum SniffError {
    #[error("there is no row here, or the first is too long to be a header")]
    NoRow,
    #[error(transparent)]
    Quote(QuoteError),
}

impl Dialect {
    /// Returns the dialect and the byte offset of the first record. An error comes with its byte offset.
    pub(super) fn sniff(
        file: &str,
        text: &str,
        is_all: bool,
        options: &ReadOptions,
        warnings: &Warnings,
    ) -> Result<(Self, usize), (usize, SniffError)> {
        let (start, declared) = preamble(text, options.skip.unwrap_or(0));
        let warn = |what: &str| warnings.count(what, 1, || file.to_owned());
        let read = |delimiter| Table::best(&text[start..], is_all, delimiter, options);
        let table = match options.delimiter.or(declared) {
            Some(delimiter) => read(delimiter),
            None => {
                let usual = if file.to_lowercase().contains(".tsv") { b'\t' } else { b',' };
                let occurs = |sign: &u8| *sign == usual || text.as_bytes().contains(sign);
                choose(DELIMITERS.into_iter().filter(occurs).map(read).collect(), usual, &warn)
            }
        };
        let Some((first, below)) = table.rows[table.titles..].split_first() else {
            return Err((start, SniffError::NoRow));
        };
        if let Some(why) = first.error {
            return Err((start + first.start, SniffError::Quote(why)));
        }
        let what = "title rows that were skipped (state their number with skip => …)";
        warnings.count(what, table.titles, || format!("{file}: {}", excerpt(table.rows[0].text.as_bytes())));
        let has_header = options.header.unwrap_or_else(|| {
            let is_data = is_data(first, below);
            let has_labels = has_years(first) || has_numbers_as_names(first, below);
            if is_data && has_labels {
                warn("files whose first row has years or counts from 0, and is read as the header (otherwise state header => false)");
            } else if is_data {
                warn("files whose first row looks like data, and is read so (otherwise state header => true)");
            }
            !is_data || has_labels
        });
        // There, a row of empty cells is a row of NULLs that a program wrote. Spreadsheets leave other traces.
        let is_plain = table.syntax == Syntax::new(b',')
            && start + first.start == 0
            && !text[..first.next].ends_with("\r\n");
        let dialect = Self {
            syntax: table.syntax,
            names: names(&first.cells, has_header),
            header: (has_header && is_header(first, below)).then(|| first.text.to_owned()),
            keeps_empty_rows: options.keeps_empty_rows.unwrap_or(is_plain),
        };
        Ok((dialect, start + if has_header { first.next } else { first.start }))
    }
}

/// Passes `lines`, and Excel's line `sep=;`. Returns where the rest begins, and that line's delimiter.
fn preamble(text: &str, lines: usize) -> (usize, Option<u8>) {
    let (plain, bytes) = (Syntax { quote: None, ..Syntax::new(b',') }, text.as_bytes());
    let (mut start, mut declared) = (0, None);
    for line in 0.. {
        let Some((end, next)) = plain.record_end(&bytes[start..], true) else { break };
        match text[start..start + end].trim_matches('"').as_bytes() {
            [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', sign] if line == 0 => declared = Some(*sign),
            _ if line >= lines => break,
            _ => {}
        }
        start += next;
    }
    (start, declared)
}

/// The table with the right delimiter.
fn choose<'a>(mut tables: Vec<Table<'a>>, usual: u8, warn: &dyn Fn(&str)) -> Table<'a> {
    let rank = |table: &Table<'_>| {
        let is_only_in_header = table.syntax.delimiter != usual
            && table.misfits() > 0
            && table.rows.iter().skip(1).all(|row| row.error.is_none() && row.cells.len() == 1);
        (table.width() > 1 && !is_only_in_header)
            .then(|| (table.misfits() == 0, std::cmp::Reverse(table.titles)))
    };
    let best = tables.iter().map(rank).max().flatten();
    if best.is_none() {
        let is_split = |table: &Table<'_>| {
            let below = table.rows.get(1..).unwrap_or_default();
            below.len() > 1 && below.iter().all(|row| row.cells.len() == below[0].cells.len().max(2))
        };
        if tables.iter().any(is_split) {
            warn("files that are read as one column (if the first line is a title, state skip => 1)");
        }
    }
    tables.retain(|table| if best.is_none() { table.syntax.delimiter == usual } else { rank(table) == best });
    if tables.len() > 1 {
        let lines: Vec<_> = tables[0].rows[tables[0].titles..].iter().map(|row| row.text).collect();
        let voted = vote(&lines);
        tables.sort_by_key(|table| (table.misfits(), Some(table.syntax.delimiter) != voted));
        let sign = char::from(tables[0].syntax.delimiter);
        warn(&format!(
            "files that several delimiters fit, read with '{sign}' (state another with delimiter => '…')"
        ));
    }
    tables.swap_remove(0)
}

/// The delimiter that csv-nose finds.
pub(super) fn vote(lines: &[&str]) -> Option<u8> {
    Sniffer::new().sniff_bytes(lines.join("\n").as_bytes()).ok().map(|found| found.dialect.delimiter)
}

impl<'a> Table<'a> {
    /// With the quotes, escapes and spaces that fit this delimiter.
    fn best(text: &'a str, is_all: bool, delimiter: u8, options: &ReadOptions) -> Self {
        let read = |syntax| Self::read(text, is_all, syntax, options);
        let quote = options.quote.unwrap_or(Some(b'"'));
        let mut table = read(Syntax { quote, escape: options.escape.flatten(), ..Syntax::new(delimiter) });
        let has_all = |table: &Self, from: usize, is_so: fn(&str) -> bool| {
            table.width() > 1 && table.rows[table.titles].cells[from..].iter().all(|cell| is_so(cell))
        };
        if delimiter != b' ' && has_all(&table, 1, |cell| cell.starts_with(' ')) {
            table = read(Syntax { skips_spaces: true, ..table.syntax });
        }
        let is_in_apostrophes = |cell: &str| cell.len() > 1 && cell.starts_with('\'') && cell.ends_with('\'');
        if options.quote.is_none() && has_all(&table, 0, is_in_apostrophes) {
            table = read(Syntax { quote: Some(b'\''), ..table.syntax });
        }
        if options.escape.is_none() && table.misfits() > 0 && text.contains("\\\"") {
            let escaped = read(Syntax { escape: Some(b'\\'), ..table.syntax });
            if escaped.misfits() == 0 {
                return escaped;
            }
        }
        table
    }

    fn read(text: &'a str, is_all: bool, syntax: Syntax, options: &ReadOptions) -> Self {
        let (mut rows, mut start, mut follows_blank) = (Vec::new(), 0, false);
        while rows.len() < SAMPLE_ROWS
            && let Some((end, next)) = syntax.record_end(&text.as_bytes()[start..], is_all)
        {
            let (record, mut cells) = (&text[start..start + end], Vec::new());
            let error = syntax.split(record, &mut cells).err();
            let is_blank = error.is_none() && cells.iter().all(|cell| cell.trim_ascii().is_empty());
            // Without a header, empty cells are the first row of data.
            if !is_blank || rows.is_empty() && options.header == Some(false) && !record.is_empty() {
                rows.push(Row { start, next: start + next, text: record, cells, error, follows_blank });
            }
            (start, follows_blank) = (start + next, is_blank);
        }
        // As `COPY` writes it. There, a row of NULLs does not set a title apart.
        let is_plain = syntax == Syntax::new(b',')
            && rows.first().is_some_and(|first| {
                first.start == 0
                    && !text[..first.next].ends_with("\r\n")
                    && first.filled().count() == first.cells.len()
                    && rows.iter().all(|row| row.cells.len() == first.cells.len())
            })
            && !text[..start].contains("\n\n");
        let seeks_titles = options.skip.is_none() && options.header != Some(false) && !is_plain;
        Self { syntax, titles: if seeks_titles { titles(&rows, syntax.delimiter) } else { 0 }, rows }
    }

    fn width(&self) -> usize {
        self.rows.get(self.titles).filter(|row| row.error.is_none()).map_or(0, |row| row.cells.len())
    }

    /// How many rows don't fit the first.
    fn misfits(&self) -> usize {
        let Some(first) = self.rows.get(self.titles) else { return 0 };
        let fits = |row: &Row<'_>| row.reach() <= first.cells.len() && row.cells.len() >= first.reach();
        self.rows[self.titles..].iter().filter(|row| row.error.is_some() || !fits(row)).count()
    }
}

impl Row<'_> {
    fn filled(&self) -> impl Iterator<Item = (usize, &str)> {
        self.cells.iter().map(|cell| cell.trim_ascii()).enumerate().filter(|(_, cell)| !cell.is_empty())
    }

    /// How many cells it has without the empty ones at its end.
    fn reach(&self) -> usize {
        self.filled().last().map_or(0, |(at, _)| at + 1)
    }
}

/// How many rows stand above the header.
fn titles(rows: &[Row<'_>], delimiter: u8) -> usize {
    let mut widths: Vec<_> = rows.iter().map(|row| row.cells.len()).collect();
    widths.sort_unstable();
    let Some(width) = widths.chunk_by(|a, b| a == b).max_by_key(|same| same.len()).map(|same| same[0]) else {
        return 0;
    };
    let reach = rows.iter().filter(|row| row.cells.len() == width).map(Row::reach).max().unwrap_or(0);
    let is_full = |row: &Row<'_>| row.error.is_none() && row.reach() == reach;
    let mut full = (0..rows.len().min(TITLE_ROWS_MAX)).filter(|at| reach > 1 && is_full(&rows[*at]));
    let Some(first) = full.next() else { return 0 };
    let is_clear = |at: usize| is_header(&rows[at], &rows[at + 1..]);
    // A title may have as many cells by chance. A blank line shows nothing if each row has one.
    let is_set_apart = |at: usize| rows[at].follows_blank && !rows[at..].iter().all(|row| row.follows_blank);
    if let Some(second) = full.next().filter(|at| is_set_apart(*at) && is_clear(*at)) {
        return second;
    }
    let (above, header) = (&rows[..first], &rows[first]);
    let has_data_above = above.windows(2).any(|pair| {
        pair[0].filled().count() > 1 && pair[0].reach() == pair[1].reach() && is_header(&pair[0], &pair[1..])
    });
    if is_clear(first) && (header.follows_blank || !has_data_above) {
        return first;
    }
    // All is text. A column of lists, such as `a|b`, has no header with that sign.
    let is_apart = header.follows_blank || delimiter == b',' && reach > 2 && rows.len() > first + 2;
    let is_title = |row: &Row<'_>| {
        row.filled().count() == 1 && row.reach() < reach && (is_apart || row.cells.len() == width)
    };
    if above.iter().all(is_title) && has_only_names(header) && first + 1 < rows.len() { first } else { 0 }
}

fn has_only_names(row: &Row<'_>) -> bool {
    has_years(row) || !row.filled().any(|(_, cell)| is_typed(cell))
}

/// As the header of a table with a column for each year.
fn has_years(row: &Row<'_>) -> bool {
    let years: Vec<_> =
        row.filled().filter(|(_, cell)| is_typed(cell)).map(|(_, cell)| cell.parse().unwrap_or(0)).collect();
    years.len() > 1
        && years.iter().all(|year| (1900..2100).contains(year))
        && years.is_sorted_by(|a, b| a < b)
}

/// Years above values that are none, or the numbers that pandas gives to columns.
fn has_numbers_as_names(row: &Row<'_>, below: &[Row<'_>]) -> bool {
    let is_year =
        |cell: &str| cell.trim_ascii().parse::<u32>().is_ok_and(|year| (1900..2100).contains(&year));
    let names_a_year = |(column, cell): (usize, &str)| {
        is_year(cell) && !below.iter().filter_map(|row| row.cells.get(column)).any(|cell| is_year(cell))
    };
    let counts =
        row.cells.len() > 2 && row.filled().enumerate().all(|(at, (_, cell))| cell == at.to_string());
    !below.is_empty() && (counts || row.filled().filter(|(_, cell)| is_typed(cell)).all(names_a_year))
}

/// Whether most values of a column are numbers, times or booleans.
fn is_typed_below(column: usize, below: &[Row<'_>]) -> bool {
    let cells =
        || below.iter().filter_map(|row| row.cells.get(column)).filter(|cell| !cell.is_empty()).take(20);
    cells().filter(|cell| is_typed(cell)).count() * 2 > cells().count()
}

/// Whether it clearly is one: it has names, and one of them stands above values that are no text.
fn is_header(row: &Row<'_>, below: &[Row<'_>]) -> bool {
    has_only_names(row) && row.filled().any(|(column, _)| is_typed_below(column, below))
}

/// Whether it has values that are no text, and the rows below have them in the same columns.
fn is_data(row: &Row<'_>, below: &[Row<'_>]) -> bool {
    let is_number =
        |cell: &str| [Spelling::Point, Spelling::Comma].iter().any(|one| one.standard(cell).is_some());
    let has_only_numbers = |column: usize| {
        below.iter().filter_map(|row| row.cells.get(column)).all(|cell| cell.is_empty() || is_number(cell))
    };
    // A date above numbers is a name.
    let is_alike = |(column, cell): (usize, &str)| {
        !is_typed_below(column, below) || is_typed(cell) && (is_number(cell) || !has_only_numbers(column))
    };
    row.filled().any(|(column, cell)| is_typed(cell) && (below.is_empty() || is_typed_below(column, below)))
        && row.filled().all(is_alike)
}

fn names(cells: &[Cow<'_, str>], has_header: bool) -> Vec<(String, bool)> {
    let given: HashSet<_> = cells.iter().map(|cell| cell.trim()).filter(|_| has_header).collect();
    let mut taken = HashSet::new();
    let name = |(at, cell): (usize, &Cow<'_, str>)| {
        let own = Some(cell.trim()).filter(|name| has_header && !name.is_empty());
        let stem = own.map_or_else(|| format!("column_{}", at + 1), str::to_owned);
        let mut name = stem.clone();
        for number in 1.. {
            if (own == Some(&name) || !given.contains(&*name)) && taken.insert(name.clone()) {
                break;
            }
            name = format!("{stem}_{number}");
        }
        (name, has_header && own.is_none())
    };
    cells.iter().enumerate().map(name).collect()
}
