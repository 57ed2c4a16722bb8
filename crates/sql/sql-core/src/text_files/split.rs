//! Cuts the bytes of a file into pieces of whole records.
//!
//! Contract: the file is read from its start, so a line break in quotes is never taken for the end of a record. The dialect does not depend
//! on how the bytes arrive. Each file gives at least one piece, unless it is blank.

use std::{fmt::Display, ops::Range, sync::Arc};

use datafusion::{
    common::exec_datafusion_err,
    error::{DataFusionError, Result},
};
use memchr::memchr_iter;

use super::{
    ReadOptions, TextFormat,
    encoding::Transcoder,
    objects::{Objects, Step},
    sniff::Dialect,
};
use crate::Warnings;

pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Even an empty record takes room in each column.
const PIECE_RECORDS_MAX: usize = 4096;
const RECORD_BYTES_MAX: usize = 64 << 20;

/// Some records of a file, in order.
#[derive(Debug)]
pub struct Piece {
    file: Arc<str>,
    /// Only CSV has one.
    pub(super) dialect: Option<Arc<Dialect>>,
    text: String,
    first_line: usize,
    records: Vec<Range<usize>>,
}

impl Piece {
    /// How many records it has.
    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    /// How long its text is.
    pub fn byte_count(&self) -> usize {
        self.text.len()
    }

    /// The file and the line of a record, for a message.
    pub fn place(&self, record: usize) -> String {
        format!(
            "{} line {}",
            self.file,
            self.first_line + line_ends(&self.text[..self.records[record].start])
        )
    }

    pub(super) fn file(&self) -> &str {
        &self.file
    }

    pub(super) fn record(&self, record: usize) -> &str {
        &self.text[self.records[record].clone()]
    }
}

enum Records {
    Csv(Arc<Dialect>),
    Json(Objects),
}

/// Splits one file.
pub struct Splitter {
    file: Arc<str>,
    format: TextFormat,
    options: Arc<ReadOptions>,
    warnings: Arc<Warnings>,
    transcoder: Transcoder,
    /// What is in no piece yet begins at `start`, in this line.
    text: String,
    start: usize,
    line: usize,
    /// So much text is gathered before the next search. It doubles within a long record.
    wanted_bytes: usize,
    is_all: bool,
    records: Option<Records>,
}

impl Splitter {
    /// `file` is its name in messages.
    pub fn new(file: &str, format: TextFormat, options: Arc<ReadOptions>, warnings: Arc<Warnings>) -> Self {
        Self {
            file: file.into(),
            format,
            transcoder: Transcoder::new(options.encoding),
            options,
            warnings,
            text: String::new(),
            start: 0,
            line: 1,
            wanted_bytes: PIECE_BYTES,
            is_all: false,
            records: None,
        }
    }

    /// Adds the next bytes, or None at the end.
    ///
    /// # Errors
    /// If they are no text.
    pub fn push(&mut self, bytes: Option<&[u8]>) -> Result<()> {
        self.text.drain(..std::mem::take(&mut self.start));
        self.is_all = bytes.is_none();
        let had_guessed = self.transcoder.has_guessed;
        let pushed = self.transcoder.push(bytes.unwrap_or_default(), self.is_all, &mut self.text);
        if self.transcoder.has_guessed && !had_guessed {
            let what =
                "files that are not UTF-8, and are read as Windows-1252 (state another with encoding => '…')";
            self.warnings.count(what, 1, || self.file.to_string());
        }
        pushed.map_err(|why| self.error(self.text.len(), &why))
    }

    /// None if it needs more bytes, or if all pieces were given.
    ///
    /// # Errors
    /// If the end of a record can't be found.
    pub fn next_piece(&mut self) -> Result<Option<Piece>> {
        if self.text.len() - self.start < self.wanted_bytes && !self.is_all {
            return Ok(None);
        }
        let is_first = self.records.is_none();
        if is_first && !self.begin()? {
            return Ok(None);
        }
        let (text, mut at, mut records) = (&self.text.as_bytes()[self.start..], 0, Vec::new());
        while records.len() < PIECE_RECORDS_MAX && (at < PIECE_BYTES || records.is_empty()) {
            let step = match self.records.as_mut().expect("it has begun") {
                Records::Json(objects) => objects.step(&text[at..], self.is_all),
                Records::Csv(dialect) => Ok(match dialect.syntax.record_end(&text[at..], self.is_all) {
                    Some((end, next)) => Step::Record(0..end, next),
                    None => Step::Wait,
                }),
            };
            match step.map_err(|why| self.error(self.start + at, &why))? {
                Step::Record(record, next) => {
                    records.push(at + record.start..at + record.end);
                    at += next;
                }
                // The halves of a line ending stay together.
                Step::Skip(bytes) if at + bytes == text.len() && text.ends_with(b"\r") && !self.is_all => {
                    break;
                }
                Step::Skip(bytes) => at += bytes,
                Step::Wait => break,
            }
        }
        let left = text.len() - at;
        if records.is_empty() && left > RECORD_BYTES_MAX {
            let why =
                format!("a record has more than {} MiB; is a quote not closed?", RECORD_BYTES_MAX >> 20);
            return Err(self.error(self.start + at, &why));
        }
        self.wanted_bytes = if records.is_empty() {
            (2 * left).clamp(PIECE_BYTES, RECORD_BYTES_MAX + 1)
        } else {
            PIECE_BYTES
        };
        let (text, first_line) = (self.text[self.start..self.start + at].to_owned(), self.line);
        self.advance(at);
        let dialect = match &self.records {
            Some(Records::Csv(dialect)) => Some(Arc::clone(dialect)),
            _ => None,
        };
        let piece = Piece { file: Arc::clone(&self.file), dialect, text, first_line, records };
        Ok((is_first || !piece.records.is_empty()).then_some(piece))
    }

    /// Finds the dialect, and passes what stands before the first record. False if the file is blank.
    fn begin(&mut self) -> Result<bool> {
        if self.is_all && self.text.trim_ascii().is_empty() {
            return Ok(false);
        }
        let start = &self.text[..self.text.floor_char_boundary(PIECE_BYTES)];
        if self.format == TextFormat::Json {
            self.records = Some(Records::Json(Objects::of(start)));
            return Ok(true);
        }
        let is_all = self.text.len() < PIECE_BYTES;
        let (dialect, bytes) = Dialect::sniff(&self.file, start, is_all, &self.options, &self.warnings)
            .map_err(|(at, why)| self.error(at, &why))?;
        self.records = Some(Records::Csv(Arc::new(dialect)));
        self.advance(bytes);
        Ok(true)
    }

    fn advance(&mut self, bytes: usize) {
        self.line += line_ends(&self.text[self.start..self.start + bytes]);
        self.start += bytes;
    }

    fn error(&self, at: usize, why: &dyn Display) -> DataFusionError {
        exec_datafusion_err!(
            "{} line {}: {why}",
            self.file,
            self.line + line_ends(&self.text[self.start..at])
        )
    }
}

fn line_ends(text: &str) -> usize {
    let bytes = text.as_bytes();
    memchr_iter(b'\n', bytes).count()
        + memchr_iter(b'\r', bytes).filter(|at| bytes.get(at + 1) != Some(&b'\n')).count()
}
