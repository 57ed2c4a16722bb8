//! Splits real-world CSV and JSON files into records, and detects their dialect. SQL and `klamm produce` share it, and all
//! readers of text use its [`decode`]. It does no I/O.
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
mod signature;
mod sniff;
mod spelling;
mod split;

pub use encoding_rs::{Encoding, UTF_8};

pub use self::{
    csv::{CsvSyntax, QuoteError},
    encoding::{DecodeError, EncodingError, Transcoder, decode, encoding_named, without_mark},
    excerpt::{excerpt, printable},
    objects::StructureError,
    options::{Notice, SplitOptions, TextFormat, TieBreaker},
    signature::{describe_file_format, describe_unsupported_format},
    sniff::{CsvDialect, DELIMITERS, SkipReason},
    spelling::{LocaleSpelling, SPELLINGS, is_totals_row, is_typed, resembles_number_or_date},
    split::{FilePiece, PIECE_BYTES, SplitError, SplitProblem, Splitter},
};
