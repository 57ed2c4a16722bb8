//! Splits the bytes of a file into pieces that consist of complete records.
//!
//! Contract: the file is read from its start, so a line break within quotes is never mistaken for the end of a record. The detected dialect
//! does not depend on how the bytes are chunked, unless the caller flushes. Each file produces at least one piece, unless it is blank.

use std::{ops::Range, sync::Arc};

use memchr::memchr_iter;

use crate::{
    csv::QuoteError,
    encoding::{EncodingError, Transcoder},
    objects::{JsonScanState, ScanStep, StructureError},
    options::{Notice, SplitOptions, TextFormat, TieBreaker},
    signature::{SIGNATURE_BYTES_MAX, describe_unsupported_format},
    sniff::{CsvDialect, SniffError},
};

/// The usual size of a piece, and the size of the sample from which the dialect is detected.
pub const PIECE_BYTES: usize = 256 << 10;
/// The maximum number of records in a piece. It is needed because even an empty record uses memory in each column.
const PIECE_RECORDS_MAX: usize = 4096;
const RECORD_BYTES_MAX: usize = 64 << 20;

/// The rest of a file can't be split into records.
#[derive(Debug)]
pub struct SplitError {
    /// The number of the line at which the problem begins.
    pub line: usize,
    /// The reason.
    pub problem: SplitProblem,
}

/// Why the rest of a file can't be split into records.
#[derive(Debug, thiserror::Error)]
pub enum SplitProblem {
    /// The file has the signature of the format that is described here.
    #[error("the file is {0}")]
    OtherFormat(&'static str),
    /// The bytes are not text.
    #[error("the file {0}")]
    Encoding(EncodingError),
    /// The sample of a CSV file has no complete row.
    #[error("there is no row here, or the first is too long to be a header")]
    NoRow,
    /// The header of a CSV file is malformed.
    #[error(transparent)]
    Quote(QuoteError),
    /// The brackets and commas of a JSON file are malformed.
    #[error(transparent)]
    Structure(StructureError),
    /// A record does not end within the size limit.
    #[error("a record has more than {} MiB; is a quote not closed?", RECORD_BYTES_MAX >> 20)]
    RecordTooLarge,
}

/// A run of consecutive, complete records of a file, which can be decoded independently.
#[derive(Debug)]
pub struct FilePiece {
    file: Arc<str>,
    /// The file's CSV dialect, or `None` for JSON.
    pub dialect: Option<Arc<CsvDialect>>,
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

    /// Returns each record with the number of its first line.
    pub fn numbered_records(&self) -> impl Iterator<Item = (usize, &str)> {
        self.records.iter().scan((self.first_line, 0), |(line, counted), record| {
            *line += count_line_ends(&self.text[*counted..record.start]);
            *counted = record.start;
            Some((*line, &self.text[record.clone()]))
        })
    }

    /// Returns the file's name.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Returns the text of a record.
    pub fn record(&self, record: usize) -> &str {
        &self.text[self.records[record].clone()]
    }
}

enum RecordScanner {
    Csv(Arc<CsvDialect>),
    Json(JsonScanState),
}

/// Splits the bytes of one file into pieces as they arrive.
pub struct Splitter {
    file: Arc<str>,
    format: TextFormat,
    options: SplitOptions,
    tie_breaker: TieBreaker,
    notices: Vec<Notice>,
    /// The first bytes of the file.
    signature: Vec<u8>,
    transcoder: Transcoder,
    /// The decoded text. The part that is not in any piece yet starts at the offset `start`, on the line number `line`.
    text: String,
    start: usize,
    line: usize,
    /// The amount of text to buffer before the next search for records. It doubles while a long record is incomplete.
    search_threshold_bytes: usize,
    is_eof: bool,
    /// True from a flush until all complete records have been returned.
    is_flushing: bool,
    records: Option<RecordScanner>,
}

impl Splitter {
    /// Creates a splitter. `file` is the file's name in messages.
    pub fn new(file: &str, format: TextFormat, options: SplitOptions, tie_breaker: TieBreaker) -> Self {
        Self {
            file: file.into(),
            format,
            signature: Vec::new(),
            transcoder: Transcoder::new(options.encoding),
            options,
            tie_breaker,
            notices: Vec::new(),
            text: String::new(),
            start: 0,
            line: 1,
            search_threshold_bytes: PIECE_BYTES,
            is_eof: false,
            is_flushing: false,
            records: None,
        }
    }

    /// Adds the next bytes of the file. `None` signals the end of the file.
    ///
    /// # Errors
    /// If the bytes are not valid text.
    pub fn push(&mut self, bytes: Option<&[u8]>) -> Result<(), SplitError> {
        self.text.drain(..std::mem::take(&mut self.start));
        self.is_eof = bytes.is_none();
        let bytes = bytes.unwrap_or_default();
        self.signature.extend(bytes.iter().take(SIGNATURE_BYTES_MAX - self.signature.len()));
        if let Some(description) = describe_unsupported_format(&self.signature) {
            return Err(self.error(0, SplitProblem::OtherFormat(description)));
        }
        let pushed = self.transcoder.push(bytes, self.is_eof, &mut self.text);
        pushed.map_err(|cause| self.error(self.text.len(), SplitProblem::Encoding(cause)))
    }

