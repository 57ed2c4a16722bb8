//! A table for people: aligned columns in a frame.
//!
//! Contract: control characters are escaped. A line break in a value has a mark, so that its second line is not taken for a row.

use std::mem::take;

use super::terminal::escaped;

/// The columns of a table are as wide as its first rows need.
const ALIGNED_ROWS: usize = 1000;
/// Fewer rows count if they are this large.
const ALIGNED_BYTES: usize = 1 << 20;
/// A wider value does not widen its column.
const WIDTH_MAX: usize = 200;

pub(super) struct Frame {
    /// The horizontal and the vertical line, three corners for each of the three rules, and the mark of a line break.
    signs: Vec<char>,
    /// The names of the columns come first.
    waiting: Vec<Vec<String>>,
    /// Empty until the head is written.
    widths: Vec<usize>,
}

impl Frame {
    pub(super) fn new(signs: &str, names: Vec<String>) -> Self {
        Self { signs: signs.chars().collect(), waiting: vec![printable(names)], widths: Vec::new() }
    }

    pub(super) fn push(&mut self, rows: Vec<Vec<String>>) -> String {
        self.waiting.extend(rows.into_iter().map(printable));
        let is_little = self.waiting.len() < ALIGNED_ROWS
            && self.waiting.iter().flatten().map(String::len).sum::<usize>() < ALIGNED_BYTES;
        if self.widths.is_empty() && is_little { String::new() } else { self.flush() }
    }

    pub(super) fn finish(mut self) -> String {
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

    fn row(&self, cells: &[String]) -> String {
        let height = cells.iter().map(|cell| cell.lines().count()).fold(1, usize::max);
        let (bar, mark, mut text) = (self.signs[1], self.signs[11], String::new());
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
