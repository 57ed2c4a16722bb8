//! Splits the bytes of a file into pieces that consist of complete records.
//!
//! Contract: the file is read from its start, so a line break within quotes is never mistaken for the end of a record. The detected dialect
//! does not depend on how the bytes are chunked. Each file produces at least one piece, unless it is blank.

use std::{fmt::Display, ops::Range, sync::Arc};

use datafusion::{
    common::exec_datafusion_err,
    error::{DataFusionError, Result},
};
use memchr::memchr_iter;

use super::{
    ReadOptions, TextFormat,
    encoding::Transcoder,
    objects::{JsonScanState, ScanStep},
    sniff::CsvDialect,
};
use crate::Warnings;

pub(super) const PIECE_BYTES: usize = 256 << 10;
/// The maximum number of records in a piece. It is needed because even an empty record uses memory in each column.
const PIECE_RECORDS_MAX: usize = 4096;
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A run of consecutive, complete records of a file, which can be decoded independently.
#[derive(Debug)]
pub struct FilePiece {
    file: Arc<str>,
    /// The file's CSV dialect, or `None` for JSON.
    pub(super) dialect: Option<Arc<CsvDialect>>,
    text: String,
    first_line: usize,
    records: Vec<Range<usize>>,
}

impl FilePiece {
    /// Returns the number of records in the piece.
    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Returns the length of the piece's text in bytes.
    pub fn byte_count(&self) -> usize {
        self.text.len()
    }

    /// Returns the file name and line number of a record, for messages.
    pub fn location(&self, record: usize) -> String {
        format!(
            "{} line {}",
            self.file,
            self.first_line + count_line_ends(&self.text[..self.records[record].start])
        )
    }

    pub(super) fn file(&self) -> &str {
        &self.file
    }

    pub(super) fn record(&self, record: usize) -> &str {
        &self.text[self.records[record].clone()]
    }
}

enum RecordScanner {
    Csv(Arc<CsvDialect>),
    Json(JsonScanState),
}

/// Splits the bytes of one file into pieces as they arrive.
pub struct FileSplitter {
    file: Arc<str>,
    format: TextFormat,
    options: Arc<ReadOptions>,
    warnings: Arc<Warnings>,
    transcoder: Transcoder,
    /// The decoded text. The part that is not in any piece yet starts at the offset `start`, on the line number `line`.
    text: String,
    start: usize,
    line: usize,
    /// The amount of text to buffer before the next search for records. It doubles while a long record is incomplete.
    search_threshold_bytes: usize,
    is_eof: bool,
    records: Option<RecordScanner>,
}

impl FileSplitter {
    /// Creates a splitter. `file` is the file's name in messages.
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
            search_threshold_bytes: PIECE_BYTES,
            is_eof: false,
            records: None,
        }
    }

    /// Adds the next bytes of the file. `None` signals the end of the file.
    ///
    /// # Errors
    /// If the bytes are not valid text.
    pub fn push(&mut self, bytes: Option<&[u8]>) -> Result<()> {
        self.text.drain(..std::mem::take(&mut self.start));
        self.is_eof = bytes.is_none();
        let had_guessed = self.transcoder.has_guessed;
        let pushed = self.transcoder.push(bytes.unwrap_or_default(), self.is_eof, &mut self.text);
        if self.transcoder.has_guessed && !had_guessed {
            let description =
                "files that are not UTF-8, and are read as Windows-1252 (state another with encoding => '…')";
            self.warnings.count(description, 1, || self.file.to_string());
        }
        pushed.map_err(|reason| self.error(self.text.len(), &reason))
    }

    /// Returns the next piece, or `None` if more bytes are needed or all pieces have been returned.
    ///
    /// # Errors
    /// If the end of a record can't be found.
    pub fn next_piece(&mut self) -> Result<Option<FilePiece>> {
        if self.text.len() - self.start < self.search_threshold_bytes && !self.is_eof {
            return Ok(None);
        }
        let is_first = self.records.is_none();
        if is_first && !self.detect_dialect()? {
            return Ok(None);
        }
        let (text, mut at, mut records) = (&self.text.as_bytes()[self.start..], 0, Vec::new());
        while records.len() < PIECE_RECORDS_MAX && (at < PIECE_BYTES || records.is_empty()) {
            let step = match self.records.as_mut().expect("the dialect has been detected") {
                RecordScanner::Json(objects) => objects.step(&text[at..], self.is_eof),
                RecordScanner::Csv(dialect) => {
                    Ok(match dialect.syntax.record_end(&text[at..], self.is_eof) {
                        Some((end, next)) => ScanStep::Record(0..end, next),
                        None => ScanStep::NeedMoreText,
                    })
                }
            };
            match step.map_err(|reason| self.error(self.start + at, &reason))? {
                ScanStep::Record(record, next) => {
                    records.push(at + record.start..at + record.end);
                    at += next;
                }
                // Don't split a CRLF line ending between two pieces.
                ScanStep::Skip(bytes)
                    if at + bytes == text.len() && text.ends_with(b"\r") && !self.is_eof =>
                {
                    break;
                }
                ScanStep::Skip(bytes) => at += bytes,
                ScanStep::NeedMoreText => break,
            }
        }
        let left = text.len() - at;
        if records.is_empty() && left > RECORD_BYTES_MAX {
            let reason =
                format!("a record has more than {} MiB; is a quote not closed?", RECORD_BYTES_MAX >> 20);
            return Err(self.error(self.start + at, &reason));
        }
        self.search_threshold_bytes = if records.is_empty() {
            (2 * left).clamp(PIECE_BYTES, RECORD_BYTES_MAX + 1)
        } else {
            PIECE_BYTES
        };
        let (text, first_line) = (self.text[self.start..self.start + at].to_owned(), self.line);
        self.advance(at);
        let dialect = match &self.records {
            Some(RecordScanner::Csv(dialect)) => Some(Arc::clone(dialect)),
            _ => None,
        };
        let piece = FilePiece { file: Arc::clone(&self.file), dialect, text, first_line, records };
        Ok((is_first || !piece.records.is_empty()).then_some(piece))
    }

    /// Detects the dialect, and skips the text before the first record. Returns false if the file is blank.
    fn detect_dialect(&mut self) -> Result<bool> {
        if self.is_eof && self.text.trim_ascii().is_empty() {
            return Ok(false);
        }
        let start = &self.text[..self.text.floor_char_boundary(PIECE_BYTES)];
        if self.format == TextFormat::Json {
            self.records = Some(RecordScanner::Json(JsonScanState::initial(start)));
            return Ok(true);
        }
        let is_all = self.text.len() < PIECE_BYTES;
        let (dialect, bytes) = CsvDialect::sniff(&self.file, start, is_all, &self.options, &self.warnings)
            .map_err(|(at, reason)| self.error(at, &reason))?;
        self.records = Some(RecordScanner::Csv(Arc::new(dialect)));
        self.advance(bytes);
        Ok(true)
    }

    fn advance(&mut self, bytes: usize) {
        self.line += count_line_ends(&self.text[self.start..self.start + bytes]);
        self.start += bytes;
    }

    fn error(&self, at: usize, reason: &dyn Display) -> DataFusionError {
        exec_datafusion_err!(
            "{} line {}: {reason}",
            self.file,
            self.line + count_line_ends(&self.text[self.start..at])
        )
    }
}

fn count_line_ends(text: &str) -> usize {
    let bytes = text.as_bytes();
    memchr_iter(b'\n', bytes).count()
        + memchr_iter(b'\r', bytes).filter(|at| bytes.get(at + 1) != Some(&b'\n')).count()
}
