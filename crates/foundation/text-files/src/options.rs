//! The options that a user can specify for splitting a file, and the notices about anything that was detected instead.

use encoding_rs::Encoding;

/// The formats of text files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextFormat {
    /// CSV with any delimiter.
    Csv,
    /// JSON objects: one on each line, concatenated, or in an array.
    Json,
}

impl TextFormat {
    /// Returns the format for a lower-case file extension.
    pub fn of_extension(extension: &str) -> Option<Self> {
        match extension {
            "csv" | "tsv" | "tab" | "psv" => Some(Self::Csv),
            "json" | "ndjson" | "jsonl" => Some(Self::Json),
            _ => None,
        }
    }
}

/// The options for splitting a file. Anything that is `None` is detected from the file's contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SplitOptions {
    /// The ASCII character between cells.
    pub delimiter: Option<u8>,
    /// The quote character. `Some(None)` means that there is none.
    pub quote: Option<Option<u8>>,
    /// The escape character within quotes. `Some(None)` means that there is none.
    pub escape: Option<Option<u8>>,
    /// Whether the first row has the column names.
    pub header: Option<bool>,
    /// The number of lines above the first row.
    pub skip: Option<usize>,
    /// The encoding of a file without a byte order mark. `None` means UTF-8.
    pub encoding: Option<&'static Encoding>,
    /// Whether a row of empty cells is a record.
    pub keeps_empty_rows: Option<bool>,
    /// Whether the items of a JSON array may be other values than objects.
    pub accepts_any_item: bool,
    /// Whether the file is known to be JSON lines, in which an array is one record.
    pub is_json_lines: bool,
}

/// Chooses the delimiter of these lines, if several fit them equally well.
pub type TieBreaker = fn(lines: &[&str]) -> Option<u8>;

/// A decision about a file that the user should hear of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// Rows above the header were skipped.
    TitleRows {
        /// The number of rows.
        count: usize,
        /// The start of the first one.
        example: String,
    },
    /// The first row has years or counts from 0, and is read as the header.
    NumbersAsHeader,
    /// The first row looks like data, and is read so.
    NoHeader,
    /// The file is read as one column, although a delimiter splits all rows but the first ones.
    OneColumn,
    /// Several delimiters fit, and this one was chosen.
    SeveralDelimiters(char),
}
