//! Access to single rows of [`Columns`], and their form in a temporary file.

use std::{
    io::{self, Read, Write},
    iter,
};

use crate::{
    columns::{Cell, Column, Columns},
    layout::Levels,
};

/// The start of each row in the leaves of some columns.
pub struct RowIndex<'a> {
    columns: &'a Columns,
    /// For each leaf, the positions of each row's first level and first word, and then their ends.
    starts: Vec<Vec<(u32, u32)>>,
}

impl<'a> RowIndex<'a> {
    /// Indexes all leaves.
    pub fn new(columns: &'a Columns) -> Self {
        Self::of_leaves(columns, 0..columns.layout.width())
    }

    pub(crate) fn of_leaves(columns: &'a Columns, leaves: impl Iterator<Item = usize>) -> Self {
        let mut starts = vec![Vec::new(); columns.layout.width()];
        for leaf in leaves {
            let (column, mut words) = (&columns.columns[leaf], 0);
            starts[leaf].reserve_exact(columns.rows + 1);
            for (level, (levels, cell)) in column.cells().enumerate() {
                starts[leaf].extend((levels.repetition == 0).then_some((level as u32, words)));
                words += u32::from(cell.is_some());
            }
            starts[leaf].push((column.definitions.len() as u32, words));
        }
        Self { columns, starts }
    }

    pub(crate) fn cells(
        &self,
        leaf: usize,
        row: usize,
    ) -> impl Iterator<Item = (Levels, Option<Cell<'a>>)> + use<'a> {
        let [(start, word), (end, _)] = [row, row + 1].map(|row| self.starts[leaf][row]);
        self.columns.columns[leaf].cells_in(start as usize..end as usize, word as usize)
    }

    /// Returns the value of a top-level column of byte arrays. Null is empty.
    pub(crate) fn bytes(&self, leaf: usize, row: usize) -> &'a [u8] {
        if let Some((_, Some(Cell::Bytes(bytes)))) = self.cells(leaf, row).next() { bytes } else { &[] }
    }

    /// Returns a copy of these rows.
    pub fn select(&self, rows: &[u32]) -> Columns {
        let mut selected = Columns::new(&self.columns.layout);
        for leaf in 0..self.starts.len() {
            rows.iter().for_each(|row| selected.push_cells(leaf, self.cells(leaf, *row as usize)));
        }
        selected.rows = rows.len();
        selected
    }
}

impl Column {
    /// Iterates over the cells of the last row that has started in this column.
    pub(crate) fn last_row(&self) -> impl Iterator<Item = (Levels, Option<Cell<'_>>)> {
        let count = self.repetitions.iter().rev().take_while(|level| **level > 0).count() + 1;
        let start = self.definitions.len().saturating_sub(count);
        let words =
            self.definitions[start..].iter().filter(|level| **level == self.leaf.max.definition).count();
        self.cells_in(start..self.definitions.len(), self.words.len() - words)
    }
}

impl Columns {
    /// Iterates over a leaf's cells in the incomplete row.
    pub(crate) fn open_row(&self, leaf: usize) -> impl Iterator<Item = (Levels, Option<Cell<'_>>)> {
        let column = &self.columns[leaf];
        column.last_row().take(if column.rows > self.rows { usize::MAX } else { 0 })
    }

    pub(crate) fn push_cells<'a>(
        &mut self,
        leaf: usize,
        cells: impl Iterator<Item = (Levels, Option<Cell<'a>>)>,
    ) {
        for (levels, cell) in cells {
            match cell {
                Some(cell) => self.push(leaf, levels.repetition, cell),
                None => self.push_nulls([leaf], levels),
            }
        }
    }

    pub(crate) fn move_last_row(&mut self, to: &mut Self) {
        self.columns.iter().enumerate().for_each(|(leaf, column)| to.push_cells(leaf, column.last_row()));
        to.finish_row();
        self.remove_last_row();
    }

    /// Removes the row that was finished last.
    pub fn remove_last_row(&mut self) {
        self.rows -= 1;
        self.discard_row();
    }

    /// Writes the rows for [`Self::append_from`].
    pub fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.rows.to_le_bytes())?;
        for column in &self.columns {
            out.write_all(&column.definitions.len().to_le_bytes())?;
            for (levels, cell) in column.cells() {
                // A schema has fewer than 128 levels.
                out.write_all(&[levels.definition as u8, levels.repetition as u8])?;
                match cell {
                    None => {}
                    Some(Cell::Word(word)) => out.write_all(&word.to_le_bytes())?,
                    Some(Cell::Bytes(bytes)) => {
                        out.write_all(&bytes.len().to_le_bytes()).and_then(|()| out.write_all(bytes))?
                    }
                }
            }
        }
        Ok(())
    }

    /// Appends rows of the same layout from [`Self::write_to`].
    pub fn append_from(&mut self, input: &mut impl Read) -> io::Result<()> {
        fn read<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
            let mut bytes = [0; N];
            input.read_exact(&mut bytes).map(|()| bytes)
        }
        let (rows, mut bytes) = (usize::from_le_bytes(read(input)?), Vec::new());
        for index in 0..self.columns.len() {
            let leaf = self.columns[index].leaf;
            for _ in 0..usize::from_le_bytes(read(input)?) {
                let [definition, repetition] = read(input)?.map(i16::from);
                let cell = match (definition == leaf.max.definition, leaf.primitive.has_bytes()) {
                    (false, _) => None,
                    (true, false) => Some(Cell::Word(i64::from_le_bytes(read(input)?))),
                    (true, true) => {
                        bytes.resize(usize::from_le_bytes(read(input)?), 0);
                        input.read_exact(&mut bytes)?;
                        Some(Cell::Bytes(&bytes))
                    }
                };
                self.push_cells(index, iter::once((Levels { definition, repetition }, cell)));
            }
        }
        self.rows += rows;
        Ok(())
    }
}
