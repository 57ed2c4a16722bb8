//! The types that the readers of all input formats share.

use klamm_registry_client::EncodeError;
use klamm_text_files::{EncodingError, QuoteError, SplitProblem};

use super::{encode::RecordTypes, failures::FailureReporter, input::InputArgs};
use crate::cli::lines::{LineError, LineFormat, ParsedLine};

/// The name of the input that is no file.
pub(super) const STANDARD_INPUT: &str = "standard input";

/// The rules by which each input becomes records.
pub(super) struct ReadSettings {
    pub(super) input: InputArgs,
    pub(super) delimiter: Vec<u8>,
    pub(super) format: LineFormat,
    pub(super) types: RecordTypes,
    pub(super) reporter: FailureReporter,
}

/// An event of an input.
#[derive(Clone, Copy)]
pub(super) enum InputEvent<'a> {
    Bytes(&'a [u8]),
    /// No more bytes have arrived for a while.
    Pause,
    End,
}

/// A record, or the reason why its line has none, with the number of that line.
pub(super) type NumberedRecord = (u64, Result<ParsedLine, RecordError>);

/// One line, row or object can't be converted to a record. The following ones are still read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error(transparent)]
    Line(#[from] LineError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error("not JSON: {0}")]
    Json(String),
    #[error("the key's field {0:?} is missing")]
    MissingKey(String),
    #[error("{0}; {QUOTE_REMEDY}")]
    Quote(QuoteError),
    #[error(
        "expected {expected} cells between {separator:?}, and found {found} in \"{row}\"; is it a footer, or does a cell lack its quotes? \
         --separator and --skip-lines correct a misread start"
    )]
    CellCount { expected: usize, found: usize, separator: char, row: String },
    #[error(
        "column {column}: {cell} is not a number, or its decimal separator is unclear; --decimal . or --decimal , names it"
    )]
    NotNumber { column: String, cell: String },
}

const DOUBT_REMEDY: &str = "--doubtful-rows skip or --doubtful-rows keep decides";
const QUOTE_REMEDY: &str = "double the quotes within a cell, or pass --no-quotes";

/// The rest of an input can't be read.
#[derive(Debug)]
pub(super) struct InputError {
    pub(super) line: u64,
    pub(super) problem: InputProblem,
}

/// The reason of an [`InputError`].
#[derive(Debug, thiserror::Error)]
pub(super) enum InputProblem {
    #[error("the row repeats the header, or is data; {DOUBT_REMEDY}")]
    RepeatedHeader,
    #[error("the row is a sum of the others, or data; {DOUBT_REMEDY}")]
    Totals,
    #[error("{0}{remedy}", remedy = split_remedy(.0))]
    Split(SplitProblem),
    #[error(
        "the input {0}; --encoding NAME names its encoding, such as utf-16le, and --encoding binary keeps every byte"
    )]
    Encoding(EncodingError),
    #[error("the file is {0}; --encoding binary keeps every byte")]
    OtherFormat(&'static str),
    #[error("not JSON: the input starts with \"{0}\"; expected an object or an array")]
    NotJson(String),
    #[error("several separators fit the first rows; name one, such as --separator '{0}'")]
    SeveralSeparators(char),
    #[error(
        "the first row has no separator, unlike later ones; pass --skip-lines with the number of title lines, or else --separator"
    )]
    OneColumn,
    #[error(
        "the first row has years, counts from 0 or codes like the later rows, so it may be the header or data; pass --first-row header or --first-row data"
    )]
    DoubtfulFirstRow,
    #[error("--columns has {given} names, and the first row has {found} cells")]
    ColumnCount { given: usize, found: usize },
    #[error("there is no column {name:?} for the key; the columns are {columns}")]
    NoKeyColumn { name: String, columns: String },
    #[error(
        "the schema has no field for the column {column:?}; its fields are {fields}. --columns names the columns"
    )]
    NoField { column: String, fields: String },
    #[error("two columns have the name {0:?}; --columns names the columns")]
    RepeatedColumn(String),
}

fn split_remedy(problem: &SplitProblem) -> String {
    match problem {
        SplitProblem::Encoding(_) => {
            "; name the encoding, such as --encoding windows-1252 or --encoding utf-16le".to_owned()
        }
        SplitProblem::Quote(_) => format!("; {QUOTE_REMEDY}"),
        _ => String::new(),
    }
}
