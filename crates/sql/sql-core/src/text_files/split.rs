//! Splits a file into pieces, and words the errors and notices with the options of `read_csv` and `read_json`.

use std::sync::Arc;

use csv_nose::Sniffer;
use datafusion::{
    common::exec_datafusion_err,
    error::{DataFusionError, Result},
};
use klamm_text_files::{FilePiece, Notice, QuoteError, SplitError, SplitProblem, Splitter, TextFormat};

use super::ReadOptions;
use crate::Warnings;

/// Splits the bytes of one file into pieces as they arrive.
pub struct FileSplitter {
    file: String,
    splitter: Splitter,
    warnings: Arc<Warnings>,
}

impl FileSplitter {
    /// Creates a splitter. `file` is the file's name in messages.
    pub fn new(file: &str, format: TextFormat, options: Arc<ReadOptions>, warnings: Arc<Warnings>) -> Self {
        Self {
            file: file.to_owned(),
            splitter: Splitter::new(file, format, options.split, sniff_delimiter),
            warnings,
        }
    }

    /// Adds the next bytes of the file. `None` signals the end of the file.
    ///
    /// # Errors
    /// If the bytes are not valid text.
    pub fn push(&mut self, bytes: Option<&[u8]>) -> Result<()> {
        let pushed = self.splitter.push(bytes);
        self.report_notices();
        pushed.map_err(|error| self.error(error))
    }

    /// Returns the next piece, or `None` if more bytes are needed or all pieces have been returned.
    ///
    /// # Errors
    /// If the end of a record can't be found.
    pub fn next_piece(&mut self) -> Result<Option<FilePiece>> {
        let piece = self.splitter.next_piece();
        self.report_notices();
        piece.map_err(|error| self.error(error))
    }

    fn report_notices(&mut self) {
        for notice in self.splitter.take_notices() {
            let warn = |description: &str| self.warnings.count(description, 1, || self.file.clone());
            match notice {
                Notice::TitleRows { count, example } => {
                    let description = "title rows that were skipped (state their number with skip => …)";
                    self.warnings.count(description, count, || format!("{}: {example}", self.file));
                }
                Notice::NumbersAsHeader => warn(
                    "files whose first row has years or counts from 0, and is read as the header (otherwise state header => false)",
                ),
                Notice::NoHeader => {
                    warn(
                        "files whose first row looks like data, and is read so (otherwise state header => true)",
                    );
                }
                Notice::OneColumn => {
                    warn("files that are read as one column (if the first line is a title, state skip => 1)");
                }
                Notice::SeveralDelimiters(character) => warn(&format!(
                    "files that several delimiters fit, read with '{character}' (state another with delimiter => '…')"
                )),
            }
        }
    }

    fn error(&self, SplitError { line, problem }: SplitError) -> DataFusionError {
        let remedy = match problem {
            SplitProblem::Encoding(_) => {
                "; state the encoding, such as encoding => 'windows-1252' or 'utf-16le'"
            }
            SplitProblem::Quote(cause) => quote_remedy(cause),
            _ => "",
        };
        exec_datafusion_err!("{} line {line}: {problem}{remedy}", self.file)
    }
}

/// Returns the end of the message about malformed quotes.
pub(super) fn quote_remedy(cause: QuoteError) -> &'static str {
    match cause {
        QuoteError::Unclosed => "; if quotes are ordinary text, state quote => ''",
        QuoteError::TextAfterQuote => {
            "; double the quotes within a cell, or state escape => '\\' or quote => ''"
        }
    }
}

/// Returns the delimiter that `csv-nose` detects in the lines.
pub(super) fn sniff_delimiter(lines: &[&str]) -> Option<u8> {
    Sniffer::new().sniff_bytes(lines.join("\n").as_bytes()).ok().map(|found| found.dialect.delimiter)
}