    /// Makes the next pieces include the complete records that have arrived, for input that arrives slowly. The dialect of a CSV file is
    /// then detected as soon as there is a row below a header of several columns.
    pub fn flush(&mut self) {
        self.is_flushing = true;
    }

    /// Removes and returns the notices so far.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Returns the next piece, or `None` if more bytes are needed or all pieces have been returned.
    ///
    /// # Errors
    /// If the end of a record can't be found.
    pub fn next_piece(&mut self) -> Result<Option<FilePiece>, SplitError> {
        if self.text.len() - self.start < self.search_threshold_bytes && !self.is_eof && !self.is_flushing {
            return Ok(None);
        }
        let is_first = self.records.is_none();
        if is_first && !self.detect_dialect()? {
            self.is_flushing = false;
            return Ok(None);
        }
        let (text, mut at, mut records) = (&self.text.as_bytes()[self.start..], 0, Vec::new());
        while records.len() < PIECE_RECORDS_MAX && (at < PIECE_BYTES || records.is_empty()) {
            let step = match self.records.as_mut().expect("the dialect has been detected") {
                RecordScanner::Json(objects) => {
                    objects.step(&text[at..], self.is_eof, self.options.accepts_any_item)
                }
                RecordScanner::Csv(dialect) => {
                    Ok(match dialect.syntax.record_end(&text[at..], self.is_eof) {
                        Some((end, next)) => ScanStep::Record(0..end, next),
                        None => ScanStep::NeedMoreText,
                    })
                }
            };
            // Return the records before an error first. The next call finds the error again.
            if step.is_err() && !records.is_empty() {
                self.is_flushing = true;
                break;
            }
            match step.map_err(|cause| self.error(self.start + at, SplitProblem::Structure(cause)))? {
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
            return Err(self.error(self.start + at, SplitProblem::RecordTooLarge));
        }
        self.is_flushing &= !records.is_empty();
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

    /// Detects the dialect, and skips the text before the first record. Returns false if the file is blank, or if more text is needed.
    fn detect_dialect(&mut self) -> Result<bool, SplitError> {
        let is_partial = self.text.len() < PIECE_BYTES && !self.is_eof;
        if self.is_eof && self.text.trim_ascii().is_empty()
            || is_partial && !self.text.trim_ascii_start().contains('\n')
        {
            return Ok(false);
        }
        let start = &self.text[..self.text.floor_char_boundary(PIECE_BYTES)];
        // UTF-16 without a mark can be valid UTF-8, but it has a zero in its first line or right after it.
        let first_line_end = start.find('\n').map_or(start.len(), |end| start.len().min(end + 2));
        if self.options.encoding.is_none() && start.as_bytes()[..first_line_end].contains(&0) {
            return Err(self.error(0, SplitProblem::Encoding(EncodingError::Zero)));
        }
        // This unassigned character is a line feed of UTF-16 in the other byte order.
        if let Some(named) = self.options.encoding.filter(|_| start.contains('\u{a00}')) {
            return Err(self.error(0, SplitProblem::Encoding(EncodingError::Malformed(named))));
        }
        if self.format == TextFormat::Json {
            self.records =
                Some(RecordScanner::Json(JsonScanState::initial(start, self.options.is_json_lines)));
            return Ok(true);
        }
        let (is_all, mut notices) = (self.text.len() < PIECE_BYTES && self.is_eof, Vec::new());
        let sniffed =
            CsvDialect::sniff(&self.file, start, is_all, &self.options, self.tie_breaker, &mut notices);
        let has_row = |(dialect, bytes): &(CsvDialect, usize)| {
            dialect.names.len() > 1 && start[*bytes..].trim_ascii_start().contains('\n')
        };
        if is_partial && !sniffed.as_ref().is_ok_and(has_row) {
            return Ok(false);
        }
        self.notices.append(&mut notices);
        let (dialect, bytes) = sniffed.map_err(|(at, cause)| match cause {
            SniffError::NoRow => self.error(at, SplitProblem::NoRow),
            SniffError::Quote(cause) => self.error(at, SplitProblem::Quote(cause)),
        })?;
        self.records = Some(RecordScanner::Csv(Arc::new(dialect)));
        self.advance(bytes);
        Ok(true)
    }

    fn advance(&mut self, bytes: usize) {
        self.line += count_line_ends(&self.text[self.start..self.start + bytes]);
        self.start += bytes;
    }

    fn error(&self, at: usize, problem: SplitProblem) -> SplitError {
        SplitError { line: self.line + count_line_ends(&self.text[self.start..at]), problem }
    }
}

fn count_line_ends(text: &str) -> usize {
    let bytes = text.as_bytes();
    memchr_iter(b'\n', bytes).count()
        + memchr_iter(b'\r', bytes).filter(|at| bytes.get(at + 1) != Some(&b'\n')).count()
}
