//! Splits real-world CSV and JSON files into records, and detects their encoding and dialect. SQL and `klamm produce` share it. It does no
//! I/O.
//!
//! Contract: memory use is bounded by the size of a record. Anything that is skipped, or guessed on weak evidence, is reported as a
//! [`Notice`]. Errors and notices name no option, because each caller spells its options differently.
//!
//! Code map: a [`Splitter`] receives the bytes of one file in order. It decodes them (`encoding`), detects the dialect (`sniff`), finds the
//! records (`csv`, `objects`), and returns [`FilePiece`]s. `spelling` has the regional formats of numbers and dates.

mod csv;
mod encoding;
mod excerpt;
mod objects;
mod options;
mod sniff;
mod spelling;
mod split;

pub use encoding_rs::Encoding;

pub use self::{
    csv::{CsvSyntax, QuoteError},
    encoding::{
        EncodingError, Transcoder, describe_file_format, describe_unsupported_format, detect_utf16,
        encoding_named,
    },
    excerpt::{excerpt, printable},
    objects::StructureError,
    options::{Notice, SplitOptions, TextFormat, TieBreaker},
    sniff::{CsvDialect, DELIMITERS, SkipReason},
    spelling::{LocaleSpelling, SPELLINGS, is_totals_row, is_typed, resembles_number_or_date},
    split::{FilePiece, PIECE_BYTES, SplitError, SplitProblem, Splitter},
};
