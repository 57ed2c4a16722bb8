//! Streams result rows as text or as Arrow.
//!
//! Contract: each value is written in full, or rendering fails with an error that names the column. The human-readable formats, in `frame`
//! and `markdown`, contain no control characters as [`terminal`] defines them. `csv` and `json` are exact. `text` converts values to text
//! for all of them.

mod csv;
mod frame;
pub(crate) mod json;
mod markdown;
pub mod terminal;
#[cfg(test)]
mod tests;
mod text;

use std::{mem::take, str::FromStr};

use datafusion::{
    arrow::{array::RecordBatch, datatypes::SchemaRef, ipc::writer::StreamWriter},
    error::Result,
};
use serde_json::json;

pub use self::text::unsupported_columns_as_text;
use self::{csv::Csv, frame::TextTable, text::cells};

/// The output format of a query's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultFormat {
    /// Aligned columns with ASCII borders.
    Table,
    /// Aligned columns with Unicode box-drawing borders.
    Box,
    /// CSV with a header row.
    Csv,
    /// CSV for spreadsheets, in which no text can be interpreted as a formula.
    SafeCsv,
    /// One JSON object with `columns`, `rows`, and `warnings` if there are any.
    Json,
    /// One JSON object for each row, each on its own line.
    Ndjson,
    /// A Markdown table.
    Markdown,
    /// Arrow's IPC stream format.
    Arrow,
}

impl ResultFormat {
    const ALL: [Self; 8] = [
        Self::Table,
        Self::Box,
        Self::Csv,
        Self::SafeCsv,
        Self::Json,
        Self::Ndjson,
        Self::Markdown,
        Self::Arrow,
    ];

    /// Returns the name of the format, which [`FromStr`] parses.
    pub fn name(self) -> String {
        if self == Self::SafeCsv { "safe-csv".to_owned() } else { format!("{self:?}").to_lowercase() }
    }

    /// Returns the `Content-Type` of the format.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Table | Self::Box | Self::Markdown => "text/plain; charset=utf-8",
            Self::Csv | Self::SafeCsv => "text/csv",
            Self::Json => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::Arrow => "application/vnd.apache.arrow.stream",
        }
    }
}

/// The error for a string that is not the name of a [`ResultFormat`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}", ResultFormat::ALL.map(ResultFormat::name).join(", "))]
pub struct UnknownResultFormat;

impl FromStr for ResultFormat {
    type Err = UnknownResultFormat;

    fn from_str(name: &str) -> Result<Self, UnknownResultFormat> {
        Self::ALL.into_iter().find(|form| form.name() == name).ok_or(UnknownResultFormat)
    }
}

/// Renders the rows of one result, batch by batch.
pub struct Renderer {
    buffer: Vec<u8>,
    writer: FormatWriter,
}

enum FormatWriter {
    /// The result has no columns, so nothing is written.
    Nothing,
    TextTable(TextTable),
    Csv(Csv),
    Json {
        has_rows: bool,
    },
    Ndjson,
    Markdown,
    Arrow(Box<StreamWriter<Vec<u8>>>),
}

