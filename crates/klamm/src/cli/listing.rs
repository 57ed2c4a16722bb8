//! Formats lists as a table for people, or as JSON for programs. All output goes through [`print()`].

use std::io::Write as _;

use clap::{Args, ValueEnum};
use serde_json::{Map, Value};

use super::CliError;

/// The maximum width of a column. A longer cell is not truncated, so that it can be copied; it shifts only the rest of its own row.
const COLUMN_CHARS_MAX: usize = 60;

/// The output format of a list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Aligned columns
    #[default]
    Table,
    /// JSON
    Json,
}

/// The `--output` flag, which all listing commands share.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct OutputArgs {
    /// The output format
    #[arg(short = 'o', long = "output", value_enum, default_value_t)]
    pub(super) output: OutputFormat,
}

/// Rows under named columns.
#[derive(Debug, Clone, Default)]
pub(super) struct OutputTable {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
}

impl OutputTable {
    pub(super) fn new(columns: &[&'static str]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    pub(super) fn push(&mut self, row: Vec<Value>) {
        assert_eq!(row.len(), self.columns.len(), "a row has a cell for each column");
        self.rows.push(row);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the table with a column's -1, which JSON has for a missing offset, replaced by null.
    pub(super) fn without_unset(&self, column: &str) -> Self {
        let (mut table, index) = (self.clone(), self.columns.iter().position(|name| *name == column));
        let cells = table.rows.iter_mut().filter_map(|row| row.get_mut(index?));
        cells.filter(|cell| **cell == -1).for_each(|cell| *cell = Value::Null);
        table
    }

    pub(super) fn json(&self) -> Value {
        let object = |row: &Vec<Value>| {
            let cells = self.columns.iter().map(|name| (*name).to_owned()).zip(row.iter().cloned());
            Value::Object(Map::from_iter(cells))
        };
        self.rows.iter().map(object).collect()
    }

    pub(super) fn table(&self) -> String {
        let header: Vec<String> = self.columns.iter().map(|name| name.to_uppercase()).collect();
        let rows: Vec<Vec<String>> =
            self.rows.iter().map(|row| row.iter().map(format_cell).collect()).collect();
        let width = |column: usize| {
            let cells = rows.iter().map(|row| row[column].chars().count());
            let cells = cells.filter(|chars| *chars <= COLUMN_CHARS_MAX);
            cells.chain([header[column].chars().count()]).max().unwrap_or_default()
        };
        let widths: Vec<_> = (0..header.len()).map(width).collect();
        let is_right_aligned: Vec<_> = (0..header.len())
            .map(|column| {
                let mut cells = self.rows.iter().map(|row| &row[column]);
                cells.clone().any(Value::is_number) && cells.all(|cell| cell.is_number() || cell.is_null())
            })
            .collect();
        let mut text = String::new();
        for row in std::iter::once(&header).chain(&rows) {
            let mut line = String::new();
            for (column, cell) in row.iter().enumerate() {
                let pad = " ".repeat(widths[column].saturating_sub(cell.chars().count()));
                let parts =
                    if is_right_aligned[column] { [pad.as_str(), cell] } else { [cell, pad.as_str()] };
                line.extend(parts);
                line.push_str("  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    /// Prints the rows in the format that `--output` selects.
    pub(super) fn print(&self, args: &OutputArgs) -> Result<(), CliError> {
        match args.output {
            OutputFormat::Table => print(&self.table()),
            OutputFormat::Json => print_json(&self.json()),
        }
    }
}

fn format_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        // Clients choose names such as group ids, and a terminal would interpret control characters in them.
        Value::String(text) => text.replace(char::is_control, "\u{fffd}"),
        Value::Array(all) => all.iter().map(format_cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Writes text to standard output.
pub(super) fn print(text: &str) -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Writes a value to standard output as indented JSON.
pub(super) fn print_json(value: &Value) -> Result<(), CliError> {
    print(&format!("{value:#}\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tables_are_aligned() {
        let mut listing = OutputTable::new(&["topic", "n", "replicas"]);
        listing.push(vec![json!("a"), json!(10), json!([1, 2])]);
        listing.push(vec![json!("longer"), json!(null), json!([])]);
        assert_eq!(listing.table(), "TOPIC    N  REPLICAS\na       10  1,2\nlonger   -\n");
        assert_eq!(listing.json()[0], json!({"topic": "a", "n": 10, "replicas": [1, 2]}));
    }

    #[test]
    fn long_cells_and_control_characters_do_not_affect_other_rows() {
        let mut listing = OutputTable::new(&["topic", "n"]);
        let long = "x".repeat(249);
        for name in ["a", &long, "new\nline"] {
            listing.push(vec![json!(name), json!(10)]);
        }
        assert_eq!(listing.table(), format!("TOPIC      N\na         10\n{long}  10\nnew\u{fffd}line  10\n"));
    }
}
