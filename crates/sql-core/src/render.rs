//! Writes rows as text or as Arrow, as they come.

use std::{mem::take, str::FromStr, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, RecordBatch, StringArray},
        csv::WriterBuilder,
        datatypes::{DataType, Field, Schema, SchemaRef},
        ipc::writer::StreamWriter,
        util::display::{ArrayFormatter, FormatOptions},
    },
    error::Result,
};
use serde_json::json;

use crate::json::lines;

/// The columns of a table are as wide as its first rows need.
const ALIGNED_ROWS: usize = 1000;
/// Fewer rows count if they are this large.
const ALIGNED_BYTES: usize = 1 << 20;
/// A wider value does not widen its column.
const WIDTH_MAX: usize = 200;

/// How rows are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Aligned columns in an ASCII frame.
    Table,
    /// Aligned columns in a frame of lines.
    Box,
    /// CSV with the names of the columns.
    Csv,
    /// One JSON object with `columns` and `rows`.
    Json,
    /// A line with a JSON object for each row.
    Ndjson,
    /// A table for Markdown.
    Markdown,
    /// Arrow's IPC stream.
    Arrow,
}

impl Form {
    const ALL: [Self; 7] =
        [Self::Table, Self::Box, Self::Csv, Self::Json, Self::Ndjson, Self::Markdown, Self::Arrow];

    /// Its name, which [`FromStr`] reads.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Its `Content-Type`.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Table | Self::Box | Self::Markdown => "text/plain; charset=utf-8",
            Self::Csv => "text/csv",
            Self::Json => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::Arrow => "application/vnd.apache.arrow.stream",
        }
    }
}

impl FromStr for Form {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|form| form.name() == name);
        found.ok_or_else(|| format!("expected one of {}", Self::ALL.map(Self::name).join(", ")))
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
    Csv,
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
                let columns = schema
                    .fields()
                    .iter()
                    .map(|field| json!({"name": field.name(), "type": field.data_type().to_string()}));
                let head = format!("{{\"columns\":{},\"rows\":[", json!(columns.collect::<Vec<_>>()));
                (Writer::Json { has_rows: false }, head.into())
            }
            _ if names.is_empty() => (Writer::Nothing, Vec::new()),
            Form::Table => (Writer::Frame(Frame::new("-|+++++++++", names)), Vec::new()),
            Form::Box => (Writer::Frame(Frame::new("─│┌┬┐├┼┤└┴┘", names)), Vec::new()),
            Form::Csv => (Writer::Csv, csv(&RecordBatch::new_empty(Arc::clone(schema)), true)?),
            Form::Ndjson => (Writer::Ndjson, Vec::new()),
            Form::Markdown => {
                (Writer::Markdown, format!("{}|{}\n", markdown(&names), "---|".repeat(names.len())).into())
            }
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
            Writer::Csv => out.append(&mut csv(rows, false)?),
            Writer::Ndjson => out.append(&mut lines(rows)?),
            Writer::Markdown => cells(rows)?.iter().for_each(|row| out.extend(markdown(row).bytes())),
            Writer::Json { has_rows } => {
                for line in lines(rows)?.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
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
    pub fn finish(mut self) -> Vec<u8> {
        match self.writer {
            Writer::Frame(frame) => self.written.extend(frame.finish().bytes()),
            Writer::Json { .. } => self.written.extend(b"]}\n"),
            Writer::Arrow(writer) => {
                self.written.extend(writer.into_inner().expect("memory takes the end of the stream"))
            }
            Writer::Nothing | Writer::Csv | Writer::Ndjson | Writer::Markdown => {}
        }
        self.written
    }

    /// The rest of an answer that failed after some rows. It has the reason, and can't be taken for a whole answer.
    pub fn fail(mut self, why: &str) -> Vec<u8> {
        let end = match self.writer {
            Writer::Json { .. } => format!("],\"error\":{}}}\n", json!(why)),
            Writer::Ndjson => format!("{}\n", json!({"error": why})),
            _ => format!("error: {why}\n"),
        };
        self.written.extend(end.bytes());
        self.written
    }
}

/// A table for people.
struct Frame {
    /// The horizontal and the vertical line, then three corners for each of the three rules.
    signs: Vec<char>,
    /// The names of the columns come first.
    waiting: Vec<Vec<String>>,
    /// Empty until the head is written.
    widths: Vec<usize>,
}

impl Frame {
    fn new(signs: &str, names: Vec<String>) -> Self {
        Self { signs: signs.chars().collect(), waiting: vec![names], widths: Vec::new() }
    }

    fn push(&mut self, rows: Vec<Vec<String>>) -> String {
        self.waiting.extend(rows);
        let is_little = self.waiting.len() < ALIGNED_ROWS
            && self.waiting.iter().flatten().map(String::len).sum::<usize>() < ALIGNED_BYTES;
        if self.widths.is_empty() && is_little { String::new() } else { self.flush() }
    }