impl Renderer {
    /// Creates a renderer for rows with this schema.
    ///
    /// # Errors
    /// If the format does not support the schema.
    pub fn new(form: ResultFormat, schema: &SchemaRef) -> Result<Self> {
        let names: Vec<_> = schema.fields().iter().map(|field| field.name().clone()).collect();
        let (writer, buffer) = match form {
            ResultFormat::Arrow => {
                (FormatWriter::Arrow(Box::new(StreamWriter::try_new(Vec::new(), schema)?)), Vec::new())
            }
            ResultFormat::Json => {
                let columns = json::unique_keys(schema.fields())
                    .into_iter()
                    .zip(schema.fields())
                    .map(|(key, field)| json!({"name": key, "type": field.data_type().to_string()}));
                let head = format!("{{\"columns\":{},\"rows\":[", json!(columns.collect::<Vec<_>>()));
                (FormatWriter::Json { has_rows: false }, head.into())
            }
            _ if names.is_empty() => (FormatWriter::Nothing, Vec::new()),
            ResultFormat::Table => {
                (FormatWriter::TextTable(TextTable::new("-|++++++++++", names)), Vec::new())
            }
            ResultFormat::Box => (FormatWriter::TextTable(TextTable::new("─│┌┬┐├┼┤└┴┘↵", names)), Vec::new()),
            ResultFormat::Csv => (FormatWriter::Csv(Csv::Exact), Csv::Exact.header(&names).into()),
            ResultFormat::SafeCsv => (FormatWriter::Csv(Csv::Safe), Csv::Safe.header(&names).into()),
            ResultFormat::Ndjson => (FormatWriter::Ndjson, Vec::new()),
            ResultFormat::Markdown => (FormatWriter::Markdown, markdown::header(&names).into()),
        };
        Ok(Self { buffer, writer })
    }

    /// Adds a batch of rows, and returns the output that is ready to be sent.
    ///
    /// # Errors
    /// If a value can't be written in this format.
    pub fn push(&mut self, rows: &RecordBatch) -> Result<Vec<u8>> {
        let out = &mut self.buffer;
        match &mut self.writer {
            FormatWriter::Nothing => {}
            FormatWriter::TextTable(frame) => out.extend(frame.push(cells(rows)?).bytes()),
            FormatWriter::Csv(csv) => out.extend(csv.rows(rows)?.bytes()),
            FormatWriter::Ndjson => out.append(&mut json::lines(rows)?),
            FormatWriter::Markdown => {
                cells(rows)?.iter().for_each(|row| out.extend(markdown::row(row).bytes()))
            }
            FormatWriter::Json { has_rows } => {
                for line in json::lines(rows)?.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                    out.extend(std::mem::replace(has_rows, true).then_some(b','));
                    out.extend_from_slice(line);
                }
            }
            FormatWriter::Arrow(writer) => {
                writer.write(rows)?;
                out.append(writer.get_mut());
            }
        }
        Ok(take(out))
    }

    /// Returns the remaining output, after the last batch.
    pub fn finish(self) -> Vec<u8> {
        self.finish_with_warnings(&[])
    }

    /// Returns the remaining output of a result that has warnings. Only [`ResultFormat::Json`] includes them.
    pub fn finish_with_warnings(mut self, warnings: &[String]) -> Vec<u8> {
        match self.writer {
            FormatWriter::TextTable(frame) => self.buffer.extend(frame.finish().bytes()),
            FormatWriter::Json { .. } if warnings.is_empty() => self.buffer.extend(b"]}\n"),
            FormatWriter::Json { .. } => {
                self.buffer.extend(format!("],\"warnings\":{}}}\n", json!(warnings)).bytes())
            }
            FormatWriter::Arrow(writer) => {
                self.buffer.extend(writer.into_inner().expect("memory takes the end of the stream"))
            }
            FormatWriter::Nothing | FormatWriter::Csv(_) | FormatWriter::Ndjson | FormatWriter::Markdown => {}
        }
        self.buffer
    }

    /// Returns the remaining output of a result that failed after some rows. It contains the reason, and can't be mistaken for a complete
    /// result.
    pub fn fail(mut self, reason: &str) -> Vec<u8> {
        let end = match self.writer {
            FormatWriter::Json { .. } => format!("],\"error\":{}}}\n", json!(reason)),
            FormatWriter::Ndjson => format!("{}\n", json!({"error": reason})),
            FormatWriter::Csv(Csv::Safe) => Csv::Safe.line_of(&[format!("error: {reason}")]),
            _ => format!("error: {}\n", terminal::escaped(reason)),
        };
        self.buffer.extend(end.bytes());
        self.buffer
    }
}
