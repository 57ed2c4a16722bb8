//! Writes a human-readable table: aligned columns with borders.
//!
//! Contract: control characters are escaped. A line break within a value is marked, so that the next line is not mistaken for a row.

use std::mem::take;

use super::terminal::escaped;

/// The number of leading rows that are buffered to determine the column widths.
const WIDTH_SAMPLE_ROWS: usize = 1000;
/// The limit on the size of those buffered rows. If they reach it, fewer rows determine the widths.
const WIDTH_SAMPLE_BYTES_MAX: usize = 1 << 20;
/// The maximum width of a column. A wider value overflows its cell.
const WIDTH_MAX: usize = 200;

pub(super) struct TextTable {
    /// The drawing characters: the horizontal line, the vertical line, three junctions for each of the top, middle and bottom rules, and
    /// the line break marker.
    border_chars: Vec<char>,
    /// The rows that have not been written yet. Initially the first row holds the column names.
    pending_rows: Vec<Vec<String>>,
    /// The column widths, which are empty until the header is written.
    widths: Vec<usize>,
}

impl TextTable {
    pub(super) fn new(border_chars: &str, names: Vec<String>) -> Self {
        Self {
            border_chars: border_chars.chars().collect(),
            pending_rows: vec![printable(names)],
            widths: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, rows: Vec<Vec<String>>) -> String {
        self.pending_rows.extend(rows.into_iter().map(printable));
        let is_below_limits = self.pending_rows.len() < WIDTH_SAMPLE_ROWS
            && self.pending_rows.iter().flatten().map(String::len).sum::<usize>() < WIDTH_SAMPLE_BYTES_MAX;
        if self.widths.is_empty() && is_below_limits { String::new() } else { self.flush() }
    }

    pub(super) fn finish(mut self) -> String {
        self.flush() + &self.horizontal_rule(2)
    }

    fn flush(&mut self) -> String {
        let (mut rows, mut text) = (take(&mut self.pending_rows), String::new());
        if self.widths.is_empty() {
            let width = |column: usize| {
                rows.iter().flat_map(|row| row[column].lines()).map(|line| line.chars().count()).max()
            };
            self.widths =
                (0..rows[0].len()).map(|column| width(column).unwrap_or(0).min(WIDTH_MAX)).collect();
            text = self.horizontal_rule(0) + &self.row(&rows.remove(0)) + &self.horizontal_rule(1);
        }
        text.extend(rows.iter().map(|row| self.row(row)));
        text
    }

    fn horizontal_rule(&self, rule_index: usize) -> String {
        let corner = |position: usize| self.border_chars[2 + 3 * rule_index + position].to_string();
        let parts: Vec<_> =
            self.widths.iter().map(|width| self.border_chars[0].to_string().repeat(width + 2)).collect();
        format!("{}{}{}\n", corner(0), parts.join(&corner(1)), corner(2))
    }

    fn row(&self, cells: &[String]) -> String {
        let height = cells.iter().map(|cell| cell.lines().count()).fold(1, usize::max);
        let (bar, mark, mut text) = (self.border_chars[1], self.border_chars[11], String::new());
        let mut cells: Vec<_> = cells.iter().map(|cell| cell.split_inclusive('\n')).collect();
        for _ in 0..height {
            for (lines, width) in cells.iter_mut().zip(&self.widths) {
                let line = lines.next().unwrap_or_default();
                let (line, end) = line.strip_suffix('\n').map_or((line, ' '), |line| (line, mark));
                text += &format!("{bar} {line:width$}{end}");
            }
            text.extend([bar, '\n']);
        }
        text
    }
}

fn printable(cells: Vec<String>) -> Vec<String> {
    cells.iter().map(|cell| escaped(cell).into_owned()).collect()
}