    fn finish(mut self) -> String {
        self.flush() + &self.rule(2)
    }

    fn flush(&mut self) -> String {
        let (mut rows, mut text) = (take(&mut self.waiting), String::new());
        if self.widths.is_empty() {
            let width = |column: usize| {
                rows.iter().flat_map(|row| row[column].lines()).map(|line| line.chars().count()).max()
            };
            self.widths =
                (0..rows[0].len()).map(|column| width(column).unwrap_or(0).min(WIDTH_MAX)).collect();
            text = self.rule(0) + &self.row(&rows.remove(0)) + &self.rule(1);
        }
        text.extend(rows.iter().map(|row| self.row(row)));
        text
    }

    fn rule(&self, which: usize) -> String {
        let corner = |at: usize| self.signs[2 + 3 * which + at].to_string();
        let parts: Vec<_> =
            self.widths.iter().map(|width| self.signs[0].to_string().repeat(width + 2)).collect();
        format!("{}{}{}\n", corner(0), parts.join(&corner(1)), corner(2))
    }

    /// Values come from anyone: their control characters must not reach a terminal.
    fn row(&self, cells: &[String]) -> String {
        let height = cells.iter().map(|cell| cell.lines().count()).fold(1, usize::max);
        let (bar, mut text) = (self.signs[1], String::new());
        let mut cells: Vec<_> = cells.iter().map(|cell| cell.lines()).collect();
        for _ in 0..height {
            for (lines, width) in cells.iter_mut().zip(&self.widths) {
                text += &format!(
                    "{bar} {:width$} ",
                    lines.next().unwrap_or_default().replace(char::is_control, "\u{fffd}")
                );
            }
            text.extend([bar, '\n']);
        }
        text
    }
}

fn cells(rows: &RecordBatch) -> Result<Vec<Vec<String>>> {
    let columns = rows.columns().iter().map(texts).collect::<Result<Vec<_>>>()?;
    Ok((0..rows.num_rows())
        .map(|row| columns.iter().map(|column| column.value(row).to_owned()).collect())
        .collect())
}

fn texts(column: &ArrayRef) -> Result<StringArray> {
    let options = FormatOptions::default();
    let (formatter, nulls) = (ArrayFormatter::try_new(column, &options)?, column.logical_nulls());
    let cell = |row| {
        nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)).then(|| formatter.value(row).to_string())
    };
    Ok((0..column.len()).map(cell).collect())
}

fn markdown(cells: &[String]) -> String {
    let cells: Vec<_> = cells.iter().map(|cell| cell.replace('|', "\\|").replace('\n', "<br>")).collect();
    format!("| {} |\n", cells.join(" | "))
}

fn csv(rows: &RecordBatch, has_header: bool) -> Result<Vec<u8>> {
    let mut writer = WriterBuilder::new().with_header(has_header).build(Vec::new());
    writer.write(&as_text(rows, DataType::is_nested)?)?;
    Ok(writer.into_inner())
}

/// The same rows with text in place of the types that a reader lacks.
///
/// # Errors
/// If such a type has no text.
pub fn as_text(rows: &RecordBatch, is_lacking: impl Fn(&DataType) -> bool) -> Result<RecordBatch> {
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    for (field, column) in
        fields.iter_mut().zip(&mut columns).filter(|(field, _)| is_lacking(field.data_type()))
    {
        *field = Arc::new(Field::new(field.name(), DataType::Utf8, true));
        *column = Arc::new(texts(column)?);
    }
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

#[cfg(test)]
#[test]
fn forms() {
    let names = StringArray::from(vec![Some("a|b"), None]);
    let batch = RecordBatch::try_from_iter([("n", Arc::new(names) as _)]).unwrap();
    let check = |form: &str, expected: &str| {
        let mut renderer = Renderer::new(form.parse().unwrap(), batch.schema_ref()).unwrap();
        let rows = [0, 1].map(|row| renderer.push(&batch.slice(row, 1)).unwrap()).concat();
        assert_eq!(String::from_utf8([rows, renderer.finish()].concat()).unwrap(), expected);
    };
    check("csv", "n\na|b\n\"\"\n");
    check("ndjson", "{\"n\":\"a|b\"}\n{\"n\":null}\n");
    check(
        "json",
        "{\"columns\":[{\"name\":\"n\",\"type\":\"Utf8\"}],\"rows\":[{\"n\":\"a|b\"},{\"n\":null}]}\n",
    );
    check("markdown", "| n |\n|---|\n| a\\|b |\n|  |\n");
    check("box", "┌─────┐\n│ n   │\n├─────┤\n│ a|b │\n│     │\n└─────┘\n");
    assert!("xml".parse::<Form>().is_err());
}
