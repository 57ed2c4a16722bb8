//! The flags of `klamm produce` that describe its input.

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use klamm_text_files::{Encoding, LocaleSpelling, SplitOptions, encoding_named};

use crate::cli::{InvalidValue, escape::unescape};

/// The format of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum InputFormat {
    Lines,
    Csv,
    Tsv,
    Json,
    #[value(alias = "ndjson")]
    Jsonl,
}

/// The value of `--encoding`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputEncoding {
    /// No byte is changed.
    Binary,
    Text(&'static Encoding),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FirstRow {
    Header,
    Data,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DateOrder {
    Dmy,
    Mdy,
}

/// The flags that choose the input's format and encoding.
#[derive(Debug, Clone, Args)]
pub(super) struct InputArgs {
    /// Records are lines, the rows of CSV as JSON objects, or JSON objects (also pretty-printed, or in an array)
    #[arg(long, value_enum, default_value = "lines")]
    pub(super) format: InputFormat,
    /// The column of CSV, or the field of JSON, whose value is the key
    #[arg(long, aliases = ["key-field", "key"], value_name = "NAME", conflicts_with = "json")]
    pub(super) key_column: Option<String>,
    /// The input's encoding, such as windows-1250; binary keeps every byte [default: by its byte order mark]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub(super) encoding: Option<InputEncoding>,
    #[command(flatten)]
    pub(super) csv: CsvArgs,
}

/// The flags that replace the detection of a CSV file's dialect and types.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct CsvArgs {
    /// CSV: the character between cells [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_character)]
    pub(super) separator: Option<u8>,
    /// CSV: quotes are ordinary text
    #[arg(long)]
    no_quotes: bool,
    /// CSV: the number of title lines [default: detected]
    #[arg(long, value_name = "COUNT")]
    skip_lines: Option<usize>,
    /// CSV: whether the first row has the names of the columns [default: detected; with --columns, data]
    #[arg(long, value_enum, value_name = "ROLE")]
    pub(super) first_row: Option<FirstRow>,
    /// CSV: the names of the columns
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(super) columns: Vec<String>,
    /// CSV: the decimal separator of numbers [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = [".", ","])]
    decimal: Option<String>,
    /// CSV: convert dates in this order of day, month and year to ISO 8601 [default: dates stay as they are]
    #[arg(long, value_enum, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// CSV: write every cell as a string, unless a schema gives its type
    #[arg(long)]
    pub(super) all_text: bool,
    /// CSV: what to do with a last row of totals, and with rows of text that equal the header [default: refuse the file]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(super) doubtful_rows: Option<DoubtfulRows>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum DoubtfulRows {
    Skip,
    Keep,
}

fn parse_encoding(text: &str) -> Result<InputEncoding, InvalidValue> {
    match text {
        "binary" => Ok(InputEncoding::Binary),
        _ => encoding_named(text).map(InputEncoding::Text).ok_or(InvalidValue::Encoding),
    }
}

fn parse_character(text: &str) -> Result<u8, InvalidValue> {
    match unescape(text)[..] {
        [byte] if byte.is_ascii() && !b"\r\n\"".contains(&byte) => Ok(byte),
        _ => Err(InvalidValue::Separator),
    }
}

impl InputArgs {
    /// Returns the encoding that `--encoding` names, if it is one of text.
    pub(super) fn text_encoding(&self) -> Option<&'static Encoding> {
        match self.encoding? {
            InputEncoding::Text(encoding) => Some(encoding),
            InputEncoding::Binary => None,
        }
    }

    pub(super) fn split_options(&self) -> SplitOptions {
        let first_row = self.csv.first_row.or((!self.csv.columns.is_empty()).then_some(FirstRow::Data));
        SplitOptions {
            delimiter: self.csv.separator.or((self.format == InputFormat::Tsv).then_some(b'\t')),
            quote: self.csv.no_quotes.then_some(None),
            escape: None,
            header: first_row.map(|role| role == FirstRow::Header),
            skip: self.csv.skip_lines,
            encoding: self.text_encoding(),
            keeps_empty_rows: Some(false),
            accepts_any_item: true,
            is_json_lines: self.format == InputFormat::Jsonl,
        }
    }
}

impl CsvArgs {
    pub(super) fn decimal(&self) -> Option<LocaleSpelling> {
        self.decimal
            .as_deref()
            .map(|sign| if sign == "," { LocaleSpelling::Comma } else { LocaleSpelling::Point })
    }

    pub(super) fn dates(&self) -> Option<LocaleSpelling> {
        self.dates.map(|order| match order {
            DateOrder::Dmy => LocaleSpelling::DayFirst,
            DateOrder::Mdy => LocaleSpelling::MonthFirst,
        })
    }
}
