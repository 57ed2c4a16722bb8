//! Reads an input whose records are the rows of a CSV file, or the objects of a JSON file.
//!
//! Contract: each row that gives no record is an error or is counted in a warning, unless it is blank. If the dialect is ambiguous, nothing
//! is sent, because records can't be taken back.

use std::{
    borrow::Cow,
    collections::{HashMap, VecDeque},
    ops::Range,
};

use klamm_client::Record;
use klamm_text_files::{
    CsvDialect, FilePiece, Notice, SkipReason, SplitError, Splitter, TextFormat, excerpt, is_totals_row,
    is_typed,
};
use serde_json::value::RawValue;

use super::{
    columns::Columns,
    input::DoubtfulRows,
    source::{InputError, InputEvent, InputProblem, NumberedRecord, ReadSettings, RecordError},
};
use crate::cli::{
    lines::{ParsedLine, Place},
    say::plural,
};

const FOOTER_ROWS_MAX: usize = 10;

pub(super) struct RowReader<'a> {
    settings: &'a ReadSettings,
    name: &'a str,
    splitter: Splitter,
    /// The piece that is being read, the line number of each of its records, and the indexes of the unread ones.
    piece: Option<FilePiece>,
    lines: Vec<u64>,
    unread: Range<usize>,
    /// The columns of a CSV file, from its first piece on.
    columns: Option<Columns<'a>>,
    skipped_rows: usize,
    /// A row that is the sum of the others and the notes below it, unless another row follows.
    footer: VecDeque<NumberedRecord>,
    /// Whether such a row has followed, so that they are data.
    is_footer_data: bool,
    /// Whether a row has had an empty first cell. Otherwise a last one with only numbers behind it is a sum.
    has_unlabelled_rows: bool,
    is_at_end: bool,
    /// The reason why the input can't be read beyond the records in `splitter`.
    error: Option<SplitError>,
}

impl From<SplitError> for InputError {
    fn from(SplitError { line, problem }: SplitError) -> Self {
        Self { line: line as u64, problem: InputProblem::Split(problem) }
    }
}

impl<'a> RowReader<'a> {
    pub(super) fn new(name: &'a str, format: TextFormat, settings: &'a ReadSettings) -> Self {
        Self {
            settings,
            name,
            splitter: Splitter::new(name, format, settings.input.split_options(), |_| None),
            piece: None,
            lines: Vec::new(),
            unread: 0..0,
            columns: None,
            skipped_rows: 0,
            footer: VecDeque::new(),
            is_footer_data: false,
            has_unlabelled_rows: false,
            is_at_end: false,
            error: None,
        }
    }

    pub(super) fn push(&mut self, event: InputEvent<'_>) {
        let pushed = match event {
            _ if self.error.is_some() => return,
            InputEvent::Bytes(bytes) => self.splitter.push(Some(bytes)),
            InputEvent::Pause => return self.splitter.flush(),
            InputEvent::End => self.splitter.push(None),
        };
        self.is_at_end = matches!(event, InputEvent::End);
        if let Err(error) = pushed {
            // The records before the invalid bytes are still sent.
            self.splitter.flush();
            self.error = Some(error);
        }
    }

    pub(super) fn next(&mut self, now_ms: i64) -> Result<Option<NumberedRecord>, InputError> {
        loop {
            if self.is_footer_data {
                self.is_footer_data = self.footer.len() > 1;
                return Ok(self.footer.pop_front());
            }
            let (Some(piece), Some(index)) = (&self.piece, self.unread.next()) else {
                if self.read_piece()? {
                    continue;
                }
                return Ok(None);
            };
            // Concatenated files have a byte order mark at the start of a later row.
            let (line, text) = (self.lines[index], piece.record(index).trim_start_matches('\u{feff}'));
            let (Some(dialect), Some(columns)) = (&piece.dialect, &mut self.columns) else {
                return Ok(Some(read_json(text, line, self.settings, now_ms)));
            };
            let mut cells = Vec::new();
            let is_checked = self.settings.input.csv.doubtful_rows != Some(DoubtfulRows::Keep);
            let read = match dialect.split_record(text, &mut cells) {
                Err(SkipReason::Blank) => continue,
                Err(SkipReason::Empty | SkipReason::Header) => {
                    self.skipped_rows += usize::from(!text.is_empty());
                    continue;
                }
                _ if self.footer.len() == FOOTER_ROWS_MAX || !self.footer.is_empty() && !is_note(&cells) => {
                    (self.unread.start, self.is_footer_data) = (index, true);
                    continue;
                }
                Ok(()) if is_checked && equals_header(&cells, dialect) => {
                    self.skip_doubtful(line, InputProblem::RepeatedHeader)?;
                    continue;
                }
                Ok(()) => columns.record(&cells, line, now_ms).map(|record| (record, Place::default())),
                Err(SkipReason::Quote(cause)) => Err(RecordError::Quote(cause)),
                Err(SkipReason::CellCount(found)) => Err(cell_count_error(dialect, found, text)),
            };
            let is_unlabelled = cells.len() > 1 && cells[0].is_empty();
            let is_sum = is_unlabelled
                && !std::mem::replace(&mut self.has_unlabelled_rows, true)
                && index > 1
                && cells.iter().all(|cell| cell.is_empty() || is_typed(cell));
            if !is_checked || self.footer.is_empty() && !is_sum && !is_totals_row(&cells) {
                return Ok(Some((line, read)));
            }
            self.footer.push_back((line, read));
        }
    }

