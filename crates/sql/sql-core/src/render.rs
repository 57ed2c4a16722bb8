//! Writes rows as text or as Arrow, as they come.
//!
//! Contract: each value is written in full, or the answer fails and names the column. The forms for people, in `frame` and `markdown`, have no
//! control characters, as [`terminal`] defines them. `csv` and `json` are exact. `text` makes the text of a value for all of them.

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

pub use self::text::as_text;
use self::{csv::Csv, frame::Frame, text::cells};

/// How rows are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Aligned columns in an ASCII frame.
    Table,
    /// Aligned columns in a frame of lines.
    Box,
    /// CSV with the names of the columns.
    Csv,
    /// CSV for spreadsheets: no text in it is taken for a formula.
    SafeCsv,
    /// One JSON object with `columns`, `rows`, and `warnings` if there are any.
    Json,
    /// A line with a JSON object for each row.
    Ndjson,
    /// A table for Markdown.
    Markdown,
    /// Arrow's IPC stream.
    Arrow,
}

impl Form {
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

    /// Its name, which [`FromStr`] reads.
    pub fn name(self) -> String {
        if self == Self::SafeCsv { "safe-csv".to_owned() } else { format!("{self:?}").to_lowercase() }
    }

    /// Its `Content-Type`.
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

/// A text is not the name of a [`Form`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}", Form::ALL.map(Form::name).join(", "))]
pub struct UnknownForm;

impl FromStr for Form {
    type Err = UnknownForm;

    fn from_str(name: &str) -> Result<Self, UnknownForm> {
        Self::ALL.into_iter().find(|form| form.name() == name).ok_or(UnknownForm)
    }
}

/// Writes the rows of one answer.
pub struct Renderer {
    written: Vec<u8>,
    writer: Writer,
}

enum Writer {
    /// The answer has no columns.
    Nothing,
    Frame(Frame),
    Csv(Csv),
    Json {
        has_rows: bool,
    },
    Ndjson,
    Markdown,
    Arrow(Box<StreamWriter<Vec<u8>>>),
}

impl Renderer {
    /// For rows with these columns.
    ///
    /// # Errors
    /// If the form can't have such columns.
    pub fn new(form: Form, schema: &SchemaRef) -> Result<Self> {
        let names: Vec<_> = schema.fields().iter().map(|field| field.name().clone()).collect();
        let (writer, written) = match form {
            Form::Arrow => (Writer::Arrow(Box::new(StreamWriter::try_new(Vec::new(), schema)?)), Vec::new()),
            Form::Json => {
                let columns = json::keys(schema.fields())
                    .into_iter()
                    .zip(schema.fields())
                    .map(|(key, field)| json!({"name": key, "type": field.data_type().to_string()}));
                let head = format!("{{\"columns\":{},\"rows\":[", json!(columns.collect::<Vec<_>>()));
                (Writer::Json { has_rows: false }, head.into())
            }
            _ if names.is_empty() => (Writer::Nothing, Vec::new()),
            Form::Table => (Writer::Frame(Frame::new("-|++++++++++", names)), Vec::new()),
            Form::Box => (Writer::Frame(Frame::new("─│┌┬┐├┼┤└┴┘↵", names)), Vec::new()),
            Form::Csv => (Writer::Csv(Csv::Exact), Csv::Exact.head(&names).into()),
            Form::SafeCsv => (Writer::Csv(Csv::Safe), Csv::Safe.head(&names).into()),
            Form::Ndjson => (Writer::Ndjson, Vec::new()),
            Form::Markdown => (Writer::Markdown, markdown::head(&names).into()),
        };
        Ok(Self { written, writer })
    }

    /// Adds rows, and returns what can be sent by now.
    ///
    /// # Errors
    /// If a value can't be written in this form.
    pub fn push(&mut self, rows: &RecordBatch) -> Result<Vec<u8>> {
        let out = &mut self.written;
        match &mut self.writer {
            Writer::Nothing => {}
            Writer::Frame(frame) => out.extend(frame.push(cells(rows)?).bytes()),
            Writer::Csv(csv) => out.extend(csv.rows(rows)?.bytes()),
            Writer::Ndjson => out.append(&mut json::lines(rows)?),
            Writer::Markdown => cells(rows)?.iter().for_each(|row| out.extend(markdown::row(row).bytes())),
            Writer::Json { has_rows } => {
                for line in json::lines(rows)?.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                    out.extend(std::mem::replace(has_rows, true).then_some(b','));
                    out.extend_from_slice(line);
                }
            }
            Writer::Arrow(writer) => {
                writer.write(rows)?;
                out.append(writer.get_mut());
            }
        }
        Ok(take(out))
    }

    /// The rest, after the last rows.
    pub fn finish(self) -> Vec<u8> {
        self.finish_with(&[])
    }

    /// The same for an answer with warnings. Only [`Form::Json`] has a place for them.
    pub fn finish_with(mut self, warnings: &[String]) -> Vec<u8> {
        match self.writer {
            Writer::Frame(frame) => self.written.extend(frame.finish().bytes()),
            Writer::Json { .. } if warnings.is_empty() => self.written.extend(b"]}\n"),
            Writer::Json { .. } => {
                self.written.extend(format!("],\"warnings\":{}}}\n", json!(warnings)).bytes())
            }
            Writer::Arrow(writer) => {
                self.written.extend(writer.into_inner().expect("memory takes the end of the stream"))
            }
            Writer::Nothing | Writer::Csv(_) | Writer::Ndjson | Writer::Markdown => {}
        }
        self.written
    }

    /// The rest of an answer that failed after some rows. It has the reason, and can't be taken for a whole answer.
    pub fn fail(mut self, why: &str) -> Vec<u8> {
        let end = match self.writer {
            Writer::Json { .. } => format!("],\"error\":{}}}\n", json!(why)),
            Writer::Ndjson => format!("{}\n", json!({"error": why})),
            Writer::Csv(Csv::Safe) => Csv::Safe.line_of(&[format!("error: {why}")]),
            _ => format!("error: {}\n", terminal::escaped(why)),
        };
        self.written.extend(end.bytes());
        self.written
    }
}