    /// Skips a row that may or may not be data, if the user has said so.
    fn skip_doubtful(&mut self, line: u64, problem: InputProblem) -> Result<(), InputError> {
        if self.settings.input.csv.doubtful_rows.is_none() {
            return Err(InputError { line, problem });
        }
        self.skipped_rows += 1;
        Ok(())
    }

    /// Advances to the next piece. Returns false if there is none yet.
    fn read_piece(&mut self) -> Result<bool, InputError> {
        let piece = self.splitter.next_piece();
        self.report_notices().map_err(|problem| InputError { line: 1, problem })?;
        let Some(piece) = piece? else {
            if let Some(error) = self.error.take() {
                return Err(error.into());
            }
            if std::mem::take(&mut self.is_at_end) {
                self.end()?;
            }
            return Ok(false);
        };
        self.lines = piece.numbered_records().map(|(line, _)| line as u64).collect();
        // Below such a line, a pretty-printed document would be taken for JSON lines, and some of its fragments would be sent.
        if let (None, None, Some((line, text))) =
            (&self.piece, &piece.dialect, piece.numbered_records().next())
            && !text.starts_with('{')
            && serde_json::from_str::<&RawValue>(text).is_err()
        {
            return Err(InputError {
                line: line as u64,
                problem: InputProblem::NotJson(excerpt(text.as_bytes())),
            });
        }
        self.unread = 0..piece.record_count();
        if let (Some(dialect), None) = (&piece.dialect, &self.columns) {
            let columns = Columns::infer(self.name, dialect, &piece, self.settings);
            let line = self.lines.first().copied().unwrap_or(1);
            self.columns = Some(columns.map_err(|problem| InputError { line, problem })?);
        }
        self.piece = Some(piece);
        Ok(true)
    }

    fn report_notices(&mut self) -> Result<(), InputProblem> {
        for notice in self.splitter.take_notices() {
            let message = match notice {
                Notice::SeveralDelimiters(chosen) => return Err(InputProblem::SeveralSeparators(chosen)),
                Notice::OneColumn => return Err(InputProblem::OneColumn),
                Notice::TitleRows { count, example } => {
                    format!("skipped {}, from \"{example}\" on; --skip-lines sets their number", plural(count, "title row"))
                }
                Notice::NumbersAsHeader => return Err(InputProblem::DoubtfulFirstRow),
                Notice::NoHeader => {
                    "the first row looks like data; --columns names the columns, or --first-row header takes its cells".to_owned()
                }
            };
            self.settings.reporter.warn(self.name, message);
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), InputError> {
        while let Some((line, _)) = self.footer.pop_front() {
            self.skip_doubtful(line, InputProblem::Totals)?;
        }
        if self.skipped_rows > 0 {
            let rows = plural(self.skipped_rows, "row");
            let message = format_args!("skipped {rows} with only empty cells, a repeated header or totals");
            self.settings.reporter.warn(self.name, message);
        }
        Ok(())
    }
}

fn is_note(cells: &[Cow<'_, str>]) -> bool {
    !cells.is_empty() && cells[1..].iter().all(|cell| cell.is_empty())
}

/// Among columns of strings, such a row may be data.
fn equals_header(cells: &[Cow<'_, str>], dialect: &CsvDialect) -> bool {
    let mut named = cells.iter().zip(&dialect.names).filter(|(_, (_, is_unnamed))| !is_unnamed).peekable();
    named.peek().is_some() && named.all(|(cell, (name, _))| cell.trim() == name.as_str())
}

fn cell_count_error(dialect: &CsvDialect, found: usize, row: &str) -> RecordError {
    let separator = dialect.syntax.delimiter.into();
    RecordError::CellCount { expected: dialect.names.len(), found, separator, row: excerpt(row.as_bytes()) }
}

/// Converts a JSON value that starts in `line` to a record. Its tokens stay as they are written.
fn read_json(text: &str, line: u64, settings: &ReadSettings, now_ms: i64) -> NumberedRecord {
    match serde_json::from_str(text) {
        Ok(value) => (line, json_record(value, settings, now_ms)),
        Err(error) => {
            // The parser counts lines from the start of the value.
            let position = format!(" at line {} column {}", error.line(), error.column());
            let reason = error.to_string().replace(&position, "");
            (line + error.line().saturating_sub(1) as u64, Err(RecordError::Json(reason)))
        }
    }
}

fn json_record(value: &RawValue, settings: &ReadSettings, now_ms: i64) -> Result<ParsedLine, RecordError> {
    let format = &settings.format;
    let (record, place): (Record, _) = match &settings.input.key_column {
        _ if format.json => format.read_json(value.get().as_bytes(), now_ms)?,
        None => format.read_json(format!(r#"{{"value":{value}}}"#).as_bytes(), now_ms)?,
        Some(name) => {
            let key = find_field(value, name).ok_or_else(|| RecordError::MissingKey(name.clone()))?;
            format.read_json(format!(r#"{{"key":{key},"value":{value}}}"#).as_bytes(), now_ms)?
        }
    };
    Ok((format.with_headers(record), place))
}

/// Returns the object's field with this name, or else the nested field of a path such as `customer.id`.
fn find_field<'a>(object: &'a RawValue, path: &str) -> Option<&'a RawValue> {
    let fields: HashMap<String, &RawValue> = serde_json::from_str(object.get()).ok()?;
    fields.get(path).copied().or_else(|| {
        let (first, rest) = path.split_once('.')?;
        find_field(fields.get(first)?, rest)
    })
}
